// The changes that create, edit and attach objects.
import { ApiError, api, command, curl, filesChange, objectChange, path, toYaml, writeJson } from "../lib.js";
import { mergePatch } from "./draft.js";
import { isMap } from "./schema.js";

/**
 * @typedef {import("./draft.js").Fields} Fields
 * @typedef {{name?: string | number, tenant?: string | number, owner?: string}} Named
 * @typedef {{kind: string, name: string, edit: (object: Fields) => Fields}} Edit
 */

/** @param {string} kind @param {Named} object */
export const routeOf = (kind, { tenant = "", name = "" }) => (kind === "app" ? path`/v1/catalog/apps/${tenant}/${name}` : path`/v1/catalog/${kind}s/${name}`);
/** Whether configuration files own the object, so that their next apply would undo a change. @param {Named} object */
export const isInFiles = (object) => object.owner !== "api";
/** The console's word for a kind. @param {string} kind */
export const nounOf = (kind) => kind.replace("_", " ").replace("dns", "DNS");

/** @param {string} verb @param {string} kind @param {Named} object @param {string[]} [rest] */
const commandFor = (verb, kind, { tenant, name }, rest = []) =>
  kind === "role_binding" ? undefined : command("portolan", "config", verb, kind, kind === "app" ? `${tenant}/${name}` : name, ...rest);

/** @param {Fields} patch @returns {string[]} */
const assignments = (patch) =>
  Object.entries(patch).flatMap(([field, value]) => {
    if (isMap(value)) return assignments(value).map((inner) => `${field}.${inner}`);
    return value === undefined ? [] : [`${field}=${typeof value === "string" && /^[\w.:-]+$/.test(value) ? value : writeJson(value)}`];
  });

/** Changes only the fields in `patch`; null removes one. @param {string} kind @param {Named} object @param {Fields} patch */
export const patchChange = (kind, object, patch) => objectChange("PATCH", routeOf(kind, object), patch, { command: commandFor("edit", kind, object, assignments(patch)) });

/** @param {string} kind @param {Named} object */
export const deleteChange = (kind, object) => objectChange("DELETE", routeOf(kind, object), undefined, { command: commandFor("delete", kind, object) });

/** @param {any} value @param {Record<string, string>} secrets @returns {any} */
function withSecrets(value, secrets) {
  if (Array.isArray(value)) return value.map((item) => withSecrets(item, secrets));
  if (isMap(value)) return Object.fromEntries(Object.entries(value).map(([name, item]) => [name, withSecrets(item, secrets)]));
  return Object.hasOwn(secrets, value) ? { literal: secrets[value].trim() } : value;
}

/** Whether a field is null, which a patch cannot express. @param {unknown} value @returns {boolean} */
const hasNull = (value) => value === null || (isMap(value) && Object.values(value).some(hasNull));

/** Creates a draft's object, or changes `original` into it. @param {import("./draft.js").Draft} draft @param {Fields} [original] */
export function draftChange({ kind, read, secrets }, original) {
  const object = read();
  const method = original ? (hasNull(object) ? "PUT" : "PATCH") : "POST";
  const [route, body] = [original ? routeOf(kind, original) : `/v1/catalog/${kind}s`, original && method === "PATCH" ? mergePatch(original, object) : object];
  return objectChange(method, route, withSecrets(body, secrets), { command: curl(method, route, body) });
}

/**
 * Edits several objects and creates that of `draft`, all or none. Each plan reads the edited objects again.
 * @param {Edit[]} edits @param {import("./draft.js").Draft} [draft] @returns {Change}
 */
export function jointChange(edits, draft) {
  const created = draft?.read();
  let current = filesChange("");
  return {
    get command() {
      return current.command;
    },
    async plan() {
      /** @type {Record<string, Fields[]>} */
      const file = draft ? { [`${draft.kind}s`]: [{ ...created, owner: "api" }] } : {};
      for (const { kind, name, edit } of edits) {
        const object = await api.get(routeOf(kind, { name }));
        if (isInFiles(object)) throw new ApiError(409, "conflict", `Configuration files own the ${nounOf(kind)} ${name}. Change it in those files.`);
        (file[`${kind}s`] ??= []).push({ ...object, hash: undefined, paused: undefined, ...edit(object) });
      }
      current = filesChange(toYaml(file), { secrets: draft?.secrets });
      const planned = await current.plan();
      const isNew = planned.plan.steps.some(({ object, action }) => object === `${draft?.kind} ${created?.name}` && action === "add");
      if (draft && !isNew && !planned.faults?.length) throw new ApiError(409, "conflict", `The name ${created?.name} is taken. Choose another.`);
      return { ...planned, faults: planned.faults?.map((fault) => ({ ...fault, line: 0 })) };
    },
    apply: (note, planned) => current.apply(note, planned),
  };
}
