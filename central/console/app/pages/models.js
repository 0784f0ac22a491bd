// The Models page: health by region, providers and prices, and the way to add either.
import { html } from "../vendor.js";
import { fmt, href, isOperator, loadStyles, route, setQuery, useDebounced, usePaged } from "../lib.js";
import { Button, Empty, Filters, Page, SearchBox, Table, Tabs } from "../ui.js";
import { ModelDrawer } from "./models/drawer.js";
import { HealthGrid } from "./models/grid.js";
import { ModelName, currentPrice, dollars } from "./models/parts.js";
import { Providers } from "./models/providers.js";
import { Wizard } from "./models/wizard.js";

await loadStyles("pages/models.css");

const TABS = [
  { value: "health", label: "Health" },
  { value: "providers", label: "Providers" },
  { value: "prices", label: "Prices" },
];

export default function Models() {
  const { parts, query } = route.value;
  const operator = isOperator();
  if (operator && query.add) return html`<${Wizard} key=${query.add} existing=${query.add === "model" ? (query.provider ?? "") : undefined} />`;
  const tab = operator ? (query.tab ?? "health") : "prices";
  const actions = html`<${Button} needs="change_config" href=${href("models", { add: "model" })}>Add model<//>
    <${Button} kind="primary" icon="plus" needs="change_config" href=${href("models", { add: "provider" })}>Add provider<//>`;
  const subtitle = operator ? "Health by region, providers and prices" : "The models that you may request, and their prices";
  return html`<${Page} title="Models" subtitle=${subtitle} actions=${operator && actions}>
    ${operator && html`<${Tabs} label="View" value=${tab} options=${TABS} onValue=${(/** @type {string} */ next) => (location.hash = href("models", { tab: next }))} />`}
    ${tab === "providers" ? html`<${Providers} />` : html`<${ModelList} view=${tab === "prices" ? PriceTable : HealthGrid} />`}
    ${parts[0] && html`<${ModelDrawer} key=${parts[0]} name=${parts[0]} />`}
  <//>`;
}

/** Gives `view` the properties of a table of models. @param {{view: (props: any) => Children}} props */
function ModelList({ view }) {
  const { parts, query } = route.value;
  const source = usePaged("/v1/catalog/models", { prefix: useDebounced(query.prefix) });
  const add = isOperator() && html`<${Button} kind="primary" needs="change_config" href=${href("models", { add: "provider" })}>Add a provider<//>`;
  const table = {
    source,
    selected: parts[0],
    rowKey: (/** @type {Api.ConfigModel} */ model) => String(model.name),
    rowHref: (/** @type {Api.ConfigModel} */ model) => href(["models", model.name], query),
    empty: query.prefix ? "No model's name begins with this text" : html`<${Empty} icon="models" title="No models yet" action=${add} />`,
  };
  return html`<${Filters}><${SearchBox} label="Find a model" value=${query.prefix} onValue=${(/** @type {string} */ prefix) => setQuery({ prefix })} /><//>
    <${view} ...${table} />`;
}

/** @param {object} table */
function PriceTable(table) {
  /** @param {string} title @param {"input" | "cached_input" | "output"} kind @returns {Column<Api.ConfigModel>} */
  const rate = (title, kind) => ({ title, align: "right", wide: kind === "cached_input", cell: (model) => dollars(currentPrice(model)?.[kind]) });
  /** @type {Column<Api.ConfigModel>[]} */
  const columns = [
    { title: "Model", cell: (model) => html`<${ModelName} model=${model} />` },
    { title: "Operations", wide: true, cell: (model) => (model.operations ?? ["chat"]).join(", ") },
    { title: "Context", align: "right", wide: true, cell: (model) => fmt.count(model.context == null ? null : Number(model.context)) },
    rate("Input", "input"),
    rate("Cached input", "cached_input"),
    rate("Output", "output"),
  ];
  return html`<${Table} label="Prices" columns=${columns} ...${table} />
    <p class="muted small">US dollars per million tokens. A dash means that no such price is set. Open a model for its other rates.</p>`;
}
