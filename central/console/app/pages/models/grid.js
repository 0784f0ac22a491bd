// The health and load of each model in each region.
import { html } from "../../vendor.js";
import { fmt, useLive } from "../../lib.js";
import { Age, Icon, Meter, Status, Table } from "../../ui.js";
import { Health, ModelName } from "./parts.js";

/** @param {{source: Paged<Api.ConfigModel>}} table */
export function HealthGrid(table) {
  const live = useLive();
  /** @type {Api.LiveSummary | undefined} */
  const summary = live.summary;
  const missing = summary?.missing_edges ?? [];
  const models = new Map(summary?.models.map((model) => [model.name, model]));
  /** @param {Api.ConfigModel} model */
  const traffic = (model) => models.get(String(model.name))?.traffic;
  /** The summary leaves out a provider's model that has no traffic. @param {Api.ConfigModel} model */
  const rate = (model) => traffic(model)?.rate ?? (summary?.totals && !missing.length ? 0 : null);
  /** @param {Api.LiveRegion} region @returns {Column<Api.ConfigModel>} */
  const regionColumn = ({ name }) => ({
    title: name,
    cell: (model) => html`<${Cell} model=${model} supply=${models.get(String(model.name))?.regions.find(({ region }) => region === name)} />`,
  });
  /** @type {Column<Api.ConfigModel>[]} */
  const columns = [
    { title: "Model", cell: (model) => html`<${ModelName} model=${model} />` },
    ...(summary?.regions ?? []).map(regionColumn),
    { title: "Provider", cell: ({ provider }) => html`<${ProviderCell} provider=${provider} attention=${summary?.attention} />` },
    { title: "Requests/s", align: "right", wide: true, cell: (model) => fmt.rate(rate(model)) },
    { title: "Failed", align: "right", wide: true, cell: (model) => fmt.percent((traffic(model)?.failure_rate ?? NaN) / (rate(model) ?? NaN)) },
    { title: "First byte p50", align: "right", wide: true, cell: (model) => fmt.duration(traffic(model)?.first_byte_p50_ms) },
  ];
  return html`<div class="models-grid"><${Table} label="Health of models by region" columns=${columns} ...${table} source=${{ ...table.source, at: undefined }} /></div>
    <div class="spread muted small">
      <span class="wide-only">A cell shows the replicas that are ready, and their load as a share of capacity or as requests in flight.</span>
      ${missing.length > 0 && html`<${Status} tone="warn">Partial: lacks ${fmt.plural(missing.length, "edge")}<//>`}
      ${live.at ? html`<${Age} at=${live.at} staleAfter=${5000} />` : (live.error?.message ?? "Waiting for live data")}
    </div>`;
}

/** @param {{provider?: string | number, attention?: Api.AttentionItem[]}} props */
function ProviderCell({ provider, attention = [] }) {
  if (!provider) return html`<div class="models-cell none"><span class="sr-only">No provider</span></div>`;
  const problem = attention.find(({ kind, subject }) => ["key_suspended", "provider_failing"].includes(kind) && subject === provider);
  return html`<div class="models-cell ${problem ? "degraded" : "provider"}">
    <span class="models-name"><${Icon} name="provider" /><span class="clip">${provider}</span></span>
    ${problem && html`<span class="small"><${Status} tone="warn">${problem.kind === "key_suspended" ? "A key is rejected" : "Failing"}<//></span>`}
  </div>`;
}

/** @param {{model: Api.ConfigModel, supply?: Api.LiveModelRegion}} props */
function Cell({ model, supply }) {
  if (!supply) return html`<div class="models-cell none"><span class="sr-only">No replica</span></div>`;
  const { health, ready, replicas, load, rate, region } = supply;
  return html`<div class="models-cell ${health}">
    <div class="spread"><${Health} health=${health} /><span class="num small" title="Replicas that are ready">${fmt.count(ready)}/${replicas}</span></div>
    <div class="spread small">
      ${load == null ? html`<span>${fmt.count(supply.in_flight)} in flight</span>` : html`<${Meter} value=${load} label="Load of ${model.name} in ${region}" tone=${load > 0.9 ? "warn" : undefined} />`}
      <span class="num">${fmt.rate(rate)}/s</span>
    </div>
  </div>`;
}
