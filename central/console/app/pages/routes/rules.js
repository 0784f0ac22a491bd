// A route's rules, in the order in which they are tried.
import { html } from "../../vendor.js";
import { fmt, writeJson } from "../../lib.js";
import { Badge, Icon } from "../../ui.js";
import { dollars, sentenceCase } from "../models/parts.js";

/** @typedef {string | number | {model: string | number, weight?: number | string}} Target */

/** The number of rules, including nested ones. @param {Api.ConfigRule[]} [rules] @returns {number} */
export const countRules = (rules = []) => rules.reduce((sum, rule) => sum + 1 + countRules(rule.rules), 0);

/** Models in their order of fallback, or with their shares. @param {{targets: Target[], strategy?: string, plain?: boolean}} props */
export function Targets({ targets, strategy, plain }) {
  const all = targets.map((target) => (typeof target === "object" ? target : { model: target, weight: undefined }));
  const weighted = strategy ? strategy === "weighted" : all.some(({ weight }) => weight != null);
  const total = all.reduce((sum, { weight }) => sum + Number(weight ?? 1), 0);
  const ordered = !weighted && (strategy ?? "ordered") === "ordered";
  const labels = all.map(({ model, weight }) => model + (weighted ? ` ${fmt.percent(Number(weight ?? 1) / total)}` : ""));
  if (plain) return html`<span class="muted">${labels.join(ordered ? " → " : ", ")}</span>`;
  return html`<span class="routes-targets">
    ${labels.map((label, index) => html`${ordered && index > 0 && html`<${Icon} name="arrow" size=${12} /><span class="sr-only">then</span>`}<span class="routes-target clip">${label}</span>`)}
    ${!ordered && !weighted && html`<span class="muted small">${sentenceCase(strategy ?? "")}</span>`}
  </span>`;
}

/** What a rule does besides choosing targets. @param {Api.ConfigRule} rule */
function settings({ parameters = {}, targets = [], replica_tags: tags = {}, max_cost: cost, min_quality: quality }) {
  return [
    ...Object.entries(parameters).map(([name, value]) => `${name} = ${writeJson(value)}`),
    ...targets.flatMap((target) => (typeof target === "object" ? Object.entries(target.parameters ?? {}).map(([name, value]) => `${target.model}: ${name} = ${writeJson(value)}`) : [])),
    ...Object.entries(tags).map(([name, value]) => `Replicas with ${name} = ${value}`),
    cost != null && `At most ${dollars(cost)} a request`,
    quality != null && `Quality of at least ${quality}`,
  ].filter(Boolean);
}

/** @param {{mark: Children, title: Children, matched?: boolean, nested?: Children, children: Children}} props */
function Step({ mark, title, matched, nested, children }) {
  return html`<li>
    <div class="routes-rule ${matched ? "matched" : ""}">
      <span class="routes-mark" aria-hidden="true">${mark}</span>
      <div class="row"><strong>${title}</strong>${matched && html`<${Badge} tone="ok">Matched<//>`}</div>
      ${children}
    </div>
    ${nested}
  </li>`;
}

/** @param {Api.ConfigRule[]} rules @param {string | undefined} matched @param {string} [prefix] @returns {Children} */
function ruleSteps(rules, matched, prefix = "") {
  return rules.map((rule, index) => {
    const number = `${prefix}${index + 1}`;
    const nested = !!rule.rules?.length && html`<ol class="routes-rules">${ruleSteps(rule.rules, matched, `${number}.`)}</ol>`;
    const more = settings(rule);
    return html`<${Step} mark=${number} title=${rule.name} matched=${matched === String(rule.name)} nested=${nested}>
      <span class="muted small">If</span><code>${String(rule.when ?? true)}</code>
      <span class="muted small">Then</span>
      <div class="row">
        ${rule.deny != null && html`<span><${Badge}>Deny<//> ${rule.deny}</span>`}
        ${rule.targets && html`<${Targets} targets=${rule.targets} strategy=${rule.strategy} />`}
        ${more.map((text) => html`<${Badge}>${text}<//>`)}
        ${rule.deny == null && !rule.targets && !more.length && html`<span class="muted">${nested ? "Try the nested rules" : "Use the inherited targets"}</span>`}
      </div>
    <//>`;
  });
}

/** `matched` is the rule that a test chose, or "" for none of them. @param {{route: Api.ConfigRoute, matched?: string}} props */
export function Rules({ route, matched }) {
  const { rules = [], targets, strategy, last_resort: lastResort, stale_if_error_s: stale, shadow } = route;
  return html`<ol class="routes-rules" aria-label="Rules">
    ${ruleSteps(rules, matched)}
    <${Step} mark=${html`<${Icon} name="arrow" size=${12} />`} title=${rules.length ? "Any other request" : "Every request"} matched=${matched === ""}>
      <span class="muted small">To</span><${Targets} targets=${targets} strategy=${strategy} />
      ${shadow && html`<span class="muted small">Copy</span><span>${shadow.share}% to ${shadow.model}</span>`}
    <//>
    ${(lastResort || stale) &&
    html`<${Step} mark=${html`<${Icon} name="refresh" size=${12} />`} title="If every target fails">
      ${stale && html`<span class="muted small">Use</span><span>A cached response, up to ${fmt.duration(Number(stale) * 1000)} old</span>`}
      ${lastResort && html`<span class="muted small">To</span><${Targets} targets=${[lastResort]} />`}
    <//>`}
  </ol>`;
}
