// The Tenants page: all tenants with their spend, or one tenant.
import { html } from "../vendor.js";
import { fmt, href, isOperator, ownTenants, route, setQuery, useApi, useDebounced, usePaged } from "../lib.js";
import { Badge, Button, Empty, Filters, LoadError, Meter, Page, SearchBox, Table } from "../ui.js";
import { SpendGaps, changeText, moneyIn, rowsByValue } from "./spend/report.js";
import { NewTenant } from "./tenants/create.js";
import { limitsText, shownName } from "./tenants/objects.js";
import { Tenant } from "./tenants/tenant.js";

function TenantList() {
  const { q } = route.value.query;
  /** @type {Paged<Api.ConfigTenant>} */
  const tenants = usePaged("/v1/catalog/tenants", { prefix: useDebounced(q) });
  /** @type {Resource<Api.SpendReport>} */
  const spend = useApi("/v1/spend", { by: "tenant", since: "30d", limit: 1000, partial: true });
  const report = spend.data;
  const rows = rowsByValue(report?.rows);
  // A tenant without a row spent nothing only if the report has all rows.
  const none = report && !report.next ? { cost: 0, calls: 0 } : undefined;
  /** @param {Api.ConfigTenant} tenant */
  const total = ({ name }) => rows.get(String(name))?.total ?? none;
  /** @param {Api.ConfigTenant} tenant */
  const share = (tenant) => {
    const part = report?.total.cost ? Number(total(tenant)?.cost) / Number(report.total.cost) : NaN;
    return html`<span class="spend-share"><${Meter} value=${part} label="Share of spend" />${fmt.percent(part)}</span>`;
  };
  /** @param {Api.ConfigTenant} tenant */
  const change = ({ name }) => {
    const row = rows.get(String(name));
    return row ? changeText(row.total.cost, row.previous?.cost) : fmt.UNKNOWN;
  };
  const money = moneyIn(report?.currency);
  /** @type {(Column<Api.ConfigTenant> | false)[]} */
  const columns = [
    { title: "Tenant", cell: shownName },
    !!tenants.rows?.some(({ residency }) => residency) && { title: "Residency", cell: (tenant) => tenant.residency?.map((region) => html`<${Badge}>${region}<//> `) ?? html`<span class="muted">Any region</span>` },
    { title: "Rate limits", wide: true, cell: (tenant) => limitsText(tenant.limits) || html`<span class="muted">None</span>` },
    { title: "Requests", align: "right", wide: true, cell: (tenant) => fmt.count(total(tenant)?.calls) },
    { title: "Spend in 30 days", align: "right", cell: (tenant) => money(total(tenant)?.cost) },
    { title: "Share", wide: true, width: "20%", cell: share },
    { title: "Change", align: "right", wide: true, cell: change },
  ];
  const empty = q
    ? html`<${Empty} icon="search" title="No tenant matches">The search finds names by their beginning.<//>`
    : html`<${Empty} icon="tenants" title="No tenants yet">Choose “New tenant” to give a team or a customer its own key and budget.<//>`;
  const rowHref = (/** @type {Api.ConfigTenant} */ tenant) => href(["tenants", tenant.name]);
  return html`<${Filters}><${SearchBox} label="Find a tenant" value=${q} onValue=${(/** @type {string} */ q) => setQuery({ q })} /><//>
    <${LoadError} source=${spend} />${report && html`<${SpendGaps} report=${report} />`}
    <${Table} label="Tenants" source=${tenants} rowKey=${(/** @type {Api.ConfigTenant} */ tenant) => tenant.name} ...${{ columns, rowHref, empty }} />`;
}

function AllTenants() {
  const { add } = route.value.query;
  const actions = isOperator() && html`<${Button} kind="primary" icon="plus" needs="change_config" onClick=${() => setQuery({ add: "tenant" })}>New tenant<//>`;
  return html`<${Page} title="Tenants" subtitle="Teams or customers, each with its own keys, budgets and rules" actions=${actions}>
    <${TenantList} />
    ${add && html`<${NewTenant} onClose=${() => setQuery({ add: undefined })} />`}
  <//>`;
}

export default function Tenants() {
  const [name = !isOperator() && ownTenants().length === 1 ? ownTenants()[0] : undefined] = route.value.parts;
  return name ? html`<${Tenant} key=${name} name=${name} />` : html`<${AllTenants} />`;
}
