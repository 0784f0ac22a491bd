// A tenant's apps, which group its keys.
import { html } from "../../vendor.js";
import { NewObject, RowActions } from "../../editor.js";
import { href, usePaged } from "../../lib.js";
import { Empty, Table } from "../../ui.js";
import { limitsText, shownName } from "./objects.js";

/** @param {{tenant: string}} props */
export function Apps({ tenant }) {
  /** @type {Paged<Api.ConfigApp>} */
  const apps = usePaged("/v1/catalog/apps", { tenant });
  /** @type {Column<Api.ConfigApp>[]} */
  const columns = [
    { title: "App", cell: (app) => html`<a href=${href(["tenants", tenant], { tab: "keys", app: app.name })}>${shownName(app)}</a>` },
    { title: "Environment", wide: true, cell: (app) => app.environment ?? html`<span class="muted">The tenant's</span>` },
    { title: "Rate limits", wide: true, cell: (app) => limitsText(app.limits) || html`<span class="muted">None</span>` },
    { title: "", align: "right", cell: (app) => html`<${RowActions} kind="app" object=${app} effect="An app can be deleted once no key or budget refers to it." />` },
  ];
  const empty = html`<${Empty} icon="tenants" title="No apps yet">Apps are optional. The first key gets one named “default”.<//>`;
  return html`<div class="spread">
      <span class="muted">An app groups keys, which share its limits and budgets.</span>
      <${NewObject} plain kind="app" title="Add app" initial=${{ tenant }} />
    </div>
    <${Table} label="Apps" source=${apps} columns=${columns} rowKey=${(/** @type {Api.ConfigApp} */ app) => app.name} empty=${empty} />`;
}
