// Small parts of the pages about models.
import { html } from "../../vendor.js";
import { fmt } from "../../lib.js";
import { Badge, Meter, Status } from "../../ui.js";

/** @type {Record<string, [Tone, string]>} */
const HEALTH = { up: ["ok", "Up"], degraded: ["warn", "Degraded"], down: ["bad", "Down"], latched: ["warn", "Cordoned"], unknown: ["idle", "Unknown"] };
/** @type {Record<string, [Tone, string]>} */
const CHECK_STATUS = { pass: ["ok", "Passed"], fail: ["bad", "Failed"], inconclusive: ["warn", "Inconclusive"], skipped: ["idle", "Skipped"] };

/** "cached_input" as "Cached input". @param {string} name */
export const sentenceCase = (name) => name.charAt(0).toUpperCase() + name.slice(1).replaceAll("_", " ");

/** @param {Api.ConfigModel} model */
export const isMcpServer = (model) => model.operations?.includes("mcp") ?? false;

/**
 * Whether the model is neither an MCP server nor a passthrough route.
 * @param {Parameters<typeof isMcpServer>[0]} model
 */
export const isInference = (model) => !isMcpServer(model) && !model.operations?.some((/** @type {string} */ one) => one === "passthrough");

/** The price that is in effect today, outside special hours. @param {Api.ConfigModel} model */
export function currentPrice({ price }) {
  return [price ?? []].flat().findLast(({ from, hours }) => !hours && (from == null || !(new Date(from).getTime() > Date.now())));
}

export const { dollars } = fmt;

/** @param {{model: Api.ConfigModel}} props */
export function ModelName({ model: { name, status, catalogue_date: date, provider } }) {
  const all = date && provider && String(name).endsWith("*") && html`<span class="wide-only"><${Badge}>Every known model<//></span>`;
  return html`<span class="models-name"><span class="clip">${name}</span>${all}${status && status !== "active" && html`<${Badge}>${sentenceCase(status)}<//>`}</span>`;
}

/** @param {{health: string}} props */
export function Health({ health }) {
  const [tone, word] = HEALTH[health] ?? HEALTH.unknown;
  return html`<${Status} tone=${tone}>${word}<//>`;
}

/** A share of capacity in use, as a bar and a figure. @param {{load?: number | null, label: string}} props */
export function Load({ load, label }) {
  if (load == null) return fmt.UNKNOWN;
  return html`<span class="row"><${Meter} value=${load} label=${label} tone=${load > 0.9 ? "warn" : undefined} /><span class="num">${fmt.percent(load)}</span></span>`;
}

/** @param {{status: string}} props */
export function CheckStatus({ status }) {
  const [tone, word] = CHECK_STATUS[status];
  return html`<${Status} tone=${tone}>${word}<//>`;
}

/** The checks of a verification, problems first. @param {{checks: Api.CheckRow[]}} props */
export function Checks({ checks }) {
  const order = ["fail", "inconclusive", "pass", "skipped"];
  return html`<ul class="models-checks">
    ${checks.toSorted((a, b) => order.indexOf(a.status) - order.indexOf(b.status)).map(
      ({ check, status, detail, fix, target }) => html`<li>
        <${CheckStatus} status=${status} /><strong title=${target}>${sentenceCase(check)}</strong>
        <div class="muted">${detail}${fix && html`<div class="models-fix">Fix: ${fix}</div>`}</div>
      </li>`,
    )}
  </ul>`;
}
