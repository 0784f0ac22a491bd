// One moment of the mesh, in the same form for the live summary and for a point of the replay.
import { href } from "../../lib.js";

/**
 * A figure that the moment lacks is null or undefined. `leader` names the region's central node that leads.
 * @typedef {Api.LiveRegion & {rate?: number | null, leader?: string}} Region
 * @typedef {{name: string, site: string, allowed: boolean, rate?: number | null, failures?: number | null, firstByte?: number | null}} Provider
 * @typedef {{past: boolean, epoch?: number, totals?: Api.LiveTraffic | null, regions: Region[], providers: Provider[], flows: Api.LiveFlow[],
 *   links: Api.LiveLink[]}} Scene
 */

/** @type {Record<Api.LiveRegionState, {word: string, tone: Tone}>} */
const STATES = {
  up: { word: "Up", tone: "ok" },
  degraded: { word: "Degraded", tone: "warn" },
  unreachable: { word: "Unreachable", tone: "bad" },
  down: { word: "Down", tone: "bad" },
  draining: { word: "Draining", tone: "warn" },
  out: { word: "Drained", tone: "idle" },
  returning: { word: "Returning", tone: "ok" },
  no_edges: { word: "No edges", tone: "idle" },
  unknown: { word: "Unknown", tone: "idle" },
};

/** @param {Region} region */
export const stateOf = (region) => STATES[region.state] ?? STATES.unknown;
/** @param {number | null | undefined} load @returns {Tone} */
export const loadTone = (load) => ((load ?? 0) >= 1 ? "bad" : (load ?? 0) >= 0.85 ? "warn" : "ok");
/** Null without requests. @param {{rate: number, failure_rate: number} | null | undefined} traffic */
export const failureShare = (traffic) => (traffic?.rate ? traffic.failure_rate / traffic.rate : null);
/** @param {string} site A region, or "provider:NAME". */
export const siteName = (site) => site.replace(/^provider:/, "");
/** @param {string} site */
export const siteHref = (site) => (site === siteName(site) ? href(["regions", site]) : href("models", { tab: "providers", provider: siteName(site) }));

/** @param {Api.LiveSummary} summary @returns {Scene} */
export function liveScene({ epoch, totals, regions, providers, flows, links }) {
  return {
    past: false,
    epoch,
    totals,
    flows,
    links,
    regions: regions.map((region) => ({ ...region, rate: region.traffic?.rate, leader: region.members.find((member) => member.leader)?.name })),
    providers: providers.map(({ name, allowed, traffic }) => {
      return { name, allowed, site: `provider:${name}`, rate: traffic?.rate, failures: failureShare(traffic), firstByte: traffic?.first_byte_p50_ms };
    }),
  };
}

/** A point has no coordinates or members, so it takes today's. @param {Api.LiveSummary} summary @param {Api.LivePoint} point @returns {Scene} */
export function pastScene(summary, { totals, flows, regions, cut_links, leader }) {
  const sites = new Set([...summary.providers.map(({ name }) => `provider:${name}`), ...flows.map((flow) => flow.to).filter((to) => to !== siteName(to))]);
  return {
    past: true,
    totals,
    flows,
    links: summary.links.map(({ from, to }) => ({ from, to, age_ms: 0, cut: cut_links.some((pair) => pair.includes(from) && pair.includes(to)) })),
    regions: regions.map((region) => {
      const today = summary.regions.find(({ name }) => name === region.name);
      const members = (today?.members ?? []).map((member) => ({ ...member, leader: member.name === leader, reachable: null }));
      return { ...region, coordinates: today?.coordinates, allowed: true, edges: [], members, leader: members.find((member) => member.leader)?.name };
    }),
    providers: [...sites].map((site) => {
      /** @param {"rate" | "failure_rate"} figure */
      const sum = (figure) => flows.reduce((total, flow) => total + (flow.to === site ? flow[figure] : 0), 0);
      return { name: siteName(site), site, allowed: true, rate: totals && sum("rate"), failures: failureShare({ rate: sum("rate"), failure_rate: sum("failure_rate") }) };
    }),
  };
}
