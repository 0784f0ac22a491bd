// Editing of tenants, apps, keys, budgets and other objects: their owners, their changes and their common fields.
import { html, useId, useState } from "../../vendor.js";
import { command, download, fmt, loadStyles, objectChange, path, toYaml, useApi, useDebounced, writeJson } from "../../lib.js";
import { Button, ChangeDialog, Field, Input, Notice, Select, SelectChip } from "../../ui.js";

await loadStyles("pages/tenants.css");

/**
 * @typedef {"tenant" | "app" | "key" | "budget" | "role_binding" | "route" | "prompt"} Kind
 * @typedef {{name: string | number, tenant?: string | number, owner?: string}} Named
 * @typedef {Record<string, string>} Values
 */

const NAME = "[A-Za-z0-9._\\-]{1,63}";
/** The attributes of a field for a new name. */
export const NAME_INPUT = { required: true, pattern: NAME, title: "Up to 63 letters, digits, dots, hyphens and underscores" };
/** @param {string | undefined} text */
export const isName = (text) => new RegExp(`^${NAME}$`).test(text ?? "");

/** The items of a list that was typed with commas. @param {string} text */
export const splitList = (text) => text.split(",").map((item) => item.trim()).filter(Boolean);

/** A form's values, and a function that gives the attributes which bind a control to one of them. @param {Values} initial */
export function useForm(initial) {
  const [values, setValues] = useState(initial);
  /** @param {string} name */
  const bind = (name) => ({ value: values[name], onValue: (/** @type {string} */ value) => setValues((old) => ({ ...old, [name]: value })) });
  return /** @type {const} */ ([values, bind]);
}
/** @typedef {ReturnType<typeof useForm>[1]} Bind */

/** @param {Kind} kind @param {Named} object */
const routeOf = (kind, { tenant = "", name }) => (kind === "app" ? path`/v1/catalog/apps/${tenant}/${name}` : path`/v1/catalog/${`${kind}s`}/${name}`);
/** @param {Kind} kind @param {Named} object */
const commandName = (kind, { tenant, name }) => (kind === "app" ? `${tenant}/${name}` : name);

/** @param {Record<string, unknown>} patch @returns {string[]} */
const assignments = (patch) =>
  Object.entries(patch).flatMap(([field, value]) => {
    if (value && typeof value === "object" && !Array.isArray(value)) return assignments({ ...value }).map((inner) => `${field}.${inner}`);
    return value === undefined ? [] : [`${field}=${typeof value === "string" && /^[\w.:-]+$/.test(value) ? value : writeJson(value)}`];
  });

/** Changes only the fields in `patch`; null removes one. @param {Kind} kind @param {Named} object @param {Record<string, unknown>} patch */
export function patchChange(kind, object, patch) {
  const set = kind === "role_binding" ? undefined : command("portolan", "set", kind, commandName(kind, object), ...assignments(patch));
  return objectChange("PATCH", routeOf(kind, object), patch, { command: set });
}

/** @param {{kind: Kind, object: Named, onClose: () => void, onDeleted?: () => void, children: Children}} props */
export function DeleteDialog({ kind, object, onClose, onDeleted, children }) {
  const remove = kind === "role_binding" ? undefined : command("portolan", "delete", kind, commandName(kind, object));
  const change = () => objectChange("DELETE", routeOf(kind, object), undefined, { command: remove });
  return html`<${ChangeDialog} title="Delete ${object.name}" submit="Delete" confirmName=${String(object.name)} ...${{ change, onClose, onApplied: onDeleted }}>
    <p>${children}</p>
  <//>`;
}

/** Whether configuration files own the object, so that their next apply would undo a change. @param {Named} object */
export const isInFiles = (object) => object.owner !== "api";

/** @param {{kind: Kind, object: Named}} props */
export function DownloadYaml({ kind, object }) {
  const save = () => download(`${kind}-${object.name}.yaml`, toYaml({ [`${kind}s`]: [object] }));
  return html`<${Button} small icon="download" onClick=${save}>Download as YAML<//>`;
}

/** @param {{kind: Kind, object: Named}} props */
export function FilesNotice({ kind, object }) {
  return html`<${Notice} actions=${html`<${DownloadYaml} kind=${kind} object=${object} />`}>Configuration files own this ${kind}. Change it in those files.<//>`;
}

/** The buttons of a row: edit and delete, or the download of an object of the files. @param {{kind: Kind, object: Named, onEdit: () => void, onDelete: () => void}} props */
export function RowActions({ kind, object, onEdit, onDelete }) {
  if (isInFiles(object)) return html`<span class="tenants-actions"><span class="muted small wide-only">In files</span><${DownloadYaml} kind=${kind} object=${object} /></span>`;
  return html`<span class="tenants-actions">
    <${Button} small kind="quiet" icon="edit" label="Edit ${object.name}" needs="change_config" onClick=${onEdit} />
    <${Button} small kind="quiet" icon="trash" label="Delete ${object.name}" needs="change_config" onClick=${onDelete} />
  </span>`;
}

/** A field that suggests the names of existing objects. @param {{kind: string, tenant?: string, value: string, [attribute: string]: unknown}} props */
export function NameInput({ kind, tenant, ...attributes }) {
  const id = useId();
  const [prefix, within] = [useDebounced(attributes.value), useDebounced(tenant)];
  const query = { tenant: within, prefix: kind === "app" ? "" : prefix, limit: 50 };
  /** @type {Resource<{items: Named[]}>} */
  const known = useApi(within === undefined || isName(within) ? `/v1/catalog/${kind}s` : null, query, { keep: true });
  return html`<${Input} required list=${id} ...${attributes} /><datalist id=${id}>${known.data?.items.map(({ name }) => html`<option value=${name} />`)}</datalist>`;
}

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

const SCOPES = [
  { value: "", label: "Default" },
  { value: "edge", label: "At each edge" },
  { value: "region", label: "In each region" },
  { value: "mesh", label: "Across the mesh" },
];

/** @typedef {Api.ConfigLimits | Api.Limits | undefined} Limits */

/** "60 requests/min, 8 concurrent"; "" without limits. @param {Limits} limits */
export const limitsText = (limits) => LIMITS.flatMap(([name, , unit]) => (limits?.[name] == null ? [] : `${fmt.compact(Number(limits[name]))} ${unit}`)).join(", ");

/** @param {Limits} limits @returns {[string, string][]} */
export function limitFacts(limits) {
  const scope = limits?.scope ? ` ${SCOPES.find(({ value }) => value === limits.scope)?.label.toLowerCase()}` : "";
  return LIMITS.map(([name, label]) => [label, limits?.[name] == null ? "Unlimited" : fmt.count(Number(limits[name])) + scope]);
}

/** The initial values of `LimitFields`. @param {Limits} [limits] */
export const limitValues = (limits) => Object.fromEntries(LIMITS.map(([name]) => [String(name), String(limits?.[name] ?? "")]).concat([["limit_scope", limits?.scope ?? ""]]));

/** The limits that differ from `before`, with null for a removed one; undefined if none does. @param {Values} values @param {Limits} [before] */
export function changedLimits(values, before) {
  const old = limitValues(before);
  /** @type {unknown[][]} */
  const changed = LIMITS.filter(([name]) => values[name] !== old[name]).map(([name]) => [name, values[name] ? Number(values[name]) : null]);
  if (values.limit_scope !== old.limit_scope) changed.push(["scope", String(values.limit_scope) || null]);
  return changed.length ? /** @type {Record<string, number | null>} */ (Object.fromEntries(changed)) : undefined;
}

/** A typed list for a patch: undefined if it is unchanged, and null if it is empty. @param {string} text @param {(string | number)[] | null} [before] */
export function changedList(text, before) {
  const items = splitList(text);
  if (items.join() === (before ?? []).join()) return undefined;
  return items.length ? items : null;
}

/** @param {{bind: Bind}} props */
export function LimitFields({ bind }) {
  return html`<div class="tenants-fields">
    ${LIMITS.map(([name, label]) => html`<${Field} label=${label} name=${name}><${Input} type="number" min="1" placeholder="Unlimited" ...${bind(name)} /><//>`)}
    <${Field} label="Counted" name="limit_scope"><${Select} options=${SCOPES} ...${bind("limit_scope")} /><//>
  </div>`;
}
