// The cache settings of a route, and purges.
import { html, useState } from "../../vendor.js";
import { FilesNotice, isInFiles, patchChange } from "../../editor.js";
import { api, command, toYaml } from "../../lib.js";
import { ChangeDialog, Checkbox, Code, Dialog, Field, FormDialog, Input, Select, toast } from "../../ui.js";
import { useForm } from "../tenants/objects.js";

const SUGGESTED = { ttl_s: 300, scope: "tenant" };
const SCOPES = [
  { value: "tenant", label: "One tenant" },
  { value: "key", label: "One key" },
  { value: "user", label: "One end user" },
];

/** @param {{route: Api.ConfigRoute, onClose: () => void}} props */
export function CacheSettings({ route, onClose }) {
  const cache = { ...SUGGESTED, ...route.cache };
  const [enabled, setEnabled] = useState(true);
  const [values, bind] = useForm({ ttl_s: String(cache.ttl_s), scope: cache.scope });
  const title = `Cache of ${route.name}`;
  if (isInFiles(route)) {
    return html`<${Dialog} title=${title} onClose=${onClose}>
      <div class="stack">
        <${FilesNotice} kind="route" object=${route} />
        <p>${route.cache ? "Change these lines of the route, or remove them to turn the cache off." : "Add these lines to the route."}</p>
        <${Code} label="the lines" text=${toYaml({ cache })} />
      </div>
    <//>`;
  }
  const change = () => patchChange("route", route, { cache: enabled ? { ttl_s: Number(values.ttl_s), scope: values.scope } : null });
  return html`<${ChangeDialog} title=${title} change=${change} onClose=${onClose}>
    <p class="muted">A hit repeats the first response whatever the temperature, so leave the cache off where clients retry to get another answer.</p>
    ${route.cache && html`<${Checkbox} label="Cache responses" value=${enabled} onValue=${setEnabled} />`}
    <${Field} label="Lifetime in seconds" name="ttl_s" hint="Up to 604800, which is a week."><${Input} required type="number" min="1" disabled=${!enabled} ...${bind("ttl_s")} /><//>
    <${Field} label="Share responses within" name="scope"><${Select} options=${SCOPES} disabled=${!enabled} ...${bind("scope")} /><//>
  <//>`;
}

/** Without `route`, it purges one tenant or everything. @param {{route?: string, onClose: () => void}} props */
export function PurgeDialog({ route, onClose }) {
  const [typed, setTyped] = useState("");
  const tenant = typed.trim() || undefined;
  const submit = async () => {
    /** @type {Api.ChangeResponse} */
    const { changed } = await api.post("/v1/cache/purge", { route, tenant });
    toast(changed ? "Purged." : "Nothing to purge.");
    onClose();
  };
  const words = command("portolan", "cache", "purge", route && "--route", route, tenant && "--tenant", tenant);
  return html`<${FormDialog} title="Purge the cache" submit="Purge" needs="operate" confirmName=${route ?? tenant ?? "all"} command=${words} onSubmit=${submit} onClose=${onClose}>
    <p>
      Edges stop serving the stored responses of <strong>${tenant ?? "every tenant"}</strong> on <strong>${route ?? "every route"}</strong>, and free them within a minute.
    </p>
    <p class="muted">The next requests go upstream at full price. An edge that is cut off from central serves its responses until they expire.</p>
    ${!route && html`<${Field} label="Only this tenant" hint="Leave it empty to purge all tenants."><${Input} value=${typed} onValue=${setTyped} /><//>`}
  <//>`;
}
