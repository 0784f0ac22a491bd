// The map: regions as discs, requests between them as arcs, and providers at the side.
import { html, useMemo, useState } from "../../vendor.js";
import { fmt, useSize } from "../../lib.js";
import { Icon, Status } from "../../ui.js";
import { along, layOut, pairKey, shift } from "./geometry.js";
import { Land } from "./land.js";
import { failureShare, loadTone, siteHref, stateOf } from "./scene.js";

/**
 * `focus` is the site, or the pair of regions, under the pointer or the keyboard's focus.
 * @typedef {import("./geometry.js").Layout} Layout
 * @typedef {import("./geometry.js").Box} Box
 * @typedef {import("./scene.js").Region} Region
 * @typedef {{scene: import("./scene.js").Scene, layout: Layout, providers: Map<string, Box>, focus: string, setFocus: (focus: string) => void}} View
 */

/** Up to this many links show their round trip without the focus. */
const LABELLED_LINKS = 3;
/** A flow or a provider with this share of failures is marked. */
const FAILING = 0.2;

/** @param {import("./geometry.js").Curve} curve */
const arc = ({ from, control, to }) => `M${from.x},${from.y}Q${control.x},${control.y} ${to.x},${to.y}`;
/** @param {Box} box */
const place = ({ x, y, width, height }) => ({ left: `${x}px`, top: `${y}px`, width: `${width}px`, height: `${height}px` });
/** @param {string} focus @param {{from: string, to: string}} ends */
const touches = (focus, { from, to }) => focus === from || focus === to || focus === pairKey(from, to);
/** @param {View} view @param {string} name */
const focusOn = ({ setFocus }, name) => ({ onPointerEnter: () => setFocus(name), onPointerLeave: () => setFocus(""), onFocus: () => setFocus(name), onBlur: () => setFocus("") });

/** @param {{scene: import("./scene.js").Scene}} props */
export function MeshMap({ scene }) {
  const { ref, width, height } = useSize();
  const [focus, setFocus] = useState("");
  const places = scene.regions.map(({ name, coordinates }) => ({ name, coordinates }));
  const layout = useMemo(() => (width ? layOut(places, scene.providers.length, width, height) : null), [JSON.stringify(places), scene.providers.length, width, height]);
  // If not all providers fit, the busiest are shown.
  const busiest = scene.providers.toSorted((a, b) => (b.rate ?? 0) - (a.rate ?? 0)).slice(0, layout?.providers.length);
  const sites = busiest.map((provider) => provider.site).sort();
  const view = layout && { scene, layout, focus, setFocus, providers: new Map(layout.providers.map((box, index) => [sites[index], box])) };
  return html`<div class="map ${layout?.narrow ? "narrow" : ""}" ref=${ref} role="group" aria-label="Map of the mesh. The tables below have the same figures.">
    ${view &&
    html`<${Land} layout=${layout} />
      <svg class="map-traffic" aria-hidden="true"><${Links} ...${view} /><${Flows} ...${view} /><${Discs} ...${view} /></svg>
      <${LinkLabels} ...${view} />
      ${scene.regions.map((region) => html`<${RegionLabel} key=${region.name} region=${region} view=${view} />`)}
      <${Providers} ...${view} /><${Legend} located=${!!layout.projection} />`}
  </div>`;
}

/** @param {View} view */
function Links(view) {
  return view.scene.links.map((link) => {
    const key = pairKey(link.from, link.to);
    const curve = view.layout.curves.get(key);
    const classes = ["map-link", view.scene.links.length > LABELLED_LINKS && "quiet", link.cut && "cut", view.focus && (touches(view.focus, link) ? "focused" : "faded")].filter(Boolean).join(" ");
    return curve && html`<g key=${key} class=${classes} ...${focusOn(view, key)}><path d=${arc(curve)} /><path class="target" d=${arc(curve)} /></g>`;
  });
}

/** @typedef {{key: string, path: string, rate: number, failure_rate: number, faded: boolean, toProvider?: boolean}} Line */

/** A line for each flow between regions, from its source, unless their link is cut. Opposite flows run side by side. @param {View} view @returns {Line[]} */
function regionLines({ scene: { flows, links }, layout, focus }) {
  const cut = new Set(links.filter((link) => link.cut).map((link) => pairKey(link.from, link.to)));
  return flows.flatMap((flow) => {
    const curve = layout.curves.get(pairKey(flow.from, flow.to));
    if (!curve || cut.has(pairKey(flow.from, flow.to))) return [];
    const directed = curve.from === layout.regions.get(flow.from)?.centre ? curve : { ...curve, from: curve.to, to: curve.from };
    const path = arc(flows.some((other) => other.from === flow.to && other.to === flow.from) ? shift(directed, layout.narrow ? 3 : 7) : directed);
    return [{ ...flow, key: `${flow.from} ${flow.to}`, path, faded: !!focus && !touches(focus, flow) }];
  });
}

/** Lines from the regions to the junction, and from there to the providers. With a focus, they carry only its requests. @param {View} view @returns {Line[]} */
function providerLines({ scene, layout: { regions, junction, narrow }, providers, focus }) {
  const flows = scene.flows.filter((flow) => !regions.has(flow.to));
  /** @param {string} key @param {string} path @returns {Line} */
  const line = (key, path) => {
    const own = flows.filter((flow) => touches(key, flow));
    const focused = own.filter((flow) => touches(focus, flow));
    /** @param {"rate" | "failure_rate"} figure */
    const sum = (figure) => (focused.length ? focused : own).reduce((total, flow) => total + flow[figure], 0);
    return { key, path, rate: sum("rate"), failure_rate: sum("failure_rate"), faded: !!focus && !focused.length, toProvider: true };
  };
  const { x, y } = junction;
  /** @param {Box} box */
  const branch = (box) => {
    const end = narrow ? { x: box.x + box.width / 2, y: box.y } : { x: box.x, y: box.y + box.height / 2 };
    const controls = narrow ? [x, (y + end.y) / 2, end.x, (y + end.y) / 2] : [(x + end.x) / 2, y, (x + end.x) / 2, end.y];
    return `M${x},${y}C${controls} ${end.x},${end.y}`;
  };
  return [...[...regions].map(([name, { trunk }]) => line(name, arc(trunk))), ...[...providers].map(([site, box]) => line(site, branch(box)))];
}

/** @param {View} view */
function Flows(view) {
  const lines = [...providerLines(view), ...regionLines(view)].filter((line) => line.rate > 0);
  const top = Math.max(...lines.map((line) => line.rate));
  const { x, y } = view.layout.junction;
  const drawn = lines.map((line) => {
    const width = 1 + (view.layout.narrow ? 4 : 8) * (line.rate / top);
    const classes = ["map-flow", line.toProvider && "to-provider", (failureShare(line) ?? 0) >= FAILING && "failing", line.faded && "faded"];
    return html`<g key=${line.key} class=${classes.filter(Boolean).join(" ")} style=${{ "--width": `${width.toFixed(1)}px` }} data-flow=${line.key}>
      <path class="band" d=${line.path} /><path class="dots" d=${line.path} />
    </g>`;
  });
  return [drawn, lines.some((line) => line.toProvider) && html`<circle class="map-junction" cx=${x} cy=${y} r=${view.layout.narrow ? 4 : 6} />`];
}

/** A disc's area follows its rate, and its ring shows the load. @param {View} view */
function Discs(view) {
  const { scene, layout } = view;
  const top = Math.max(...scene.regions.map((region) => region.rate ?? 0)) || 1;
  const ring = layout.radius - 2;
  return scene.regions.map((region) => {
    const { x, y } = layout.regions.get(region.name)?.centre ?? { x: 0, y: 0 };
    const { tone } = stateOf(region);
    const radius = Math.max(3, (ring - (layout.narrow ? 4 : 7)) * Math.sqrt((region.rate ?? 0) / top));
    const load = Math.min(region.load ?? 0, 1) * 100;
    return html`<g key=${region.name} class="map-disc ${tone} ${region.allowed ? "" : "faded"}" transform="translate(${x} ${y})" ...${focusOn(view, region.name)}>
      <circle class="halo" r=${ring * 1.45} /><circle class="track" r=${ring} />
      ${load > 0 && html`<circle class="load ${loadTone(region.load)}" r=${ring} pathLength="100" style=${{ strokeDasharray: `${load} 100` }} />`}
      ${tone === "bad" ? html`<path class="cross" d="M-6-6L6 6M6-6L-6 6" />` : region.rate != null && html`<circle class="rate" r=${radius} />`}
    </g>`;
  });
}

/** @param {View} view */
function LinkLabels({ scene, layout, focus }) {
  const few = scene.links.length <= LABELLED_LINKS && !layout.narrow;
  return scene.links.map((link) => {
    const curve = layout.curves.get(pairKey(link.from, link.to));
    const shown = focus ? touches(focus, link) : few;
    if (!curve || !shown || (!link.cut && link.rtt_ms == null)) return null;
    const { x, y } = along(curve, 0.5);
    return html`<span class="map-rtt ${link.cut ? "cut" : ""}" style=${{ left: `${x}px`, top: `${y}px` }} aria-hidden="true">
      ${link.cut ? html`<${Icon} name="close" size=${10} />cut` : fmt.duration(link.rtt_ms)}
    </span>`;
  });
}

/** @param {{region: Region, view: View}} props */
function RegionLabel({ region, view }) {
  const box = view.layout.regions.get(region.name)?.label;
  const { tone, word } = stateOf(region);
  const unplaced = view.layout.projection && !region.coordinates;
  const figures = [region.rate != null && `${fmt.rate(region.rate)}/s`, !view.layout.narrow && region.load != null && `load ${fmt.percent(Math.round(region.load * 100) / 100)}`];
  const detail = !region.allowed ? "Outside residency" : [...figures, unplaced && "no position"].filter(Boolean).join(" · ") || "No figures";
  const role = region.leader ? "Central's leader" : "Central member";
  // Any state but "up" takes the place of the figures, so that the name keeps its room.
  const state = html`<${Status} tone=${tone}><span class=${view.layout.narrow && region.state === "up" ? "sr-only" : ""}>${word}</span><//>`;
  const below = region.state !== "up";
  return box && html`<a class="map-label ${tone} ${region.allowed ? "" : "excluded"}" href=${siteHref(region.name)} style=${place(box)} data-region=${region.name} ...${focusOn(view, region.name)}>
    <span class="map-name">
      <strong class="clip" title=${region.name}>${region.name}</strong>
      ${region.members.length > 0 && html`<i class="map-member ${region.leader ? "leader" : ""}" role="img" aria-label=${role} title=${role} />`}
      ${!below && state}
    </span>
    ${below ? state : html`<span class="muted clip">${detail}</span>`}
  </a>`;
}

/** @param {View} view */
function Providers(view) {
  const { scene, layout, providers } = view;
  const [first] = layout.providers;
  const hidden = scene.providers.length - providers.size;
  const labels = [...providers].map(([site, box]) => {
    const provider = scene.providers.find((one) => one.site === site);
    if (!provider) return null;
    const failing = (provider.failures ?? 0) >= FAILING;
    const detail = [`${fmt.rate(provider.rate)}/s`, !layout.narrow && provider.firstByte != null && fmt.duration(provider.firstByte)].filter(Boolean).join(" · ");
    return html`<a key=${site} class="map-label provider ${provider.allowed ? "" : "excluded"}" href=${siteHref(site)} style=${place(box)} ...${focusOn(view, site)}>
      <span class="map-name"><${Icon} name="provider" size=${14} /><strong class="clip" title=${provider.name}>${provider.name}</strong></span>
      ${failing ? html`<${Status} tone="bad">${fmt.percent(provider.failures)} fail<//>` : html`<span class="muted clip">${provider.allowed ? detail : "Outside residency"}</span>`}
    </a>`;
  });
  const heading = first && !layout.narrow && html`<span class="map-heading" style=${place({ ...first, y: first.y - 22, height: 18 })}>
    ${hidden ? `${providers.size} of ${scene.providers.length} providers` : "Providers"}
  </span>`;
  return [heading, labels];
}

/** @param {{located: boolean}} props */
function Legend({ located }) {
  return html`<ul class="map-legend" aria-label="Legend">
    <li><i class="key-disc" />Requests/s</li>
    <li><i class="key-ring" />Load</li>
    <li><i class="key-flow" />To a region</li>
    <li><i class="key-flow to-provider" />To a provider</li>
    <li><i class="map-member" />Central</li>
    <li><i class="map-member leader" />Leader</li>
    ${!located && html`<li>Give regions coordinates to see them on a world map.</li>`}
  </ul>`;
}
