// A routing rule's condition as a list of comparisons, or as an expression if it is no such list.
import { html, useState } from "../../vendor.js";
import { Button, Input, Select, TextArea } from "../../ui.js";
import { useDraft } from "../draft.js";
import { Picker } from "../picker.js";
import { Group, useFault } from "../setting.js";

/** `key` is the name of a header or label. @typedef {{variable: string, key: string, operator: string, value: string}} Comparison */

/** @type {Record<string, {label: string, type: "number" | "text" | "flag", keyed?: boolean, optional?: boolean, names?: string | string[]}>} */
const VARIABLES = {
  "prompt.tokens": { label: "Prompt tokens", type: "number" },
  "prompt.messages": { label: "Messages", type: "number" },
  "prompt.has_tools": { label: "Offers tools", type: "flag" },
  "request.stream": { label: "Streams", type: "flag" },
  "request.headers": { label: "Header", type: "text", keyed: true },
  "caller.tenant": { label: "Tenant", type: "text", names: "tenant" },
  "caller.key": { label: "Key", type: "text", names: "key" },
  "caller.labels": { label: "Label", type: "text", keyed: true, optional: true },
  "caller.environment": { label: "Environment", type: "text", optional: true },
  "caller.country": { label: "Country", type: "text", optional: true },
  "budget.remaining_usd": { label: "Dollars left", type: "number" },
  "time.hour": { label: "Hour of the day", type: "number" },
  "time.weekday": { label: "Weekday", type: "text", names: ["mon", "tue", "wed", "thu", "fri", "sat", "sun"] },
};
const OPERATORS = {
  number: { ">": "is above", ">=": "is at least", "<": "is below", "<=": "is at most", "==": "is" },
  text: { "==": "is", "!=": "is not" },
  flag: { "==": "is" },
};
const QUOTED = String.raw`"(?:[^"\\\n\t]|\\["\\])*"`;
const COMPARISON = new RegExp(String.raw`([a-z_.]+)(?:\[(${QUOTED})\])? ([<>]=?|[=!]=) (${QUOTED}|true|false|[\d.]*)\)?(?: && |$)`, "gy");
const PRESENCE_TEST = new RegExp(String.raw`(?:\(!)?(?:has\([a-z.]+\)|\(${QUOTED} in [a-z.]+\)) (?:&&|\|\|) `, "g");

/** A missing header, label, environment or country "is not" any value, whatever the rule's action. @param {Comparison[]} comparisons */
function write(comparisons) {
  const parts = comparisons.map(({ variable, key, operator, value }) => {
    const { keyed, optional, type } = VARIABLES[variable];
    const comparison = `${variable}${keyed ? `[${JSON.stringify(key)}]` : ""} ${operator} ${type === "text" ? JSON.stringify(value) : value}`;
    const isPresent = keyed ? `(${JSON.stringify(key)} in ${variable})` : `has(${variable})`;
    if (operator === "!=" && (keyed || optional)) return `(!${isPresent} || ${comparison})`;
    return optional ? `${isPresent} && ${comparison}` : comparison;
  });
  return parts.join(" && ");
}

/** Undefined unless the comparisons give exactly this expression again. @param {string} expression @returns {Comparison[] | undefined} */
function read(expression) {
  const unquote = (text = "") => (text.startsWith('"') ? JSON.parse(text) : text);
  const found = [...expression.replace(PRESENCE_TEST, "").matchAll(COMPARISON)].map(([, variable, key, operator, value]) => ({ variable, key: unquote(key), operator, value: unquote(value) }));
  const isKnown = found.every(({ variable, operator }) => Object.hasOwn(VARIABLES, variable) && operator in OPERATORS[VARIABLES[variable].type]);
  return isKnown && write(found) === expression ? found : undefined;
}

/** @param {string} variable @returns {Comparison} */
function blank(variable) {
  const { type } = VARIABLES[variable];
  return { variable, key: "", operator: Object.keys(OPERATORS[type])[0], value: type === "flag" ? "true" : "" };
}

/** @param {{comparison: Comparison, onChange: (changed: Comparison) => void, children: Children}} props */
function ComparisonLine({ comparison, onChange, children }) {
  const { label, type, keyed, names } = VARIABLES[comparison.variable];
  /** @param {keyof Comparison} part @param {(text: string) => string} [clean] */
  const bind = (part, clean = String) => ({ value: comparison[part], onValue: (/** @type {string} */ text) => onChange({ ...comparison, [part]: clean(text) }) });
  const variables = Object.entries(VARIABLES).map(([value, { label }]) => ({ value, label }));
  return html`<div class="form-line wraps">
    <${Select} aria-label="Property" options=${variables} value=${comparison.variable} onValue=${(/** @type {string} */ variable) => onChange(blank(variable))} />
    ${keyed && html`<${Input} required aria-label="${label} name" placeholder="Its name" ...${bind("key", (text) => (label === "Header" ? text.toLowerCase() : text))} />`}
    <${Select} aria-label="Comparison" options=${Object.entries(OPERATORS[type]).map(([value, label]) => ({ value, label }))} ...${bind("operator")} />
    ${type === "flag" && html`<${Select} aria-label="Value" options=${["true", "false"]} ...${bind("value")} />`}
    ${type === "number" && html`<${Input} required aria-label="Value" inputmode="decimal" ...${bind("value", (text) => text.replace(/[^\d.]/g, ""))} />`}
    ${type === "text" && html`<${Picker} required aria-label="Value" names=${names} ...${bind("value")} />`}${children}
  </div>`;
}

/** @param {{at: string}} props */
export function Condition({ at }) {
  const { get, set } = useDraft();
  const expression = String(get(at) ?? "");
  const comparisons = read(expression);
  const [wantsText, setWantsText] = useState(!comparisons);
  /** @param {Comparison[]} changed */
  const update = (changed) => set(at, write(changed) || undefined);
  const lines = !wantsText && comparisons;
  return html`<${Group} label="If" error=${useFault(at)} hint=${lines ? lines.length !== 1 && (lines.length ? "All of these must hold." : "Every request matches.") : "An expression in CEL."}>
    ${lines
      ? lines.map(
          (comparison, index) => html`<${ComparisonLine} comparison=${comparison} onChange=${(/** @type {Comparison} */ changed) => update(lines.with(index, changed))}>
            ${lines.length > 1 && html`<${Button} kind="quiet" small icon="close" label="Remove condition ${index + 1}" onClick=${() => update(lines.toSpliced(index, 1))} />`}
          <//>`,
        )
      : html`<${TextArea} class="control mono" rows="2" aria-label="Expression" spellcheck=${false} value=${expression} onValue=${(/** @type {string} */ text) => set(at, text || undefined)} />`}
    <div class="row">
      ${lines && html`<${Button} small icon="plus" onClick=${() => update([...lines, blank("caller.tenant")])}>Add condition<//>`}
      ${comparisons && html`<${Button} small kind="quiet" onClick=${() => setWantsText(!wantsText)}>${wantsText ? "Choose from lists" : "Write an expression"}<//>`}
    </div>
  <//>`;
}
