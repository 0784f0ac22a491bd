// Minting and rotating keys. A secret is shown once, and is kept only while its dialog is open.
import { html, useEffect, useMemo, useState } from "../../vendor.js";
import { api, command, fmt, path, useApi } from "../../lib.js";
import { Button, Code, Dialog, Field, FormDialog, Input, Notice, Select, Status } from "../../ui.js";
import { UNITS, WINDOWS, amountInput } from "../budgets/amounts.js";
import { LimitFields, NAME_INPUT, NameInput, changedLimits, isName, limitValues, splitList, useForm } from "./objects.js";
import { Setup, useChatModels } from "./setup.js";

const DAY_S = 86_400;
const LIFETIMES = [7, 30, 90, 365].map((days) => ({ value: String(days), label: `In ${days} days` }));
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
    if (!data) return error ? ["warn", `Its state at the edges is unknown: ${error.message}`] : ["idle", "Sending it to the edges"];
    if (!data.edges.length) return ["warn", "No edge is running"];
    if (!missing.length) return ["ok", `Every edge has it (${data.edges.length} of ${data.edges.length})`];
    const names = missing.map(({ edge, applied }) => (applied === false ? edge : `${edge} (not answering)`)).join(", ");
    return [missing.some((edge) => edge.applied == null) ? "warn" : "idle", `${data.edges.length - missing.length} of ${data.edges.length} edges have it. Waiting for ${names}`];
  };
  const [tone, text] = state();
  return html`<div role="status" class="tenants-propagation"><${Status} tone=${tone}>${text}<//></div>`;
}

/** @param {{issued: Api.IssuedKey, onClose: () => void}} props */
function Secret({ issued: { name, secret, key }, onClose }) {
  const models = useChatModels(key.tenant, key.models);
  const until = key.previous_secret_until;
  return html`<${Dialog} wide title="The secret of ${name}" onClose=${onClose} footer=${html`<span class="grow" /><${Button} kind="primary" onClick=${onClose}>Done<//>`}>
    <div class="stack">
      ${secret
        ? html`<p>Copy the secret now. Portolan stores only its hash, and cannot show it again.${until && ` The previous secret works until ${fmt.dateTime(until)}.`}</p>
            <div class="tenants-secret"><${Code} label="the secret" text=${secret} /></div>
            <${Propagation} /><${Setup} models=${models} secret=${secret} />`
        : html`<${Notice} tone="warn" title="The secret cannot be shown">An earlier attempt succeeded, but its response did not arrive. Rotate the key to get a secret.<//>`}
    </div>
  <//>`;
}

/** @param {Record<string, string>} values */
function mintRequest(values) {
  const { name, tenant, app, limit, unit, window, days } = values;
  const [models, limits] = [splitList(values.models), changedLimits(values)];
  const body = { name, tenant, app, limits, models: models.length ? models : undefined, budget: limit ? { limit, unit, window } : undefined, expires_in_s: Number(days) * DAY_S || undefined };
  const options = { tenant, app, ...(limit && { budget: limit, budget_unit: unit, budget_window: window }), expires_in: days && `${days}d`, model: models.join(), ...limits };
  const words = Object.entries(options).flatMap(([option, value]) => (value ? [`--${option.replaceAll("_", "-")}`, value] : []));
  return { body, line: command("portolan", "keys", "create", name || "NAME", ...words) };
}

/** Without `tenant`, the form asks for it. @param {{tenant?: string, onClose: () => void}} props */
export function MintKey({ tenant, onClose }) {
  const [values, bind] = useForm({ name: "", tenant: tenant ?? "", app: "", limit: "", unit: "usd", window: "month", days: "", models: "", ...limitValues() });
  const [issued, setIssued] = useState(/** @type {Api.IssuedKey | null} */ (null));
  /** @type {Resource<Api.ConfigAppPage>} */
  const apps = useApi(isName(values.tenant) ? "/v1/catalog/apps" : null, { tenant: values.tenant, limit: 1000 });
  const id = useMemo(() => crypto.randomUUID(), []);
  if (issued) return html`<${Secret} issued=${issued} onClose=${onClose} />`;
  const names = apps.data?.items.map(({ name }) => String(name)) ?? [];
  const app = names.includes(values.app) ? values.app : (names[0] ?? "");
  const { body, line } = mintRequest({ ...values, app });
  const submit = async () => setIssued(await api.post("/v1/keys", { ...body, id }));
  return html`<${FormDialog} title="Mint a key" submit="Mint key" needs="change_config" command=${line} onSubmit=${submit} onClose=${onClose}>
    <${Field} label="Name" name="name" hint="Unique in the mesh. It appears in usage and logs."><${Input} ...${NAME_INPUT} ...${bind("name")} /><//>
    <div class="tenants-fields">
      ${!tenant && html`<${Field} label="Tenant" name="tenant"><${NameInput} kind="tenant" ...${bind("tenant")} /><//>`}
      <${Field} label="App" name="app" hint=${apps.error?.message ?? (apps.data && !app && "Add an app to the tenant first.")}>
        <${Select} required options=${names} ...${bind("app")} value=${app} />
      <//>
      <${Field} label="Expires"><${Select} options=${[{ value: "", label: "Never" }, ...LIFETIMES]} ...${bind("days")} /><//>
    </div>
    <div class="tenants-fields">
      <${Field} label="Budget" name="limit"><${Input} placeholder="None" ...${amountInput(values.unit)} ...${bind("limit")} /><//>
      <${Field} label="Unit" name="unit"><${Select} options=${UNITS} ...${bind("unit")} /><//>
      <${Field} label="Resets" name="window"><${Select} options=${WINDOWS} ...${bind("window")} /><//>
    </div>
    <details class="tenants-more">
      <summary>Models and rate limits</summary>
      <div class="stack">
        <${Field} label="Models" name="models" hint="Names or patterns, separated by commas."><${Input} placeholder="All" ...${bind("models")} /><//>
        <${LimitFields} bind=${bind} />
      </div>
    </details>
  <//>`;
}

/** @param {{row: Api.ApiKeyRow, onClose: () => void}} props */
export function RotateKey({ row: { name, state }, onClose }) {
  const isExpired = state === "expired";
  const [{ overlap, days }, bind] = useForm({ overlap: OVERLAPS[0].value, days: isExpired ? "90" : "" });
  const [issued, setIssued] = useState(/** @type {Api.IssuedKey | null} */ (null));
  const id = useMemo(() => crypto.randomUUID(), []);
  if (issued) return html`<${Secret} issued=${issued} onClose=${onClose} />`;
  const body = { id, overlap_s: Number(overlap), expires_in_s: Number(days) * DAY_S || undefined };
  const submit = async () => setIssued(await api.post(path`/v1/keys/${name}/rotate`, body));
  const line = command("portolan", "keys", "rotate", name, "--overlap", `${overlap}s`, ...(days ? ["--expires-in", `${days}d`] : []));
  return html`<${FormDialog} title="Rotate ${name}" submit="Rotate key" needs="change_config" confirmName=${overlap === "0" ? name : undefined} command=${line} onSubmit=${submit} onClose=${onClose}>
    <p>The key gets a new secret, and keeps its name, budgets and limits.</p>
    <div class="tenants-fields">
      <${Field} label="The current secret works"><${Select} options=${OVERLAPS} ...${bind("overlap")} /><//>
      <${Field} label="Expires"><${Select} options=${isExpired ? LIFETIMES : [{ value: "", label: "As before" }, ...LIFETIMES]} ...${bind("days")} /><//>
    </div>
  <//>`;
}
