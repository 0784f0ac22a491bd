// Turns the schemas of the OpenAPI document on standard input into TypeScript's namespace `Api`.
import { readFileSync } from "node:fs";

const { schemas } = JSON.parse(readFileSync(0, "utf8")).components;
/** Amounts that can exceed 2^53, which the console reads as BigInt. */
const LARGE = new Set(["NanoUsd", "Amount"]);
const SCALARS = { string: "string", integer: "number", number: "number", boolean: "boolean", null: "null" };

const identifier = (name) => name.replace(/\W/g, "_");
const join = (types, operator) => `(${types.join(` ${operator} `)})`;

function objectType({ properties, required = [], additionalProperties }) {
  if (!properties) return `{ [name: string]: ${typeOf(additionalProperties || true)} }`;
  const fields = Object.entries(properties).map(([name, field]) => `${JSON.stringify(name)}${required.includes(name) ? "" : "?"}: ${typeOf(field)};`);
  return `{ ${fields.join(" ")} }`;
}

function typeOf(schema) {
  if (schema === false) return "never";
  if (schema.$ref) return identifier(schema.$ref.split("/").at(-1));
  if ("const" in Object(schema)) return JSON.stringify(schema.const);
  if (schema.enum) return join(schema.enum.map((value) => JSON.stringify(value)), "|");
  if (schema.properties && !Array.isArray(schema.type)) return objectType(schema);
  if (schema.oneOf ?? schema.anyOf) return join((schema.oneOf ?? schema.anyOf).map(typeOf), "|");
  if (schema.allOf) return join(schema.allOf.map(typeOf), "&");
  if (Array.isArray(schema.type)) return join(schema.type.map((type) => typeOf({ ...schema, type })), "|");
  if (schema.type === "array") return schema.prefixItems ? `[${schema.prefixItems.map(typeOf)}]` : `Array<${typeOf(schema.items ?? true)}>`;
  return schema.type === "object" ? objectType(schema) : (SCALARS[schema.type] ?? "any");
}

const lines = Object.entries(schemas).map(([name, schema]) => `  type ${identifier(name)} = ${LARGE.has(name) ? "number | bigint" : typeOf(schema)};`);
console.log(`declare namespace Api {\n${lines.join("\n")}\n}`);
