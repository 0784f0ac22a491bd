// Predicts where a site's requests go when it is taken out of service.

/**
 * @typedef {{model: string, rate: number | null, to: {site: string, share?: number}[], stranded: string[]}} Move
 * `stranded` lists the residencies whose requests would have no site.
 */

/** "provider:openai" as "provider openai". @param {string} site */
export const siteLabel = (site) => site.replace(":", " ");

/** The sites of a model that are in service. @param {Api.ModelRow} model @param {Api.RegionsResponse} regions */
function servingSites({ name, provider }, { models, sites, latches }) {
  const withReplicas = Object.entries(models[name]?.regions ?? {}).filter(([, supply]) => supply.ready !== 0);
  return [...withReplicas.map(([region]) => region), ...(provider ? [`provider:${provider}`] : [])].filter(
    (site) => ["up", "returning"].includes(sites[site]?.state ?? "up") && !latches.some((latch) => latch.site === site && latch.model === name && !latch.replica),
  );
}

/**
 * The shares of a site's requests that other sites get, from the plan's backup weights. Each region of origin counts the same.
 * @param {Api.FlowRow[]} rows @param {string} site
 */
function gains(rows, site) {
  /** @type {Map<string, number>} */
  const gained = new Map();
  for (const { weights, backups } of rows) {
    for (const [other, weight] of Object.entries(backups[site] ?? {})) gained.set(other, (gained.get(other) ?? 0) + Math.max(weight - (weights[other] ?? 0), 0));
  }
  const total = [...gained.values()].reduce((sum, gain) => sum + gain, 0);
  return [...gained].filter(([, gain]) => gain > 0).map(([other, gain]) => ({ site: other, share: gain / total }));
}

/**
 * @param {string} site
 * @param {{models: Api.ModelRow[], regions: Api.RegionsResponse, plan?: Api.TrafficPlanResponse, live?: Api.LiveSummary}} mesh
 * @returns {Move[]} One for each model that the site serves.
 */
export function predictMoves(site, { models, regions, plan, live }) {
  const served = models.filter(({ name, provider }) => regions.models[name]?.regions[site] || site === `provider:${provider}`);
  return served.map((model) => {
    const others = servingSites(model, regions).filter((other) => other !== site);
    const rows = plan?.rows.filter((row) => row.model === model.name && row.weights[site]) ?? [];
    const planned = gains(rows, site);
    const traffic = live?.models.find(({ name }) => name === model.name);
    const local = traffic?.regions.find(({ region }) => region === site);
    const confined = rows.filter(({ residency, backups }) => residency?.length && !Object.values(backups[site] ?? {}).some(Boolean));
    return {
      model: model.name,
      rate: (local ? local.rate : traffic?.regions.length ? null : traffic?.traffic?.rate) ?? null,
      to: planned.length && planned.every((gain) => others.includes(gain.site)) ? planned : others.map((other) => ({ site: other })),
      stranded: [...new Set(confined.map(({ residency }) => String(residency)))],
    };
  });
}
