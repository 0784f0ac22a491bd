// The Guardrails page: guardrails, system prompts and content logs. A tenant's admin gets only the last.
import { html, useState } from "../vendor.js";
import { can, go, isOperator, route, toYaml } from "../lib.js";
import { Button, Page, Tabs } from "../ui.js";
import { ContentLogs } from "./guardrails/content.js";
import { GuardrailList } from "./guardrails/list.js";
import { PromptList } from "./guardrails/prompts.js";
import { YamlDialog } from "./models/object.js";

const RULES = [
  { name: "mail", detect: "email", action: "mask" },
  { name: "secrets", detect: "secret", action: "block" },
];
const TABS = [
  { value: "guardrails", label: "Guardrails", view: GuardrailList, needs: "read_mesh", add: "New guardrail", example: { name: "pii", rules: RULES } },
  { value: "prompts", label: "Prompts", view: PromptList, needs: "read_mesh", add: "New prompt", example: { name: "house", versions: { 1: "Answer briefly." } } },
  { value: "content", label: "Content log", view: ContentLogs, needs: "read_content" },
];

export default function Guardrails() {
  const tabs = TABS.filter(({ needs }) => can(needs));
  const { value, view, add, example } = tabs.find((tab) => tab.value === route.value.query.tab) ?? tabs[0];
  const [adding, setAdding] = useState(false);
  const actions = add && html`<${Button} icon="plus" needs="administer" onClick=${() => setAdding(true)}>${add}<//>`;
  const subtitle = isOperator() ? "Checks of requests and responses, system prompts and content logs" : "The log of your redacted prompts and completions";
  return html`<${Page} title="Guardrails" subtitle=${subtitle} actions=${actions}>
    ${tabs.length > 1 && html`<${Tabs} label="View" value=${value} options=${tabs} onValue=${(/** @type {string} */ tab) => go("guardrails", { tab })} />`}
    <${view} />
    ${adding && add && html`<${YamlDialog} title=${add} initial=${toYaml({ [value]: [{ ...example, owner: "api" }] })} onClose=${() => setAdding(false)} />`}
  <//>`;
}
