// The Cache page: hits and savings by route, and the size of each edge's cache.
import { html, useState } from "../vendor.js";
import { fmt, href, route, setQuery, useApi, useDebounced, usePaged } from "../lib.js";
import { Age, Button, Empty, Filters, Loaded, Meter, Page, SearchBox, Section, SelectChip, Stat, Stats, Status, Table, Unresponsive } from "../ui.js";
import { CacheSettings, PurgeDialog } from "./cache/dialogs.js";

/** @typedef {Omit<Api.RouteCacheCounts, "route">} Counts */

/** Bypassed requests are no lookups, so they do not count. @param {Counts | undefined} counts */
const hitRate = (counts) => fmt.percent(counts && counts.hits / (counts.hits + counts.misses));

export default function Cache() {
  /** @type {Resource<Api.CacheResponse>} */
  const source = useApi("/v1/cache", {}, { every: 5000 });
  const [purging, setPurging] = useState(/** @type {{route?: string} | null} */ (null));
  const actions = html`<${Button} icon="spend" href=${href("spend", { cache: "hit", view: "receipts" })}>List the hits<//>
    ${!!source.data?.routes.length && html`<${Button} icon="trash" needs="operate" onClick=${() => setPurging({})}>Purge<//>`}`;
  return html`<${Page} title="Cache" subtitle="Identical requests, answered from an edge's memory" actions=${actions}>
    <${Loaded} source=${source}>${(/** @type {Api.CacheResponse} */ cache) => html`<${Unresponsive} edges=${cache.unresponsive} /><${Totals} cache=${cache} />`}<//>
    <${Routes} counts=${source.data?.edges.length ? source.data.routes : []} onPurge=${(/** @type {string} */ route) => setPurging({ route })} />
    ${source.data &&
    html`<${Section} title="Edges" hint="Each has its own cache" actions=${html`<${Age} at=${source.at} />`}>
      <${Table} label="Edges" columns=${EDGE_COLUMNS} rows=${source.data.edges} empty="No edge answered" />
    <//>`}
    ${purging && html`<${PurgeDialog} route=${purging.route} onClose=${() => setPurging(null)} />`}
  <//>`;
}

/** @param {{cache: Api.CacheResponse}} props */
function Totals({ cache: { routes, edges } }) {
  if (!routes.length) return html`<${Empty} icon="cache" title="No route has a cache">Turn it on for a route below. A hit costs nothing, and tenants never share a response.<//>`;
  if (!edges.length) return null;
  /** @template {string} Name @param {Record<Name, number>[]} rows @param {Name} field */
  const sum = (rows, field) => rows.reduce((total, row) => total + row[field], 0);
  const saved = routes.reduce((total, row) => total + BigInt(row.saved), 0n);
  const total = { hits: sum(routes, "hits"), misses: sum(routes, "misses"), bypassed: sum(routes, "bypassed"), saved };
  return html`<${Stats}>
    <${Stat} label="Hit rate" value=${hitRate(total)} hint="Since the edges started" />
    <${Stat} label="Hits" value=${fmt.count(total.hits)} hint="${fmt.plural(total.misses, "miss", "misses")}, ${fmt.count(total.bypassed)} bypassed" />
    <${Stat} label="Saved" value=${fmt.money(saved)} hint="The cost that hits avoided" />
    <${Stat} label="Size" value=${fmt.bytes(sum(edges, "bytes"))} hint="${fmt.plural(sum(edges, "entries"), "response")} at ${fmt.plural(edges.length, "edge")}" />
  <//>`;
}

/** @param {Api.ConfigRoute} row */
const cacheState = ({ cache }) =>
  cache ? html`<${Status} tone="ok">${fmt.duration(Number(cache.ttl_s) * 1000)} per ${cache.scope ?? "tenant"}<//>` : html`<${Status} tone="idle">Off<//>`;

/** @param {{counts: Api.RouteCacheCounts[], onPurge: (route: string) => void}} props */
function Routes({ counts, onPurge }) {
  const { prefix, uses } = route.value.query;
  const source = usePaged("/v1/catalog/routes", { prefix: useDebounced(prefix), uses }, { limit: 20 });
  const [editing, setEditing] = useState(/** @type {Api.ConfigRoute | null} */ (null));
  /** @param {Api.ConfigRoute} row */
  const countsOf = (row) => counts.find((one) => one.route === String(row.name));
  /** @param {Api.ConfigRoute} row */
  const actions = (row) =>
    html`<div class="row">
      ${row.cache && html`<${Button} small kind="quiet" needs="operate" label="Purge ${row.name}" onClick=${() => onPurge(String(row.name))}>Purge<//>`}
      <${Button} small needs="change_config" label="${row.cache ? "Edit" : "Turn on"} the cache of ${row.name}" onClick=${() => setEditing(row)}>${row.cache ? "Edit" : "Turn on"}<//>
    </div>`;
  /** @type {Column<Api.ConfigRoute>[]} */
  const columns = [
    { title: "Route", cell: (row) => html`<a href=${href(["routes", row.name])}>${row.name}</a>` },
    { title: "Cache", wide: true, cell: cacheState },
    { title: "Hit rate", align: "right", cell: (row) => hitRate(countsOf(row)) },
    { title: "Hits", align: "right", wide: true, cell: (row) => fmt.count(countsOf(row)?.hits) },
    { title: "Misses", align: "right", wide: true, cell: (row) => fmt.count(countsOf(row)?.misses) },
    { title: "Bypassed", align: "right", wide: true, cell: (row) => fmt.count(countsOf(row)?.bypassed) },
    { title: "Saved", align: "right", cell: (row) => fmt.money(countsOf(row)?.saved) },
    { title: "", align: "right", cell: actions },
  ];
  const empty = html`<${Empty} title="No routes yet" action=${html`<${Button} href=${href("routes")}>Go to Routes<//>`}>A cache belongs to a route.<//>`;
  return html`<${Filters}>
      <${SearchBox} label="Find a route" value=${prefix} onValue=${(/** @type {string} */ prefix) => setQuery({ prefix })} />
      <${SelectChip} label="Show" value=${uses} options=${[{ value: "cache", label: "With a cache" }]} onValue=${(/** @type {string} */ uses) => setQuery({ uses })} />
    <//>
    <${Table} label="Routes" columns=${columns} source=${source} empty=${prefix || uses ? "No route matches these filters" : empty} />
    ${editing && html`<${CacheSettings} route=${editing} onClose=${() => setEditing(null)} />`}`;
}

/** @type {Column<Api.CacheEdgeRow>[]} */
const EDGE_COLUMNS = [
  { title: "Edge", cell: (row) => row.edge },
  { title: "Region", wide: true, cell: (row) => row.region },
  { title: "Responses", align: "right", cell: (row) => fmt.count(row.entries) },
  { title: "Size", align: "right", cell: (row) => `${fmt.bytes(row.bytes)} of ${fmt.bytes(row.max_bytes)}` },
  { title: "Used", wide: true, width: "25%", cell: (row) => html`<${Meter} value=${row.bytes / row.max_bytes} label="Cache used at ${row.edge}" />` },
];
