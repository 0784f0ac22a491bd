// The results of one request's guardrails.
import { html } from "../../vendor.js";
import { fmt, href, isOperator } from "../../lib.js";
import { Section, Status, Table } from "../../ui.js";
import { sentenceCase } from "../models/parts.js";

/** @type {Record<Api.GuardrailResult, Tone>} */
const TONES = { passed: "ok", unread: "warn", observed: "idle", masked: "ok", blocked: "warn", error: "bad" };

/** @param {Api.GuardrailRecord} record */
const details = ({ rules, error }) => [error, ...Object.entries(rules).map(([rule, count]) => `${rule}: ${fmt.plural(count, "match", "matches")}`)].filter(Boolean).join(", ");

/** @type {Column<Api.GuardrailRecord>[]} */
const COLUMNS = [
  { title: "Guardrail", cell: ({ name }) => (isOperator() ? html`<a href=${href(["guardrails", name])}>${name}</a>` : name) },
  { title: "Stage", cell: ({ stage }) => sentenceCase(stage) },
  { title: "Result", cell: ({ result }) => html`<${Status} tone=${TONES[result]}>${sentenceCase(result)}<//>` },
  { title: "Details", cell: (record) => html`<span class="wrap muted">${details(record)}</span>` },
];

/** @param {{results: Api.GuardrailRecord[]}} props */
export function RequestResults({ results }) {
  return html`<${Section} title="Guardrails"><${Table} label="Guardrail results" columns=${COLUMNS} rows=${results} /><//>`;
}
