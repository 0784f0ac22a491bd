// A key's new secret, and its rotation. A secret is shown once, and is kept only while its dialog is open.
import { html, useEffect, useMemo, useState } from "../../vendor.js";
import { api, command, fmt, path, randomId, useApi } from "../../lib.js";
import { Button, Code, Dialog, Field, FormDialog, Notice, Select, Status } from "../../ui.js";
import { useForm } from "./objects.js";
import { Setup, useChatModels } from "./setup.js";

export const DAY_S = 86_400;
export const LIFETIMES = [7, 30, 90, 365].map((days) => ({ value: String(days), label: `In ${days} days` }));
const OVERLAPS = [
  { value: "3600", label: "For 1 hour" },
  { value: "86400", label: "For 1 day" },
  { value: "604800", label: "For 7 days" },
  { value: "0", label: "No longer: it has leaked" },
];

/** Says when every edge has the changes that were made before it was first rendered. */
export function Propagation() {
  const [settled, setSettled] = useState(/** @type {{revision?: Money, done?: boolean}} */ ({}));
  /** @type {Resource<Api.PropagationResponse>} */
  const { data, error } = useApi("/v1/propagation", { revision: settled.revision }, { every: settled.done ? undefined : 1000, keep: true });
  const missing = data?.edges.filter((edge) => !edge.applied) ?? [];
  useEffect(() => data && setSettled({ revision: data.revision, done: !missing.length }), [data]);
  /** @returns {[Tone, string]} */
  const state = () => {
    if (!data) return error ? ["warn", `Its state at the edges is unknown: ${error.message}`] : ["idle", "Activating the key"];
    if (!data.edges.length) return ["warn", "No edge is running"];
    if (!missing.length) return ["ok", data.edges.length > 1 ? `Every edge has it (${data.edges.length} of ${data.edges.length})` : "The key is ready to use"];
    const names = missing.map(({ edge, applied }) => (applied === false ? edge : `${edge} (not answering)`)).join(", ");
    return [missing.some((edge) => edge.applied == null) ? "warn" : "idle", `${data.edges.length - missing.length} of ${data.edges.length} edges have it. Waiting for ${names}`];
  };
  const [tone, text] = state();
  return html`<div role="status" class="tenants-propagation"><${Status} tone=${tone}>${text}<//></div>`;
}

/** @param {{issued: Api.IssuedKey, onClose: () => void}} props */
export function Secret({ issued: { name, secret, key }, onClose }) {
  const models = useChatModels(key.tenant, key.models);
  const until = key.previous_secret_until;
  return html`<${Dialog} wide title="The secret of ${key.display_name ?? name}" onClose=${onClose} footer=${html`<span class="grow" /><${Button} kind="primary" onClick=${onClose}>Done<//>`}>
    <div class="stack">
      ${secret
        ? html`<p>Copy the secret now. Portolan stores only its hash, and cannot show it again.${until && ` The previous secret works until ${fmt.dateTime(until)}.`}</p>
            <div class="tenants-secret"><${Code} label="the secret" text=${secret} /></div>
            <${Propagation} /><${Setup} models=${models} secret=${secret} />`
        : html`<${Notice} tone="warn" title="The secret cannot be shown">An earlier attempt succeeded, but its response did not arrive. Rotate the key to get a secret.<//>`}
    </div>
  <//>`;
}

/** @param {{row: Api.ApiKeyRow, onClose: () => void}} props */
export function RotateKey({ row: { name, state, previous_secret_until: earlier }, onClose }) {
  const isExpired = state === "expired";
  const [{ overlap, days }, bind] = useForm({ overlap: OVERLAPS[0].value, days: isExpired ? "90" : "" });
  const [issued, setIssued] = useState(/** @type {Api.IssuedKey | null} */ (null));
  const id = useMemo(randomId, []);
  if (issued) return html`<${Secret} issued=${issued} onClose=${onClose} />`;
  const body = { id, overlap_s: Number(overlap), expires_in_s: Number(days) * DAY_S || undefined };
  const submit = async () => setIssued(await api.post(path`/v1/keys/${name}/rotate`, body));
  const line = command("portolan", "keys", "rotate", name, "--overlap", `${overlap}s`, ...(days ? ["--expires-in", `${days}d`] : []));
  return html`<${FormDialog} title="Rotate ${name}" submit="Rotate key" needs="change_config" confirmName=${overlap === "0" ? name : undefined} command=${line} onSubmit=${submit} onClose=${onClose}>
    <p>The key gets a new secret, and keeps its name, budgets and limits.</p>
    ${earlier && html`<p>${overlap === "0" ? "The secrets of earlier rotations also end at once." : "The secrets of earlier rotations keep their overlaps."}</p>`}
    <div class="form-row">
      <${Field} label="The current secret works"><${Select} options=${OVERLAPS} ...${bind("overlap")} /><//>
      <${Field} label="Expires"><${Select} options=${isExpired ? LIFETIMES : [{ value: "", label: "As before" }, ...LIFETIMES]} ...${bind("days")} /><//>
    </div>
  <//>`;
}
