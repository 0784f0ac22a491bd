// The forms of routes and groups: models in their order of fallback, and rules.
import { html, useState } from "../../vendor.js";
import { Field, Select } from "../../ui.js";
import { ItemList, ScalarInput, freeName } from "../controls.js";
import { useDraft } from "../draft.js";
import { Picker } from "../picker.js";
import { isMap } from "../schema.js";
import { Group, More, NewName, Setting, useFault } from "../setting.js";
import { Condition } from "./condition.js";

const STRATEGIES = [
  { value: "ordered", label: "In order, with fallbacks" },
  { value: "weighted", label: "Split by weight" },
  { value: "round_robin", label: "In turn" },
  { value: "cheapest", label: "Cheapest first" },
  { value: "fastest", label: "Fastest first" },
  { value: "least_outstanding", label: "Least busy first" },
];
const ACTIONS = [
  { value: "targets", label: "Send to other models" },
  { value: "parameters", label: "Set parameters" },
  { value: "deny", label: "Refuse the request" },
];

/** @param {{at: string, label: string, strategy?: string, hint?: string}} props */
function Targets({ at, label, strategy = "ordered", hint }) {
  const { get, set } = useDraft();
  const isOrdered = strategy === "ordered";
  /** A target is a name, or a map with further settings. @param {string} item @param {number} index */
  const line = (item, index) => {
    const target = isMap(get(item)) ? get(item) : { model: get(item) };
    return html`<div class="form-line">
      <${Picker} required names="target" aria-label=${isOrdered && index ? `Fallback ${index}` : index ? `Model ${index + 1}` : "First model"} placeholder="Choose a model" value=${target.model}
        onValue=${(/** @type {string} */ model) => set(item, isMap(get(item)) ? { ...target, model } : model)} />
      ${strategy === "weighted" &&
      html`<${ScalarInput} class="control short" aria-label="Weight ${index + 1}" placeholder="Weight: 1" schema=${{ type: "integer" }} value=${target.weight}
        onValue=${(/** @type {unknown} */ weight) => set(item, { ...target, weight })} />`}
    </div>`;
  };
  return html`<${Group} label=${label} hint=${hint} error=${useFault(at)}>
    <${ItemList} lines ordered at=${at} noun="model" add=${isOrdered ? "Add fallback" : "Add model"} least=${1} blank=${() => ""} children=${line} />
  <//>`;
}

/** @param {{at: string}} props */
function Rule({ at }) {
  const { get, set } = useDraft();
  const rule = get(at);
  const [action, setAction] = useState(["deny", "targets"].find((field) => field in rule) ?? "parameters");
  /** @param {string} chosen */
  const choose = (chosen) => {
    for (const field of [action, "strategy", "exceptions"]) set(`${at}.${field}`, undefined);
    if (chosen === "targets") set(`${at}.targets`, [""]);
    setAction(chosen);
  };
  const strategy = rule.strategy ?? (rule.targets?.some((/** @type {{weight?: number}} */ target) => target.weight) ? "weighted" : undefined);
  return html`<div class="form-row">
      <${Setting} at="${at}.name" label="Rule name" hint="" /><${Field} label="Action"><${Select} options=${ACTIONS} value=${action} onValue=${choose} /><//>
    </div>
    <${Condition} at="${at}.when" />
    ${action === "targets" && html`<${Targets} at="${at}.targets" label="Then send to" strategy=${strategy} />`}
    ${action === "parameters" && html`<${Setting} at="${at}.parameters" label="Then set" hint="Such as max_tokens, temperature or reasoning_effort." />`}
    ${action === "deny" && html`<${Setting} at="${at}.deny" label="Message to the client" hint="" required />`}
    <${More} at=${at} label="More actions" except=${["name", "when", "deny", "targets", action]} />`;
}

export function RouteForm() {
  const { object, set } = useDraft();
  /** @param {{name: string}[]} rules */
  const blank = (rules) => ({ name: freeName("rule", rules), when: "prompt.tokens > 8000", targets: [""] });
  return html`<div class="form-row">
      <${NewName} hint="Clients request it in place of a model." placeholder="Such as chat" /><${Setting} at="strategy" hint="" options=${STRATEGIES} />
    </div>
    <${Targets} at="targets" label="Models" strategy=${object.strategy} hint="If one fails or is at its limit, the request goes to the next." />
    <${Group} label="Rules" hint="The first rule that matches applies. Other requests go to the models above.">
      <${ItemList} ordered at="rules" noun="rule" blank=${blank} children=${(/** @type {string} */ at) => html`<${Rule} at=${at} />`} />
    <//>
    <div class="form-row">
      <${Setting} at="guardrails" hint="" placeholder="None" />
      <${Setting} at="cache.ttl_s" label="Cache answers for (seconds)" hint="" placeholder="No cache" required=${false}
        onBlur=${() => object.cache?.ttl_s ?? set("cache", undefined)} />
      ${object.cache && html`<${Setting} at="cache.scope" label="Share them within" hint="" options=${[{ value: "tenant", label: "One tenant" }, { value: "key", label: "One key" }, { value: "user", label: "One end user" }]} />`}
    </div>
    <${More} except=${["name", "strategy", "targets", "rules", "guardrails", "cache"]} />`;
}

export function GroupForm() {
  const { strategy, score } = useDraft().object;
  return html`<div class="form-row"><${NewName} /><${Setting} at="strategy" hint="" options=${[...STRATEGIES, { value: "score", label: "Best score first" }]} /></div>
    <${Targets} at="models" label="Models" strategy=${strategy ?? (score && "score")} />
    <${More} except=${["name", "strategy", "models"]} />`;
}
