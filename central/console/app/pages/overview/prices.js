// The models that a tenant's members may request, with their prices.
import { html } from "../../vendor.js";
import { fmt, href, useApi, usePaged } from "../../lib.js";
import { Badge, Table } from "../../ui.js";
import { isMcpServer } from "../models/parts.js";

/** @typedef {{from?: string, hours?: unknown, input?: string | number, cached_input?: string | number, output?: string | number, tiers?: unknown[]}} Price */

const dollars = new Intl.NumberFormat("en-US", { style: "currency", currency: "USD", maximumFractionDigits: 6 }).format;

/** The version of a model's price that is in force. @param {Api.ConfigModel} model */
function priceOf(model) {
  const versions = /** @type {Price[]} */ ([model.price ?? []].flat());
  return versions.findLast(({ from, hours }) => !hours && (!from || Date.parse(from) <= Date.now()));
}

/** @param {(price: Price) => string | number | undefined} rate @returns {(model: Api.ConfigModel) => string} */
const rateCell = (rate) => (model) => {
  const price = priceOf(model);
  const value = price && rate(price);
  return value == null ? fmt.UNKNOWN : `${price?.tiers?.length ? "from " : ""}${dollars(Number(value))}`;
};

/** @param {Api.ConfigModel} model */
function warning({ status, deprecated_at, sunset_at }) {
  if (status === "disabled") return "Disabled";
  return sunset_at ? `Ends ${fmt.date(Date.parse(String(sunset_at)))}` : deprecated_at && "Deprecated";
}

/** @param {Api.ConfigModel} model */
const nameOf = (model) => (isMcpServer(model) ? html`<a href=${href(["models", model.name])}>${model.name}</a> <${Badge}>MCP server<//>` : model.name);

/** @type {Column<Api.ConfigModel>[]} */
const COLUMNS = [
  { title: "Model", cell: (model) => html`${nameOf(model)} ${warning(model) && html`<${Badge} tone="warn">${warning(model)}<//>`}` },
  { title: "Context", align: "right", wide: true, cell: ({ context }) => fmt.count(context == null ? null : Number(context)) },
  { title: "Input", align: "right", cell: rateCell((price) => price.input) },
  { title: "Cached", align: "right", wide: true, cell: rateCell((price) => price.cached_input ?? price.input) },
  { title: "Output", align: "right", cell: rateCell((price) => price.output) },
];

export function Prices() {
  const models = usePaged("/v1/catalog/models", {}, { limit: 10 });
  /** @type {Resource<Api.ConfigRoutePage>} */
  const routes = useApi("/v1/catalog/routes", { limit: 30 });
  const names = routes.data?.items.map(({ name }) => name).join(", ");
  return html`<${Table} label="Models" source=${models} columns=${COLUMNS} empty="No model is offered yet" />
    ${names && html`<p class="muted small">A route has the price of the model that serves the request. Routes: ${names}${routes.data?.next && ", and more"}.</p>`}`;
}
