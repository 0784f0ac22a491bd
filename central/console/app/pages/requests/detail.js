// One request: a summary, its timeline, its routing and its cost.
import { html, useEffect, useState } from "../../vendor.js";
import { can, command, fmt, href, path, useApi } from "../../lib.js";
import { Age, Badge, Button, CopyButton, CopyCommand, Drawer, Empty, Facts, Loaded, Notice, Section, Status, Table } from "../../ui.js";
import { amount, figure } from "../budgets/amounts.js";
import { RequestResults } from "../guardrails/results.js";
import { RequestContent } from "./content.js";
import { Refusal } from "./refusal.js";
import { Marks, Outcome, micros, pathText } from "./rows.js";
import { Waterfall } from "./waterfall.js";

/**
 * The routing decision, as in the header x-portolan-debug.
 * @typedef {{model: string, rank?: number, score?: number, excluded?: {detail: string}, demoted?: string, skipped?: Record<string, string>}} Candidate
 * @typedef {{route?: string, rule?: string, strategy?: string, rollout?: string, arm?: string, steps?: {step: string, detail: string}[], candidates?: Candidate[],
 *   choices?: {model: string, reason?: {detail: string}, failed?: string}[]}} Decision
 */

/** Receipts reach central about a second after their request ends. */
const RECEIPT_DELAY_MS = 2000;

/** @param {{decision: Decision, served?: string | null}} props */
function Routing({ decision: { route, rule, strategy, rollout, arm, steps = [], candidates = [], choices = [] }, served }) {
  /** @param {Candidate} candidate */
  const reasons = ({ model, excluded, demoted, skipped = {} }) => {
    const chosen = choices.findLast((choice) => choice.model === model)?.reason?.detail;
    return [excluded?.detail, demoted, chosen, ...Object.entries(skipped).map(([place, why]) => `${place}: ${why}`)].filter(Boolean).join("; ");
  };
  /** @param {Candidate} candidate */
  const result = ({ model, excluded }) => {
    if (model === served || (model.endsWith("*") && served?.startsWith(model.slice(0, -1)))) return html`<${Status} tone="ok">Served<//>`;
    if (choices.some((choice) => choice.model === model && choice.failed)) return html`<${Status} tone="bad">Failed<//>`;
    return html`<${Status} tone="idle">${excluded ? "Excluded" : "Not used"}<//>`;
  };
  /** @type {(Column<Candidate> | false)[]} */
  const columns = [
    { title: "Candidate", cell: ({ rank, model }) => (rank ? `${rank}. ${model}` : model) },
    { title: "Result", cell: result },
    candidates.some(({ score }) => score != null) && { title: "Score", align: "right", cell: ({ score }) => score?.toFixed(2) ?? fmt.UNKNOWN },
    { title: "Reason", width: "50%", cell: (candidate) => html`<span class="requests-wrap muted">${reasons(candidate)}</span>` },
  ];
  const hint = [route && `route ${route}`, rule && `rule ${rule}`, strategy && `strategy ${strategy}`, rollout && `${arm} of rollout ${rollout}`].filter(Boolean).join(" · ");
  // Guardrails and prompts have their own places in the drawer.
  const notes = steps.filter(({ step }) => step !== "guardrails" && step !== "prompts");
  if (!hint && !candidates.length && !notes.length) return null;
  return html`<${Section} title="Routing" hint=${hint}>
    ${candidates.length > 0 && html`<${Table} label="Candidates" columns=${columns} rows=${candidates} />`}
    ${notes.length > 0 && html`<ul class="requests-notes">${notes.map((step) => html`<li>${step.detail}</li>`)}</ul>`}
  <//>`;
}

/** @type {Column<Api.TimelineHold>[]} */
const HOLD_COLUMNS = [
  { title: "Budget", cell: (hold) => html`<a href=${href(["budgets", hold.budget])}>${hold.budget}</a>` },
  { title: "Reserved", align: "right", cell: (hold) => figure(hold.held, hold.unit) },
  { title: "Charged", align: "right", cell: (hold) => html`${hold.charged > hold.held && html`<${Badge} tone="warn">Above its reservation<//> `}${amount(hold.charged, hold.unit)}` },
];

/** @param {{response: Api.RequestResponse}} props */
function Cost({ response: { request, timeline, receipts } }) {
  const receipt = receipts.find((one) => /** @type {{kind?: string}} */ (one.values).kind !== "overhead");
  const overhead = receipts.filter((one) => one !== receipt).reduce((sum, one) => sum + BigInt(one.cost), 0n);
  const { price_from, estimated } = timeline ?? receipt ?? {};
  const hasTokens = request.operation !== "mcp" && request.operation !== "passthrough" && request.served_by !== "cache";
  return html`<${Section} title="Cost" hint=${!receipt && "Not in the spend reports yet"}>
    <${Facts}
      items=${[
        ["Cost", html`${fmt.money(request.cost)} ${estimated && html`<${Badge} tone="warn">Estimated<//>`}`],
        receipt?.saved != null && ["Cache hit", `Saved ${fmt.money(receipt.saved)}`],
        receipt?.tool && ["Tool", receipt.tool],
        hasTokens && ["Input", `${fmt.plural(request.input, "token")}${request.cached_input > 0 ? `, ${fmt.count(request.cached_input)} of them cached` : ""}`],
        hasTokens && ["Output", `${fmt.plural(request.output, "token")}${receipt?.reasoning ? `, ${fmt.count(receipt.reasoning)} of them reasoning` : ""}`],
        hasTokens && ["Price version", price_from == null ? "No price" : price_from > 0 ? `In force since ${fmt.date(price_from)}` : "The initial price"],
        overhead > 0 && ["Failed attempts", `Up to ${fmt.money(overhead)} at the provider, not charged to the tenant`],
        timeline?.downgrade?.length && ["Downgraded by a budget", timeline.downgrade.join(", ").replaceAll("_", " ")],
      ]}
    />
    ${!!timeline?.holds?.length && html`<${Table} label="Charges to budgets" columns=${HOLD_COLUMNS} rows=${timeline.holds} />`}
  <//>`;
}

/** @type {Column<Api.FailureAttempt>[]} */
const ATTEMPT_COLUMNS = [
  { title: "Attempt", cell: ({ node, upstream }) => `${node} → ${upstream || "upstream"}` },
  { title: "Result", cell: ({ status, code, message }) => html`<span class="requests-wrap">${[status, code, message].filter(Boolean).join(" ")}</span>` },
  { title: "Duration", align: "right", cell: (attempt) => micros(attempt.total_us) },
];

/** @param {{request: Api.RequestRow, timeline?: Api.RequestTimeline | null}} props */
function Details({ request, timeline }) {
  const { tenant, app, key } = request;
  /** @param {string} id */
  const link = (id) => html`<a class="mono" href=${href(["requests", id])}>${id}</a>`;
  const hop = timeline?.attempts?.at(-1)?.hops.at(-1);
  return html`<${Section} title="Details">
    <${Facts}
      items=${[
        tenant && ["Caller", html`<a href=${href(["tenants", tenant])}>${tenant}</a> / ${app} / <a href=${href(["tenants", tenant], { tab: "keys", key })}>${key}</a>`],
        request.user && ["End user's hash", html`<span class="mono">${request.user}</span>`],
        request.scenario && ["Scenario", request.scenario],
        request.requested_model && ["Requested", [request.requested_model, request.operation].filter(Boolean).join(", ")],
        ["Path", `${pathText(request)}, received by ${request.edge}`],
        timeline?.prompts?.length && ["System prompts", timeline.prompts.join(", ")],
        request.country && ["Client's country", request.country],
        request.status && ["HTTP status", [request.status, request.code].filter(Boolean).join(" ")],
        timeline && ["Size", `${fmt.bytes(timeline.bytes_in)} in, ${fmt.bytes(timeline.bytes_out)} out`],
        timeline?.replica_wait_us != null && ["Wait for a replica", micros(timeline.replica_wait_us)],
        timeline?.longest_gap_us != null && request.marks.includes("stream") && ["Longest pause", micros(timeline.longest_gap_us)],
        hop?.provider_key && ["Provider key", hop.provider_key],
        hop?.request_id && ["Upstream's request id", html`<span class="mono">${hop.request_id}</span>`],
        timeline?.replay_of && ["Replay of", link(timeline.replay_of)],
        timeline?.shadow_of && ["Shadow copy of", link(timeline.shadow_of)],
        timeline?.trace && ["Trace", html`<span class="mono">${timeline.trace}</span>`],
      ]}
    />
  <//>`;
}

/** @param {{response: Api.RequestResponse}} props */
function Explanation({ response }) {
  const { summary, notice, request, timeline, logged_attempts, message, refusal, unresponsive } = response;
  const { requested_model: model } = request;
  return html`<div class="stack tight">
      <p class="requests-summary">${summary}</p>
      <div class="row"><${Outcome} ...${request} /><span class="muted">${fmt.dateTime(request.at)}</span><${Marks} marks=${request.marks} /></div>
      ${notice && html`<${Notice}>${notice}<//>`}
      ${unresponsive.length > 0 && html`<${Notice} tone="warn">${unresponsive.join(", ")} did not answer, and may know more.<//>`}
      ${message && !refusal && html`<${Notice} tone="warn" title="Error message to the client"><p class="error-text">${message}</p><//>`}
    </div>
    ${refusal && html`<${Refusal} refusal=${refusal} />`}
    ${request.tenant && can("read_content") && html`<${RequestContent} tenant=${request.tenant} request=${request.request} />`}
    ${!!timeline?.guardrails?.length && html`<${RequestResults} results=${timeline.guardrails} />`}
    ${timeline && html`<${Section} title="Timeline" hint="${micros(request.total_us)} in total"><${Waterfall} timeline=${timeline} request=${request} /><//>`}
    ${logged_attempts.length > 0 && html`<${Section} title="Attempts"><${Table} label="Attempts" columns=${ATTEMPT_COLUMNS} rows=${logged_attempts} /><//>`}
    ${timeline?.decision && html`<${Routing} decision=${timeline.decision} served=${request.outcome === "failed" ? null : request.model} />`}
    ${!!timeline?.lost?.length && html`<${Section} title="Lost in conversion"><ul class="requests-notes">${timeline.lost.map((field) => html`<li>${field}</li>`)}</ul><//>`}
    ${!request.marks.includes("refused") && html`<${Cost} response=${response} />`}
    <${Details} request=${request} timeline=${timeline} />
    <div class="row">
      ${model && request.operation !== "mcp" && request.operation !== "passthrough" && can("change_config") && html`<${Button} small icon="playground" href=${href("playground", { model })}>Try this model<//>`}
      <${CopyCommand} command=${command("portolan", "explain", request.request)} />
    </div>`;
}

/** @param {{id: string, onClose: () => void}} props */
export function RequestDrawer({ id, onClose }) {
  /** @type {Resource<Api.RequestResponse>} */
  const source = useApi(path`/v1/requests/${id}`);
  const [reloaded, setReloaded] = useState("");
  const awaitsReceipt = reloaded !== id && !!source.data?.request.attempts && !source.data.receipts.length;
  useEffect(() => {
    const timer = awaitsReceipt ? setTimeout(() => (setReloaded(id), source.reload()), RECEIPT_DELAY_MS) : 0;
    return () => clearTimeout(timer);
  }, [awaitsReceipt, id]);
  const unknown = html`<${Empty} icon="search" title="No such request" action=${html`<${Button} small onClick=${source.reload}>Look again<//>`}>${source.error?.message}<//>`;
  const copy = html`<${CopyButton} text=${id} label="Copy the request id" />`;
  return html`<${Drawer} beside wide title="Request" subtitle=${html`<span class="mono requests-wrap">${id}</span>`} actions=${copy} onClose=${onClose}>
    ${source.error?.status === 404
      ? unknown
      : html`<${Loaded} source=${source}>${(/** @type {Api.RequestResponse} */ response) => html`<${Explanation} key=${id} response=${response} /><${Age} at=${source.at} />`}<//>`}
  <//>`;
}
