// The Requests page: a search across the edges and the receipts, a live tail, and one request's timeline.
import { html, useEffect } from "../vendor.js";
import { command, fmt, go, href, route, setQuery, timeRange, usePaged } from "../lib.js";
import { Badge, Button, CopyCommand, Empty, Filters, Notice, Page, TimeChart, TimeRange } from "../ui.js";
import { RequestDrawer } from "./requests/detail.js";
import { OUTCOME_SERIES, RequestTable } from "./requests/rows.js";
import { RequestSearch, requestId } from "./requests/search.js";

const DEFAULT_RANGE = "15m";
const TAIL_INTERVAL_MS = 2000;

/** @param {string} text */
function search(text) {
  const [id, { query }] = [requestId(text), route.peek()];
  if (id) go(["requests", id], query);
  else go("requests", { ...query, q: text });
}

/** Opens a request whose id is pasted outside any field. @param {ClipboardEvent} event */
function openPasted({ target, clipboardData }) {
  const id = requestId(clipboardData?.getData("text") ?? "");
  if (id && !(target instanceof Element && target.closest("input, textarea, dialog"))) search(id);
}

/** @param {{result: Api.RequestsResponse}} props */
function Histogram({ result: { histogram, sampled, kept_from, counted_from, from } }) {
  const series = OUTCOME_SERIES.map(([field, label, color]) => ({ label, color, values: histogram.map((bucket) => Number(bucket[field])) }));
  /** @param {number} from @param {number} to */
  const narrow = (from, to) => setQuery({ from, to, range: undefined, live: undefined });
  return html`<div class="requests-histogram">
    <div class="spread">
      <ul class="legend">
        ${series.map(
          ({ label, color, values }) =>
            html`<li><i class="swatch" style=${{ background: `var(${color})` }} /><b>${sampled && "≈ "}${fmt.count(values.reduce((sum, value) => sum + value, 0))}</b>${label}</li>`,
        )}
      </ul>
      <div class="row small muted">
        ${sampled && html`<${Badge} title="Under load, edges keep a sample. Requests with a charge are all listed.">Sampled: counts are estimates<//>`}
        ${kept_from != null && kept_from > from && html`<${Badge} title="Some older records are no longer kept, or could not be searched.">Partial before ${fmt.dateTime(kept_from)}<//>`}
        ${counted_from != null && html`<${Badge} title="There are too many requests to count. The list has them all.">Counts are partial before ${fmt.dateTime(counted_from)}<//>`}
        <span class="wide-only">Drag to narrow the time</span>
      </div>
    </div>
    <${TimeChart}
      label="Matching requests over time"
      kind="bars"
      height=${110}
      legend=${false}
      times=${histogram.map((bucket) => Number(bucket.from))}
      series=${series}
      format=${fmt.count}
      onSelect=${narrow}
    />
  </div>`;
}

/** @param {{result: Api.RequestsResponse}} props */
function Gaps({ result: { unresponsive, withheld, notice } }) {
  return html`${unresponsive.length > 0 &&
  html`<${Notice} tone="warn" title="These results are partial">${unresponsive.join(", ")} did not answer. Requests that arrived there are missing, unless they have a charge.<//>`}
  ${notice && html`<${Notice}>${notice}<//>`}
  ${withheld.map(
    ({ count, node, region }) => html`<${Notice}>Data residency keeps ${fmt.plural(count, "matching request")} at ${node}. The console of a central node in ${region} shows them.<//>`,
  )}`;
}

export default function Requests() {
  const { parts, query } = route.value;
  const [id] = parts;
  const { q = "" } = query;
  const range = timeRange(DEFAULT_RANGE);
  const isFixed = range.name === "custom";
  const live = !!query.live && !isFixed;
  // An age is resolved by central's clock, and moves with each poll.
  const period = isFixed ? { from: range.from, to: range.to } : { from: range.name };
  /** @type {Paged<Api.RequestRow, Api.RequestsResponse>} */
  const found = usePaged("/v1/requests", { q, ...period, live: live || undefined }, { items: "requests", every: live && !id ? TAIL_INTERVAL_MS : undefined });
  useEffect(() => {
    document.addEventListener("paste", openPasted);
    return () => document.removeEventListener("paste", openPasted);
  }, []);
  const times = isFixed ? ["--since", new Date(range.from).toISOString(), "--until", new Date(range.to).toISOString()] : ["--since", range.name];
  const line = command("portolan", "requests", "list", ...times, ...(q ? ["--", ...q.split(/\s+/)] : []));
  const toggleLive = () => setQuery({ live: live ? undefined : 1, from: undefined, to: undefined });
  const actions = html`<${Button} icon="refresh" label="Search again" onClick=${found.reload} />
    <${Button} icon=${live ? "pause" : "play"} kind=${live ? "primary" : undefined} aria-pressed=${live} onClick=${toggleLive}>Live tail<//>`;
  const empty = found.next
    ? html`<${Empty} icon="requests" title="No match so far">The next page searches older requests.<//>`
    : html`<${Empty} icon="requests" title=${q ? "No request matches" : "No requests in this time"}>
        ${q ? "Widen the time, or remove a term." : "Requests appear here as soon as they end."}
      <//>`;
  return html`<${Page} title="Requests" subtitle=${live && id ? "The live tail is paused while a request is open" : "Each with its timeline and its cost"} actions=${actions}>
    <${Filters}>
      <${RequestSearch} value=${q} rows=${found.rows} onSearch=${search} />
      <${TimeRange} fallback=${DEFAULT_RANGE} />
    <//>
    ${found.data && html`<${Gaps} result=${found.data} />`}
    ${!!found.rows?.length && html`<${Histogram} result=${found.data} />`}
    <${RequestTable} source=${found} selected=${id} compact=${!!id} empty=${empty} rowHref=${(/** @type {Api.RequestRow} */ row) => href(["requests", row.request], query)} />
    ${!!found.rows?.length && html`<div><${CopyCommand} command=${line} /></div>`}
    ${id && html`<${RequestDrawer} id=${id} onClose=${() => go("requests", query)} />`}
  <//>`;
}
