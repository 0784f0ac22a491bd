// The form of a tenant, an app or a key, which share most of their settings.
import { html } from "../../vendor.js";
import { useLive } from "../../lib.js";
import { Checkbox, Field, Input } from "../../ui.js";
import { useDraft } from "../draft.js";
import { Disclosure, More, NewName, Setting, useFault } from "../setting.js";

const LIMITS = { requests_per_min: undefined, tokens_per_min: undefined, concurrency: "Concurrent requests", requests_per_s: undefined, tokens_per_day: undefined, streams: "Concurrent streams" };
const LIMIT_SCOPES = [
  { value: "edge", label: "At each edge" },
  { value: "region", label: "In each region" },
  { value: "mesh", label: "Across the mesh" },
];
const PLACED = ["name", "display_name", "tenant", "app", "expires", "models", "guardrails", "mcp", "residency", "content_log", "limits"];

export function RateLimits() {
  return html`<${Disclosure} label="Rate limits" open=${!!useDraft().object.limits}>
    <div class="form-grid thirds">
      ${Object.entries(LIMITS).map(([name, label]) => html`<${Setting} at="limits.${name}" label=${label} hint="" placeholder="Unlimited" />`)}
      <${Setting} at="limits.scope" label="Counted" hint="" options=${LIMIT_SCOPES} />
    </div>
  <//>`;
}

function Expiry() {
  const { object, set } = useDraft();
  const at = new Date(object.expires);
  const local = Number.isNaN(Number(at)) ? "" : new Date(Number(at) - at.getTimezoneOffset() * 60_000).toISOString().slice(0, 16);
  return html`<${Field} label="Expires" hint="In your time zone. Empty means never." error=${useFault("expires")}>
    <${Input} type="datetime-local" max="9999-12-31T00:00" defaultValue=${local} onValue=${(/** @type {string} */ text) => set("expires", text ? new Date(text).toISOString() : undefined)} />
  <//>`;
}

/** The content log that covers all of a tenant's requests. @param {Api.ConfigTenant} tenant @param {Api.LiveSummary} [summary] */
export const wholeContentLog = ({ residency }, summary) => ({ regions: residency ?? summary?.regions.map(({ name }) => name) ?? [] });

function TenantData() {
  const { object, set } = useDraft();
  const { summary } = useLive();
  const hasRegions = (summary?.regions.length ?? 0) > 1 || !!object.residency;
  /** @param {boolean} on */
  const log = (on) => set("content_log", on ? wholeContentLog(/** @type {Api.ConfigTenant} */ (object), summary) : undefined);
  return html`${hasRegions && html`<${Setting} at="residency" label="Data residency" hint="Its requests never leave these regions." placeholder="Any region" />`}
    <div class="form-flag">
      <${Checkbox} label="Log prompts and answers" value=${!!object.content_log} onValue=${log} />
      <div class="field-hint">Admins can then read them with each request. Email addresses, card numbers and secrets are masked.</div>
    </div>`;
}

/** Everything but the names. */
export function CallerSettings() {
  const { kind, object } = useDraft();
  const isTenant = kind === "tenant";
  return html`<${Setting} at="models" label="Allowed models" hint="" placeholder=${isTenant ? "All" : "All that the tenant may use"} />
    <div class="form-row">
      <${Setting} at="guardrails" hint="" placeholder=${isTenant ? "None" : "Those of the tenant"} />
      <${Setting} at="mcp.tools" label="MCP tools" hint="" placeholder=${isTenant || object.mcp ? "None" : "Those of the tenant"} />
    </div>
    ${isTenant && html`<${TenantData} />`}
    <${RateLimits} />
    <${More} except=${PLACED}>
      ${object.content_log && html`<${Setting} at="content_log" />`}
      ${object.mcp && html`<div class="form-row"><${Setting} at="mcp.prompts" label="MCP prompts" /><${Setting} at="mcp.resources" label="MCP resources" /></div>`}
    <//>`;
}

export function CallerForm() {
  const { kind, object } = useDraft();
  return html`<div class="form-row"><${NewName} /><${Setting} at="display_name" hint="" placeholder=${object.name} />${kind === "key" && html`<${Expiry} />`}</div>
    <${CallerSettings} />`;
}
