// One key: its state, budgets and limits, and its pause, rotation and revocation.
import { html, useState } from "../../vendor.js";
import { ObjectActions, isInFiles } from "../../editor.js";
import { api, command, fmt, href, path, useApi } from "../../lib.js";
import { Age, Button, Drawer, Empty, Facts, FormDialog, Loaded, Section, Status, toast } from "../../ui.js";
import { BudgetList } from "../budgets/bar.js";
import { limitsText } from "./objects.js";
import { PauseKey } from "./pause.js";
import { RotateKey } from "./secret.js";

const EXPIRY_WARNING_MS = 7 * 86_400_000;

/** @param {{row: Api.ApiKeyRow}} props */
export function KeyState({ row: { state, expires } }) {
  if (state === "paused") return html`<${Status} tone="warn">Paused<//>`;
  if (state !== "active") return html`<${Status} tone="idle">${state === "revoked" ? "Revoked" : "Expired"}<//>`;
  const endsSoon = expires != null && Number(expires) - Date.now() < EXPIRY_WARNING_MS;
  return html`<${Status} tone=${endsSoon ? "warn" : "ok"}>${endsSoon ? `Expires ${fmt.ago(expires)}` : "Active"}<//>`;
}

/** The key's tenant, with its app unless that is the default one. @param {Api.ApiKeyRow} row */
export const ownerOf = ({ tenant, app }) => (app === "default" ? tenant : `${tenant} / ${app}`);

/** Central records a key's use to the minute. @param {Api.ApiKeyRow} row */
export function lastUse({ last_used }) {
  if (last_used == null) return "Never";
  return Date.now() - Number(last_used) < 120_000 ? "Just now" : fmt.ago(last_used);
}

/** @param {{row: Api.ApiKeyRow, onClose: () => void}} props */
function RevokeKey({ row, onClose }) {
  const submit = async () => {
    await api.post(path`/v1/keys/${row.name}/revoke`);
    toast(`Revoked ${row.name}.`);
    onClose();
  };
  const line = command("portolan", "keys", "revoke", row.name);
  return html`<${FormDialog} title="Revoke ${row.name}" submit="Revoke key" needs="change_config" confirmName=${row.name} command=${line} onSubmit=${submit} onClose=${onClose}>
    <p>Every client with this key gets 401 within a second. This cannot be undone. Last use: ${lastUse(row).toLowerCase()}.</p>
  <//>`;
}

/** @param {{row: Api.ApiKeyRow}} props */
export function KeyFacts({ row }) {
  const labels = Object.entries(row.labels).map(([name, value]) => `${name}=${value}`);
  return html`<${Facts}
    items=${[
      ["State", html`<${KeyState} row=${row} />`],
      row.hint && ["Secret", html`<span class="mono">sk-portolan-…${row.hint}</span>`],
      ["Last use", lastUse(row)],
      row.created && ["Created", `${fmt.date(row.created)}${row.created_by ? ` by ${row.created_by}` : ""}`],
      ["Expires", row.expires == null ? "Never" : `${fmt.date(row.expires)}, ${fmt.minute(row.expires)}`],
      row.previous_secret_until && ["Previous secret", `Works until ${fmt.dateTime(row.previous_secret_until)}`],
      ["Models", row.models?.join(", ") ?? "All that the tenant may use"],
      ["Rate limits", limitsText(row.limits) || "None of its own"],
      labels.length && ["Labels", labels.join(", ")],
    ]}
  />`;
}

/** @param {{row: Api.ApiKeyRow, onClose: () => void}} props */
function Key({ row, onClose }) {
  const { name, state } = row;
  const [dialog, setDialog] = useState("");
  /** @type {Resource<Api.BudgetsResponse>} */
  const budgets = useApi("/v1/budgets", { key: name }, { every: 5000 });
  /** @type {Resource<Api.ConfigKey>} */
  const definition = useApi(path`/v1/catalog/keys/${name}`);
  const close = () => setDialog("");
  /** @param {string} label */
  const action = (label) => html`<${Button} small needs="change_config" onClick=${() => setDialog(label)}>${label}<//>`;
  /** @param {Api.BudgetsResponse} page */
  const list = (page) => (page.budgets.length ? html`<${BudgetList} accounts=${page.budgets} linked />` : html`<p class="muted">No budget of the key, its app or its tenant limits it.</p>`);
  const actions = state !== "revoked" && html`<${PauseKey} row=${row} />${!isInFiles(row) && row.app !== "personal-keys" && action("Rotate")}${action("Revoke")}`;
  const effect = "The key stops working, and the budget that was created with it is removed. Its usage stays.";
  return html`<${KeyFacts} row=${row} />
    ${isInFiles(row) && html`<div class="row">${actions}</div>`}
    <${Loaded} source=${definition}>${(/** @type {Api.ConfigKey} */ key) => html`<${ObjectActions} kind="key" object=${key} effect=${effect} onDeleted=${onClose}>${actions}<//>`}<//>
    <${Section} title="Budgets"><${Loaded} source=${budgets}>${list}<//><//>
    <div class="row">
      <${Button} small icon="requests" href=${href("requests", { q: `key:${name}` })}>Requests<//>
      <${Button} small icon="spend" href=${href("spend", { key: name })}>Spend<//>
    </div>
    ${dialog === "Rotate" && html`<${RotateKey} row=${row} onClose=${close} />`}
    ${dialog === "Revoke" && html`<${RevokeKey} row=${row} onClose=${close} />`}`;
}

/** @param {{name: string, tenant?: string, onClose: () => void}} props */
export function KeyDrawer({ name, tenant, onClose }) {
  /** @type {Resource<Api.KeyPage>} */
  const page = useApi("/v1/keys", { prefix: name, tenant, limit: 1 });
  const row = page.data?.items.find((key) => key.name === name);
  const content = () => (row ? html`<${Key} key=${name} row=${row} onClose=${onClose} /><${Age} at=${page.at} />` : html`<${Empty} icon="key" title="No such key" />`);
  return html`<${Drawer} beside title=${row?.display_name ?? name} subtitle=${row && `Key of ${ownerOf(row)}`} onClose=${onClose}><${Loaded} source=${page}>${content}<//><//>`;
}
