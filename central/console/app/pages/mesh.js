// The operator's Overview page. With several regions it has the map, headline figures and open problems, now or at a moment of the last hour.
import { html, useRef, useState } from "../vendor.js";
import { fmt, loadStyles, now, route, setQuery, useLive, useLoad } from "../lib.js";
import { Age, ErrorNotice, Filters, Loading, Notice, Page, SelectChip, Stat, Stats, Status } from "../ui.js";
import { MeshMap } from "./mesh/map.js";
import { Replay, useSeries } from "./mesh/replay.js";
import { failureShare, liveScene, pastScene } from "./mesh/scene.js";
import { SetupSteps, useSetupSteps } from "./mesh/setup.js";
import { FlowTable, LinkTable, ProviderTable, RegionTable } from "./mesh/tables.js";
import { TopProblems } from "./problems/list.js";

await loadStyles("pages/mesh.css");

const STALE_MS = 3000;
/** The points of a headline figure's trend: 15 minutes. */
const TREND_POINTS = 90;

export default function Overview() {
  const live = useLive();
  const isSingle = !!live.summary && live.summary.regions.length <= 1;
  const today = useLoad(async () => (isSingle ? import("./mesh/today.js") : undefined), [isSingle]);
  if (live.summary && !isSingle) return html`<${Mesh} />`;
  if (live.summary && today.data) return html`<${today.data.Today} live=${live} />`;
  const error = live.error ?? today.error;
  return html`<${Page} title="Overview">${error ? html`<${ErrorNotice} error=${error} />` : html`<${Loading} />`}<//>`;
}

function Mesh() {
  const steps = useSetupSteps();
  const { model, tenant, at } = route.value.query;
  const whole = useLive();
  const live = useLive({ model, tenant });
  const history = useSeries();
  // The slider's position while it moves; the URL gets it on release.
  const [dragged, setDragged] = useState(/** @type {number | null} */ (null));
  // The previous filter's summary stays until the first of the new filter arrives, so that the map does not flicker.
  const shown = useRef(live);
  if (live.summary || live.error) shown.current = live;
  const { summary, at: received = 0 } = shown.current;
  const moment = dragged ?? (Number(at) || Infinity);
  const point = history.points.find((candidate) => candidate.at >= moment && candidate.at - moment < history.step);
  const scene = summary && (point ? pastScene(summary, point) : liveScene(summary));
  const stale = !!summary && now.value - received > STALE_MS;
  const filtered = !!(model || tenant);
  const filters = html`<${Filters}>
    <${SelectChip} label="Model" value=${model} options=${names(whole.summary?.models)} onValue=${filterBy("model")} />
    <${SelectChip} label="Tenant" value=${tenant} options=${names(whole.summary?.tenants)} onValue=${filterBy("tenant")} />
  <//>`;
  return html`<${Page} title="Overview" subtitle=${summary && html`<${Subtitle} ...${{ summary, point, stale, received }} />`} actions=${filters}>
    ${stale && html`<${Notice} tone="warn" title="These figures are stale">${live.error?.message} The console keeps trying to reconnect.<//>`}
    ${summary && html`<${TopProblems} items=${summary.attention} omitted=${summary.attention_omitted} />`}
    ${steps?.slice(0, -1).some(({ done }) => !done) && html`<${SetupSteps} steps=${steps} />`}
    ${!summary && (live.error ? html`<${ErrorNotice} error=${live.error} />` : html`<${Loading} />`)}
    ${at && !point && history.loaded && dragged === null && html`<${Notice}>This node has no record of ${fmt.dateTime(Number(at))}, so the map is live.<//>`}
    ${point && filtered && html`<${Notice}>The replay shows the whole mesh. Filters apply only to the live view.<//>`}
    ${summary &&
    scene &&
    html`<div class="stack mesh ${stale && !point ? "stale" : ""}" aria-busy=${!live.summary && !stale}>
      <${Headline} ...${{ summary, scene, point }} trend=${filtered ? [] : history.points.filter((one) => one.at <= moment).slice(-TREND_POINTS)} />
      <div class="mesh-chart">
        <${MeshMap} scene=${scene} />
        <${Replay} history=${history} end=${summary.at} point=${point} onDrag=${setDragged} onChoose=${(/** @type {number | undefined} */ at) => (setQuery({ at }), setDragged(null))} />
      </div>
      <div class="mesh-details">
        <${RegionTable} scene=${scene} />
        <${FlowTable} scene=${scene} />
        <div class="stack"><${ProviderTable} scene=${scene} /><${LinkTable} scene=${scene} /></div>
      </div>
    </div>`}
  <//>`;
}

/** @param {{name: string}[]} [items] */
const names = (items = []) => items.map((item) => item.name).sort();
/** @param {string} name @returns {(value: string) => void} */
const filterBy = (name) => (value) => setQuery({ [name]: value, at: undefined });

/** @param {{summary: Api.LiveSummary, point?: Api.LivePoint, stale: boolean, received: number}} props */
function Subtitle({ summary, point, stale, received }) {
  if (point) return html`<${Status} tone="idle">Replay of ${fmt.time(point.at)}<//>`;
  if (stale) return html`<${Age} at=${received} staleAfter=${0} />`;
  const edges = summary.regions.flatMap((region) => region.edges).length;
  return html`<span class="mesh-live" title="Updated each second by ${summary.node}">Live</span>
    ${fmt.plural(summary.regions.length, "region")} · ${fmt.plural(edges, "edge")} · ${fmt.plural(summary.providers.length, "provider")}`;
}

/** @param {{summary: Api.LiveSummary, scene: import("./mesh/scene.js").Scene, point?: Api.LivePoint, trend: Api.LivePoint[]}} props */
function Headline({ summary, scene: { totals }, point, trend }) {
  /** @param {(traffic: Api.LiveTraffic) => number | null | undefined} figure */
  const line = (figure) => (trend.length > 2 ? trend.map((one) => (one.totals && figure(one.totals)) ?? null) : undefined);
  /** @param {number | null | undefined} ms */
  const latency = (ms) => {
    const [value, unit] = fmt.duration(ms).split(" ");
    return { value, unit };
  };
  const failures = failureShare(totals);
  const missing = point ? [] : summary.missing_edges;
  const period = point ? "" : `Last ${fmt.duration(summary.window_ms)}`;
  const spend = point ? null : summary.spend_today;
  const spendHint = !spend ? (point ? "Not recorded" : "Unknown") : spend.partial ? "Partial: charges are missing" : "Since 00:00 UTC";
  return html`<${Stats}>
    <${Stat} label="Requests" value=${fmt.rate(totals?.rate)} unit=${totals && "/s"} trend=${line((traffic) => traffic.rate)}
      hint=${!totals ? "No edge reports" : missing.length ? html`<${Status} tone="warn">Partial: lacks ${missing.length > 1 ? `${missing.length} edges` : missing[0]}<//>` : `${fmt.compact(Math.round(totals.tokens_per_s))} tokens/s`} />
    <${Stat} label="Failures" value=${fmt.percent(failures)} tone=${(failures ?? 0) >= 0.2 ? "bad" : (failures ?? 0) >= 0.05 ? "warn" : undefined} trend=${line(failureShare)}
      hint=${totals?.rate ? `${fmt.percent(totals.refusal_rate / totals.rate)} refused` : "No requests"} />
    <${Stat} label="First byte, median" ...${latency(totals?.first_byte_p50_ms)} hint=${period} trend=${line((traffic) => traffic.first_byte_p50_ms)} />
    <${Stat} label="First byte, p99" ...${latency(totals?.first_byte_p99_ms)} hint=${period} trend=${line((traffic) => traffic.first_byte_p99_ms)} />
    <${Stat} label="Spend today" value=${fmt.money(spend?.cost)} hint=${spend && spend.age_ms > 30_000 ? `${spendHint}; ${fmt.duration(spend.age_ms)} old` : spendHint} />
  <//>`;
}
