// A tenant's apps, which group its keys.
import { html, useState } from "../../vendor.js";
import { href, objectChange, usePaged } from "../../lib.js";
import { Button, ChangeDialog, Empty, Field, Input, Table } from "../../ui.js";
import { DeleteDialog, LimitFields, NAME_INPUT, RowActions, changedLimits, limitValues, limitsText, patchChange, useForm } from "./objects.js";

/** Creates an app, or changes `app`. @param {{tenant: string, app?: Api.ConfigApp, onClose: () => void}} props */
function AppDialog({ tenant, app, onClose }) {
  const [values, bind] = useForm({ name: "", ...limitValues(app?.limits) });
  const limits = changedLimits(values, app?.limits);
  const change = () => (app ? patchChange("app", app, { limits }) : objectChange("POST", "/v1/catalog/apps", { tenant, name: values.name, limits }));
  return html`<${ChangeDialog} title=${app ? `Limits of ${app.name}` : "Add an app"} change=${change} onClose=${onClose}>
    ${!app && html`<${Field} label="Name" name="name"><${Input} ...${NAME_INPUT} ...${bind("name")} /><//>`}
    <${LimitFields} bind=${bind} />
  <//>`;
}

/** @param {{tenant: string}} props */
export function Apps({ tenant }) {
  /** @type {Paged<Api.ConfigApp>} */
  const apps = usePaged("/v1/catalog/apps", { tenant });
  const [dialog, setDialog] = useState(/** @type {Children} */ (null));
  const onClose = () => setDialog(null);
  /** @param {Api.ConfigApp} [app] */
  const edit = (app) => setDialog(html`<${AppDialog} ...${{ tenant, app, onClose }} />`);
  /** @param {Api.ConfigApp} app */
  const remove = (app) => setDialog(html`<${DeleteDialog} kind="app" object=${app} onClose=${onClose}>An app can be deleted once no key or budget refers to it.<//>`);
  /** @type {Column<Api.ConfigApp>[]} */
  const columns = [
    { title: "App", cell: (app) => html`<a href=${href(["tenants", tenant], { tab: "keys", app: app.name })}>${app.name}</a>` },
    { title: "Environment", wide: true, cell: (app) => app.environment ?? html`<span class="muted">The tenant's</span>` },
    { title: "Rate limits", wide: true, cell: (app) => limitsText(app.limits) || html`<span class="muted">None</span>` },
    { title: "", align: "right", cell: (app) => html`<${RowActions} kind="app" object=${app} onEdit=${() => edit(app)} onDelete=${() => remove(app)} />` },
  ];
  const empty = html`<${Empty} icon="tenants" title="No apps yet">Add an app, then mint keys for it.<//>`;
  return html`<div class="spread">
      <span class="muted">An app groups keys, which share its limits and budgets.</span>
      <${Button} icon="plus" needs="change_config" onClick=${() => edit()}>Add app<//>
    </div>
    <${Table} label="Apps" source=${apps} columns=${columns} rowKey=${(/** @type {Api.ConfigApp} */ app) => app.name} empty=${empty} />${dialog}`;
}
