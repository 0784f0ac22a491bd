// Central's list of problems: each cause with its effect, its evidence and its next step.
import { html } from "../../vendor.js";
import { fmt, href, isOperator, loadStyles, now } from "../../lib.js";
import { Button, CopyButton, Icon } from "../../ui.js";
import { PauseKey } from "../tenants/pause.js";

await loadStyles("pages/problems.css");

/** The problems that an overview shows. */
const TOP_PROBLEMS = 3;
/** Requests fail before central notices, so their search begins this long before a problem. */
const LEAD_MS = 60_000;
const SIGNS = { critical: "bad", warning: "warn", notice: "info" };

/** The label and link of the page on which a problem is fixed. @param {Api.AttentionItem} item @returns {[string, string] | undefined} */
function target({ kind, subject }) {
  if (kind === "budget") return ["Open the budget", href(["budgets", subject])];
  if (kind === "spend_surge") return ["Spend by the minute", href("spend", { key: subject, view: "minutes" })];
  if (!isOperator() || kind === "configuration") return undefined;
  if (kind.startsWith("model_") || ["unpriced", "vault_failing"].includes(kind)) return ["Open models", href("models")];
  if (["key_suspended", "provider_failing"].includes(kind)) return ["Open the provider", href("models", { tab: "providers", provider: subject })];
  if (["edge_lagging", "files_not_applied", "config_change"].includes(kind)) return ["Open changes", href("changes")];
  if (kind === "usage_not_published") return ["Open spend", href("spend")];
  if (kind === "integration_unusable") return ["Open integrations", href("settings", { tab: "integrations" })];
  if (["region_down", "link_cut", "latch", "replica"].includes(kind)) return [`Open ${subject}`, href(["regions", subject])];
  return ["Open regions", href("regions")];
}

/** Central's sentences have commands and settings between backticks. @param {string} text */
const withCode = (text = "") => text.split("`").map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));

/** @param {{item: Api.AttentionItem}} props */
function Problem({ item }) {
  const { severity, since = 0, until, requests, command } = item;
  const link = !until && target(item);
  const period = until ? `${fmt.dateTime(since)}, for ${fmt.duration(until - since)}` : `Began ${fmt.ago(since, Math.max(now.value, since))}`;
  const failed = (requests || until) && href("requests", { q: requests ?? "-outcome:complete", from: since - LEAD_MS, to: until ?? now.value + LEAD_MS });
  return html`<li class=${until ? "" : SIGNS[severity]}>
    <span role="img" aria-label=${severity}><${Icon} name=${SIGNS[severity]} /></span>
    <div class="grow">
      <div class="spread"><strong>${withCode(item.message)}</strong>${severity !== "notice" && html`<time class="small" title=${fmt.dateTime(since)}>${period}</time>`}</div>
      <p>${withCode(item.effect)} ${!until && withCode(item.fix)}</p>
      ${item.detail && html`<code class="problem-detail">${item.detail}</code>`}
      <div class="row">
        ${!until && command?.startsWith("portolan keys pause ") && html`<${PauseKey} row=${{ name: item.subject, state: "active" }} />`}
        ${link && html`<${Button} small href=${link[1]}><span class="clip">${link[0]}</span><//>`}
        ${failed && html`<${Button} small icon="requests" href=${failed}>${requests ? "Its requests" : "Failures at that time"}<//>`}
        ${!until && command && html`<span class="problem-command"><code>${command}</code><${CopyButton} text=${command} label="Copy the command" /></span>`}
      </div>
    </div>
  </li>`;
}

/** @param {{label: string, items: Api.AttentionItem[]}} props */
export function ProblemList({ label, items }) {
  return html`<ul class="problems" aria-label=${label}>${items.map((item) => html`<${Problem} key="${item.id} ${item.until}" item=${item} />`)}</ul>`;
}

/** The first incidents, for the top of an overview. Standing advice is only counted. @param {{items?: Api.AttentionItem[], omitted?: number}} props */
export function TopProblems({ items = [], omitted = 0 }) {
  const shown = items.filter(({ severity }) => severity !== "notice").slice(0, TOP_PROBLEMS);
  const others = items.length + omitted - shown.length;
  return html`${shown.length > 0 && html`<${ProblemList} label="Open problems" items=${shown} />`}
  ${others > 0 && html`<p><a href=${href("problems")}>${shown.length ? `${fmt.count(others)} more` : fmt.plural(others, "notice")} in the list of problems</a></p>`}`;
}
