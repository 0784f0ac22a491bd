// One answer of a model, with its path, speed and cost. A model's output is only ever text.
import { html, useEffect, useState } from "../../vendor.js";
import { fmt, href, useApi } from "../../lib.js";
import { Badge, Button, Code, Dialog, Field, Icon, Input, Notice, Segmented, submitWith } from "../../ui.js";
import { SNIPPETS } from "./snippets.js";

/** @typedef {import("./exchange.js").Exchange} Exchange */

/** Edges send a receipt within seconds, unless they are cut off from central. */
const RECEIPT_WAIT_MS = 20_000;
const CUT_AT_CAP = /^(length|max_tokens|max_output_tokens)$/i;

/** `onResults` is set while the answer's tool calls can still get results. @param {{exchange: Exchange, onResults?: (results: string[]) => void}} props */
export function Answer({ exchange, onResults }) {
  const { text, reasoning, calls, error, done, status, stopped, stop = "", lost } = exchange;
  return html`<div class="playground-answer" aria-busy=${!done}>
    ${reasoning && html`<details><summary>Reasoning</summary><p class="playground-text muted">${reasoning}</p></details>`}
    ${(text || !done) && html`<p class="playground-text ${done ? "" : "streaming"}">${text}</p>`}
    ${calls.map((call) => html`<div class="playground-call"><${Badge}>Tool call<//> <code>${call.name}(${call.arguments})</code>${call.result !== undefined && html` → <code>${call.result}</code>`}</div>`)}
    ${onResults && calls.length > 0 && html`<${ToolResults} calls=${calls} onResults=${onResults} />`}
    ${error && html`<${Notice} tone="bad" title=${status && status >= 400 && `Status ${status}`}>${error}<//>`}
    ${(stopped || CUT_AT_CAP.test(stop)) && html`<p class="muted small">${stopped ? "You stopped this answer." : "The answer reached the output cap."}</p>`}
    ${lost && html`<p class="muted small">Lost in conversion: ${lost}</p>`}
    ${done && html`<${Figures} exchange=${exchange} />`}
  </div>`;
}

/** @param {{calls: import("./dialects.js").ToolCall[], onResults: (results: string[]) => void}} props */
function ToolResults({ calls, onResults }) {
  const [results, setResults] = useState(calls.map(() => ""));
  return html`<form class="stack" onSubmit=${submitWith(() => onResults(results))}>
    ${calls.map(
      (call, index) => html`<${Field} label="Result of ${call.name}">
        <${Input} required value=${results[index]} onValue=${(/** @type {string} */ result) => setResults(results.with(index, result))} />
      <//>`,
    )}
    <div><${Button} small type="submit">Send results<//></div>
  </form>`;
}

/** Polls for a request's receipt until it arrives or the wait ends. @param {string | undefined} request */
function useReceipt(request) {
  const [found, setFound] = useState(/** @type {Api.ReceiptRow | null | undefined} */ (request ? undefined : null));
  const receipt = useApi(found === undefined ? "/v1/receipts" : null, { request }, { every: 700 }).data?.receipts[0];
  useEffect(() => {
    if (receipt) setFound(receipt);
    const timer = setTimeout(() => setFound((old) => old ?? null), RECEIPT_WAIT_MS);
    return () => clearTimeout(timer);
  }, [receipt]);
  return { receipt: found, waiting: found === undefined };
}

/** The nodes from the edge to the model. @param {Exchange} exchange @param {Api.ReceiptRow | null | undefined} receipt */
function hops({ edge, model, status = 0 }, receipt) {
  const { served_by: served, provider, model: used } = receipt?.values ?? {};
  return [edge, served?.split(":")[1], provider, status < 400 && (used ?? model)].filter(Boolean);
}

/** @param {{exchange: Exchange}} props */
function Figures({ exchange }) {
  const { request, status = 0, firstMs, totalMs = 0, streamed, sent, edge } = exchange;
  const answered = status > 0 && status < 400;
  const { receipt, waiting } = useReceipt(answered ? request : undefined);
  const [showsCode, setShowsCode] = useState(false);
  const speed = receipt && firstMs !== undefined ? receipt.output / ((streamed ? totalMs - firstMs : totalMs) / 1000) : null;
  /** @param {string} label @param {string} value @param {string} [title] */
  const figure = (label, value, title) => html`<div title=${title}><dt>${label}</dt><dd>${value}</dd></div>`;
  const estimated = receipt?.estimated ? "about " : "";
  return html`<div class="playground-figures">
    ${answered &&
    html`<dl>
      ${figure("First byte", fmt.duration(firstMs), "Measured in this browser, so it includes the way through central")}
      ${figure("Tokens/s", fmt.rate(speed))}${figure("In / out", receipt ? `${estimated}${fmt.count(receipt.input)} / ${fmt.count(receipt.output)}` : fmt.UNKNOWN)}
      ${figure("Cost", receipt ? estimated + fmt.money(receipt.cost) : waiting ? "Pending" : "Unknown")}
    </dl>`}
    <div class="row">
      ${edge && html`<span class="playground-path grow">${hops(exchange, receipt).map((hop, index) => html`${index > 0 && html`<${Icon} name="arrow" size=${12} />`}<span class="clip">${hop}</span>`)}</span>`}
      ${request && html`<${Button} small kind="quiet" icon="requests" href=${href(["requests", request])}>Timeline<//>`}
      <${Button} small kind="quiet" icon="terminal" onClick=${() => setShowsCode(true)}>Code<//>
    </div>
    ${showsCode && html`<${CodeDialog} sent=${sent} onClose=${() => setShowsCode(false)} />`}
  </div>`;
}

/** @param {{sent: import("./exchange.js").Sent, onClose: () => void}} props */
function CodeDialog({ sent, onClose }) {
  const [language, setLanguage] = useState("curl");
  return html`<${Dialog} wide title="This request as code" onClose=${onClose}>
    <div class="stack">
      <div><${Segmented} label="Language" value=${language} options=${Object.keys(SNIPPETS)} onValue=${setLanguage} /></div>
      <${Code} text=${SNIPPETS[language](sent)} />
      <p class="muted small">Set <code>PORTOLAN_URL</code> to the address of an edge, and <code>PORTOLAN_KEY</code> to a key's secret.</p>
    </div>
  <//>`;
}
