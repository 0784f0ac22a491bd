// The stages and attempts of one request, drawn to scale. Times are microseconds since the request arrived.
import { html } from "../../vendor.js";
import { Icon } from "../../ui.js";
import { micros } from "./rows.js";

/**
 * `parts` divide the span; each runs from the end of the one before to `until`.
 * @typedef {{kind: "gateway" | "wait" | "attempt" | "transfer" | "failed", until: number}} Part
 * @typedef {{label: string, detail?: string | null, from: number, parts: Part[], nested?: boolean, error?: string | null}} Span
 */

/** @param {string} label @param {Part["kind"]} kind @param {Money} from @param {Money} until @returns {Span} */
const span = (label, kind, from, until) => ({ label, from: Number(from), parts: [{ kind, until: Number(until) }] });

/** @param {Span} of */
const end = (of) => Math.max(of.from, ...of.parts.map((part) => part.until));

/** The stages before the first attempt. A stage that the request did not leave ends with the request. @param {Api.RequestTimeline} timeline @param {Api.RequestRow} request */
function stages({ identified_us, routed_us, admitted_us, waited_for_credit, attempts = [] }, request) {
  /** @type {[string, Part["kind"], Money | null | undefined][]} */
  const ends = [
    ["Authentication", "gateway", identified_us],
    ["Routing", "gateway", routed_us],
    waited_for_credit ? ["Waiting for credit", "wait", admitted_us] : ["Admission", "gateway", admitted_us],
  ];
  /** @type {Span[]} */
  const spans = [];
  for (const [index, [label, kind, until]] of ends.entries()) {
    const from = spans.length ? end(spans[spans.length - 1]) : 0;
    if (until != null) spans.push(span(label, kind, from, until));
    else if (!attempts.length && ends.slice(index).every((later) => later[2] == null)) {
      return [...spans, { ...span(label, request.code ? "failed" : kind, from, request.total_us ?? from), error: request.code }];
    }
  }
  return spans;
}

/** @param {Api.TimelineHop} hop @returns {Span} */
function hopSpan(hop) {
  const [connected, until] = [Number(hop.connected_us), Number(hop.end_us)];
  /** @type {Part[]} */
  const parts = [
    { kind: "gateway", until: Math.min(connected, until) },
    { kind: hop.code ? "failed" : "wait", until: Number(hop.first_byte_us ?? until) },
    { kind: hop.code ? "failed" : "transfer", until },
  ];
  const error = hop.code && [hop.status, hop.code].filter(Boolean).join(" ") + (hop.message ? `: ${hop.message}` : "");
  return { label: `${hop.node} → ${hop.upstream ?? "upstream"}`, from: Number(hop.start_us), parts, nested: true, error };
}

/** @param {Api.RequestTimeline} timeline @param {Api.RequestRow} request @returns {Span[]} */
function spansOf(timeline, request) {
  const attempts = (timeline.attempts ?? []).flatMap((attempt, index) => [
    {
      ...span(`Attempt ${index + 1}`, attempt.code ? "failed" : "attempt", attempt.start_us, attempt.end_us),
      detail: attempt.model,
      error: attempt.hops.some((hop) => hop.code) ? null : attempt.code,
    },
    ...attempt.hops.map(hopSpan),
  ]);
  const { first_byte_us, total_us, marks, outcome } = request;
  if (first_byte_us == null || total_us == null || outcome === "failed") return [...stages(timeline, request), ...attempts];
  const isStream = marks.includes("stream");
  const response = span(isStream ? "Stream" : "Response", "transfer", first_byte_us, total_us);
  return [...stages(timeline, request), ...attempts, { ...response, detail: isStream ? `${timeline.chunks} chunks` : null, error: request.code }];
}

/** Round times below `total`, at most five. @param {number} total */
function ticks(total) {
  const magnitude = 10 ** Math.floor(Math.log10(total / 5));
  const step = magnitude * ([1, 2, 5].find((factor) => total / (magnitude * factor) <= 5) ?? 10);
  return Array.from({ length: Math.ceil((total * 0.92) / step) }, (_tick, index) => index * step);
}

/** @param {{timeline: Api.RequestTimeline, request: Api.RequestRow}} props */
export function Waterfall({ timeline, request }) {
  const spans = spansOf(timeline, request);
  const total = Math.max(Number(request.total_us ?? 0), ...spans.map(end), 1);
  /** @param {Money} us */
  const share = (us) => `${(Number(us) / total) * 100}%`;
  const firstByte = request.outcome === "failed" ? null : request.first_byte_us;
  /** @param {Span} of */
  const bars = (of) => {
    let at = of.from;
    return of.parts.map(({ kind, until }) => {
      const from = at;
      at = Math.max(at, until);
      return (at > from || of.parts.length === 1) && html`<i class=${kind} style=${{ left: share(from), width: share(at - from) }} />`;
    });
  };
  return html`<div class="waterfall">
    <div class="waterfall-rows">
      <div class="waterfall-grid" aria-hidden="true">
        ${ticks(total).map((us) => html`<span style=${{ left: share(us) }}>${us ? micros(us) : "0"}</span>`)}
        ${firstByte != null && html`<b style=${{ left: share(firstByte) }} />`}
      </div>
      <ol aria-label="Timeline">
        ${spans.map(
          (one) => html`<li class=${one.nested ? "nested" : ""}>
            <span class="clip" title=${[one.label, one.detail].join(" ")}>${one.label} <span class="muted">${one.detail}</span></span>
            <span class="waterfall-track" role="img" aria-label="from ${micros(one.from)} to ${micros(end(one))}" title="${micros(one.from)} – ${micros(end(one))}">${bars(one)}</span>
            <span class="num">${micros(end(one) - one.from)}</span>
            ${one.error && html`<span class="waterfall-error small"><${Icon} name="bad" size=${12} /><span>${one.error}</span></span>`}
          </li>`,
        )}
      </ol>
    </div>
    <ul class="legend">
      <li><i class="swatch gateway" />Gateway and network</li>
      ${!!timeline.attempts?.length && html`<li><i class="swatch attempt" />Attempt</li>`}
      <li><i class="swatch wait" />Waiting</li>
      <li><i class="swatch transfer" />Response</li>
      ${firstByte != null && html`<li><i class="waterfall-mark" />First byte at ${micros(firstByte)}</li>`}
    </ul>
  </div>`;
}
