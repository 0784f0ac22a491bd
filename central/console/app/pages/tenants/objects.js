// The parts that the pages of tenants, keys and budgets share.
import { html, useState } from "../../vendor.js";
import { fmt, loadStyles, useApi } from "../../lib.js";
import { SelectChip } from "../../ui.js";

await loadStyles("pages/tenants.css");

/** @typedef {Record<string, string>} Values */

/** A form's values, and a function that gives the attributes which bind a control to one of them. @param {Values} initial */
export function useForm(initial) {
  const [values, setValues] = useState(initial);
  /** @param {string} name */
  const bind = (name) => ({ value: values[name], onValue: (/** @type {string} */ value) => setValues((old) => ({ ...old, [name]: value })) });
  return /** @type {const} */ ([values, bind]);
}
/** @typedef {ReturnType<typeof useForm>[1]} Bind */

/** A display name, with the name by which files and requests know the object. @param {{name: string | number, display_name?: string | number | null}} object */
export const shownName = ({ name, display_name: readable }) => (readable ? html`${readable} <span class="muted small wide-only">${name}</span>` : String(name));

/** A filter by tenant, which is left out for a user who sees only one. @param {{value?: string, onValue: (value: string) => void}} props */
export function TenantChip(props) {
  /** @type {Resource<Api.ConfigTenantPage>} */
  const tenants = useApi("/v1/catalog/tenants", { limit: 200 });
  const options = tenants.data?.items.map(({ name }) => String(name)) ?? [];
  return (options.length > 1 || !!props.value) && html`<${SelectChip} label="Tenant" options=${options} ...${props} />`;
}

/** The rate limits, each with its label and its short unit. */
const LIMITS = /** @type {const} */ ([
  ["requests_per_s", "Requests per second", "requests/s"],
  ["requests_per_min", "Requests per minute", "requests/min"],
  ["tokens_per_min", "Tokens per minute", "tokens/min"],
  ["tokens_per_day", "Tokens per day", "tokens/day"],
  ["concurrency", "Concurrent requests", "concurrent"],
  ["streams", "Concurrent streams", "streams"],
]);

const SCOPES = { edge: "at each edge", region: "in each region", mesh: "across the mesh" };

/** @typedef {Api.ConfigLimits | Api.Limits | undefined} Limits */

/** "60 requests/min, 8 concurrent"; "" without limits. @param {Limits} limits */
export const limitsText = (limits) => LIMITS.flatMap(([name, , unit]) => (limits?.[name] == null ? [] : `${fmt.compact(Number(limits[name]))} ${unit}`)).join(", ");

/** @param {Limits} limits @returns {[string, string][]} */
export function limitFacts(limits) {
  const scope = limits?.scope ? ` ${SCOPES[limits.scope]}` : "";
  return LIMITS.map(([name, label]) => [label, limits?.[name] == null ? "Unlimited" : fmt.count(Number(limits[name])) + scope]);
}
