// The facts of the map, as tables.
import { html } from "../../vendor.js";
import { fmt, href } from "../../lib.js";
import { Badge, Button, Empty, Meter, Section, Status, Table } from "../../ui.js";
import { failureShare, loadTone, siteHref, siteName, stateOf } from "./scene.js";

/** @typedef {{scene: import("./scene.js").Scene}} Props */

const MAX_FLOWS = 200;

/** @param {import("./scene.js").Region} region @param {number} [epoch] */
function edges({ edges }, epoch = 0) {
  const reporting = edges.filter((edge) => edge.reporting);
  const behind = reporting.filter((edge) => (edge.epoch ?? 0) < epoch).length;
  const text = `${reporting.length} of ${edges.length}${behind ? `, ${behind} behind` : ""}`;
  return reporting.length < edges.length || behind ? html`<${Status} tone="warn">${text}<//>` : text;
}

/** @param {Api.LiveMember} member */
function member({ name, leader, voter, reachable }) {
  if (reachable === false) return html`<${Badge} tone="bad" title=${name}>No answer<//>`;
  return html`<${Badge} tone=${leader ? "ok" : undefined} title=${name}>${leader ? "Leader" : voter ? "Voter" : "Learner"}<//>`;
}

/** @param {import("./scene.js").Region} region */
function load({ name, load }) {
  if (load == null) return fmt.UNKNOWN;
  return html`<span class="mesh-bar"><${Meter} value=${load} label="Load of ${name}" tone=${loadTone(load)} />${fmt.percent(Math.round(load * 100) / 100)}</span>`;
}

/** @param {Props} props */
export function RegionTable({ scene }) {
  /** @type {(Column<import("./scene.js").Region> | false)[]} */
  const columns = [
    { title: "Region", cell: (region) => region.name },
    { title: "State", cell: (region) => html`<${Status} tone=${stateOf(region).tone}>${stateOf(region).word}<//>${!region.allowed && html` <${Badge}>Outside residency<//>`}` },
    { title: "Requests/s", align: "right", cell: (region) => fmt.rate(region.rate) },
    !scene.past && { title: "Failures", align: "right", wide: true, cell: (region) => fmt.percent(failureShare(region.traffic)) },
    !scene.past && { title: "First byte", align: "right", wide: true, cell: (region) => fmt.duration(region.traffic?.first_byte_p50_ms) },
    { title: "Load", cell: load },
    !scene.past && { title: "Edges", wide: true, cell: (region) => edges(region, scene.epoch) },
    { title: "Central", wide: true, cell: (region) => html`<span class="row">${region.members.map(member)}</span>` },
  ];
  /** @param {{name: string}} region */
  const name = (region) => region.name;
  return html`<${Section} title="Regions">
    <${Table} label="Regions" columns=${columns} rows=${scene.regions} rowKey=${name} rowHref=${(/** @type {{name: string}} */ region) => siteHref(region.name)} />
  <//>`;
}

/** @param {Props} props */
export function FlowTable({ scene: { flows, totals } }) {
  const top = Math.max(...flows.map((flow) => flow.rate));
  /** @type {Column<Api.LiveFlow>[]} */
  const columns = [
    { title: "Received in", cell: (flow) => flow.from },
    { title: "Served by", cell: ({ from, to }) => html`${siteName(to)} <span class="muted small">${to === from ? "same region" : to === siteName(to) ? "" : "provider"}</span>` },
    { title: "Relative rate", wide: true, width: "30%", cell: (flow) => html`<${Meter} value=${flow.rate / top} label="Relative to the busiest flow" />` },
    { title: "Requests/s", align: "right", cell: (flow) => fmt.rate(flow.rate) },
    { title: "Failures", align: "right", wide: true, cell: (flow) => fmt.percent(failureShare(flow)) },
  ];
  // In the order of names, so that rows keep their places while rates change.
  const rows = flows.slice(0, MAX_FLOWS).sort((a, b) => a.from.localeCompare(b.from) || Number(a.to.includes(":")) - Number(b.to.includes(":")) || a.to.localeCompare(b.to));
  const empty = totals
    ? html`<${Empty} title="No requests at the moment" action=${html`<${Button} href=${href("playground")} needs="change_config">Send one from the playground<//>`} />`
    : "No edge reports";
  return html`<${Section} title="Flows" hint=${flows.length > MAX_FLOWS ? `The busiest ${MAX_FLOWS} of ${flows.length}` : ""}>
    <${Table} label="Flows" columns=${columns} rows=${rows} empty=${empty} />
  <//>`;
}

/** @param {Props} props */
export function ProviderTable({ scene }) {
  /** @type {Column<import("./scene.js").Provider>[]} */
  const columns = [
    { title: "Provider", cell: (provider) => provider.name },
    { title: "Requests/s", align: "right", cell: (provider) => fmt.rate(provider.rate) },
    { title: "Failures", align: "right", cell: (provider) => fmt.percent(provider.failures) },
    { title: "First byte", align: "right", cell: (provider) => fmt.duration(provider.firstByte) },
  ];
  /** @param {import("./scene.js").Provider} provider */
  const link = (provider) => siteHref(provider.site);
  return scene.providers.length > 0 && html`<${Section} title="Providers"><${Table} label="Providers" columns=${columns} rows=${scene.providers} rowHref=${link} /><//>`;
}

/** @param {Api.LiveLink} link */
function linkState({ age_ms, cut }) {
  if (age_ms == null) return html`<${Status} tone="idle">Unknown<//>`;
  return html`<${Status} tone=${cut ? "bad" : "ok"}>${cut ? "Cut" : "Up"}<//>`;
}

/** @param {Props} props */
export function LinkTable({ scene }) {
  /** @type {Column<Api.LiveLink>[]} */
  const columns = [
    { title: "Between", cell: (link) => `${link.from} and ${link.to}` },
    { title: "State", cell: linkState },
    { title: "Round trip", align: "right", cell: (link) => fmt.duration(link.cut || link.age_ms == null ? null : link.rtt_ms) },
  ];
  return scene.links.length > 0 && html`<${Section} title="Links"><${Table} label="Links" columns=${columns} rows=${scene.links} /><//>`;
}
