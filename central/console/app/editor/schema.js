// The JSON Schema of the configuration, from which forms take their controls, hints and defaults.
import { api } from "../lib.js";

/**
 * `definition` is the name of the last reference that was followed. `suggestions` are usual values of a field that also takes others.
 * @typedef {{$ref?: string, definition?: string, type?: string | string[], description?: string, enum?: string[], suggestions?: string[], anyOf?: Schema[],
 *   items?: Schema, properties?: Record<string, Schema>, required?: string[], additionalProperties?: Schema | boolean}} Schema
 */

/** @type {Record<string, Schema>} */
let definitions = {};

/** Loads the definitions once. They come from the gateway, so a form offers exactly the fields of its release. */
export async function loadSchema() {
  if (!definitions.ConfigTenant) definitions = (await api.get("/v1/openapi.json")).components.schemas;
  return definitions;
}

/** @param {unknown} value @returns {value is Record<string, any>} */
export const isMap = (value) => typeof value === "object" && value !== null && !Array.isArray(value);

/** Follows references, and chooses the alternative that fits `value`. @param {Schema} schema @param {unknown} [value] @returns {Schema} */
export function resolve({ $ref, anyOf, ...own }, value) {
  const definition = $ref?.split("/").at(-1);
  if (definition) return { ...resolve({ ...definitions[definition], definition }, value), ...own };
  if (!anyOf) return own;
  const alternatives = anyOf.map((one) => resolve(one, value));
  /** @param {Schema} one */
  const fits = ({ type, required = [] }) => (isMap(value) ? type === "object" && required.every((name) => name in value) : Array.isArray(value) && type === "array");
  const { enum: suggestions, ...chosen } = alternatives.find(fits) ?? alternatives.find(({ type }) => isMap(value) && type === "object") ?? alternatives[0];
  return { ...chosen, ...(suggestions && { type: "string", suggestions }), ...own };
}

/** The schema of the field at a path such as "rules.0.when". @param {string} kind @param {any} object @param {string} at */
export function schemaAt(kind, object, at) {
  let [schema, value, isRequired] = [resolve({ $ref: `Config${kind.replace(/(?:^|_)(.)/g, (_all, letter) => letter.toUpperCase())}` }), object, false];
  for (const step of at.split(".").filter(Boolean)) {
    const inner = schema.items ?? schema.properties?.[step] ?? schema.additionalProperties;
    if (typeof inner !== "object") return undefined;
    [isRequired, value] = [!!schema.required?.includes(step), value?.[step]];
    schema = resolve(inner, value);
  }
  return { ...schema, isRequired };
}

/** A description without its range and default, and the default. @param {Schema} schema */
export function describe({ description = "" }) {
  const [, fallback = ""] = /Default: (.*)\.$/.exec(description) ?? [];
  return { hint: description.replace(/ ?(Range|Default): .*$/, ""), fallback: fallback.replaceAll("`", "") };
}

/** @type {[RegExp, string | ((word: string) => string)][]} */
const SPELLINGS = [
  [/per s$/, "per second"],
  [/per min$/, "per minute"],
  [/ s$/, " (seconds)"],
  [/ ms$/, " (ms)"],
  [/\b(mcp|url|api|ip|id|ttl|jwks|jwt|https?|dns|tls|sasl|gb|gpu|usd)(?=s?\b)/g, (word) => word.toUpperCase()],
  [/^./, (letter) => letter.toUpperCase()],
];

/** "requests_per_min" as "Requests per minute". @param {string} field */
export const labelOf = (field) => SPELLINGS.reduce((text, [pattern, other]) => text.replace(pattern, /** @type {string} */ (other)), field.replaceAll("_", " "));
