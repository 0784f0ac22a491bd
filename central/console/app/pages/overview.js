// The home page of a tenant's members, and of a key's holder. The server narrows every response to what they may see.
import { html, useState } from "../vendor.js";
import { fmt, href, isKeyHolder, ownTenants, route, setQuery, useApi, usePaged } from "../lib.js";
import { Age, Button, Empty, LoadError, Loaded, Page, Section, SelectChip } from "../ui.js";
import { BudgetList } from "./budgets/bar.js";
import { KeyHolder } from "./overview/key-holder.js";
import { Prices } from "./overview/prices.js";
import { TopProblems } from "./problems/list.js";
import { RequestTable } from "./requests/rows.js";
import { SpendChart, SpendGaps, SpendStats } from "./spend/report.js";
import { NewKey } from "./tenants/create.js";
import { Setup, useChatModels } from "./tenants/setup.js";

/** @param {{tenant: string}} props */
function Budgets({ tenant }) {
  /** @type {Resource<Api.BudgetsResponse>[]} */
  const [own, all] = [useApi("/v1/budgets", { tenant, scope: "tenant", limit: 4 }, { every: 10_000 }), useApi("/v1/budgets", { tenant, limit: 4 }, { every: 10_000 })];
  /** The tenant's own budgets come first. @param {Api.BudgetsResponse} page */
  const list = ({ budgets }) => {
    const accounts = [...budgets, ...(all.data?.budgets.filter(({ scope }) => !scope.startsWith("tenant ")) ?? [])].slice(0, 4);
    return accounts.length ? html`<${BudgetList} accounts=${accounts} linked />` : all.data && html`<p class="muted">No budget limits this tenant.</p>`;
  };
  return html`<${Section} title="Budgets" actions=${html`<a href=${href("budgets", { tenant })}>All budgets</a>`}>
    <${Loaded} source=${own}>${list}<//>${!own.error && html`<${LoadError} source=${all} />`}
  <//>`;
}

/** @param {{tenant: string}} props */
function TenantHome({ tenant }) {
  const [adding, setAdding] = useState(false);
  /** @type {Resource<Api.SpendReport>} */
  const spend = useApi("/v1/spend", { tenant, since: "30d", by: "model", time_zone: fmt.ownZone, limit: 10, partial: true }, { every: 15_000 });
  /** @type {Resource<Api.ProblemsResponse>} */
  const open = useApi("/v1/problems", {}, { every: 5000 });
  const q = `tenant:${tenant}`;
  /** @type {Paged<Api.RequestRow, Api.RequestsResponse>} */
  const recent = usePaged("/v1/requests", { q, from: "24h" }, { items: "requests", limit: 6 });
  const models = useChatModels(tenant);
  const actions = html`<${Age} at=${spend.at} staleAfter=${60_000} />
    ${ownTenants().length > 1 &&
    html`<${SelectChip} label="Tenant" all=${null} value=${tenant} options=${ownTenants()} onValue=${(/** @type {string} */ tenant) => setQuery({ tenant })} />`}
    <${Button} kind="primary" icon="plus" needs="change_config" onClick=${() => setAdding(true)}>New key<//>`;
  const isPartial = !!(recent.data?.unresponsive.length || recent.data?.withheld.length);
  return html`<${Page} title=${tenant} subtitle="Your spend, budgets and models" actions=${actions}>
    ${!spend.error && html`<${LoadError} source=${open} />`}<${TopProblems} items=${open.data?.problems} omitted=${open.data?.omitted} />
    <${Loaded} source=${spend}>${(/** @type {Api.SpendReport} */ report) => html`<${SpendGaps} report=${report} /><${SpendStats} report=${report} period="30 days" />`}<//>
    <div class="grid-2">
      <${Section} title="Spend per day" actions=${html`<a href=${href("spend", { tenant, range: "30d" })}>All spend</a>`}>
        ${spend.data && html`<${SpendChart} report=${spend.data} height=${190} />`}
      <//>
      <${Budgets} tenant=${tenant} />
      <${Section} title="Models" hint="US dollars per million tokens"><${Prices} /><//>
      <${Section} title="Latest requests" hint=${isPartial && "Partial"} actions=${html`<a href=${href("requests", { q })}>All requests</a>`}>
        <${RequestTable}
          compact
          source=${{ ...recent, next: undefined }}
          rowHref=${(/** @type {Api.RequestRow} */ row) => href(["requests", row.request], { q })}
          empty=${html`<${Empty} title="No recent requests">Create a key, and connect a client.<//>`}
        />
      <//>
    </div>
    <${Section} title="Connect a client"><${Setup} models=${models} /><//>
    ${adding && html`<${NewKey} tenant=${tenant} onClose=${() => setAdding(false)} />`}
  <//>`;
}

export default function Overview() {
  if (isKeyHolder()) return html`<${KeyHolder} />`;
  const tenant = ownTenants().find((name) => name === route.value.query.tenant) ?? ownTenants()[0];
  if (tenant) return html`<${TenantHome} key=${tenant} tenant=${tenant} />`;
  return html`<${Page} title="Overview"><${Empty} icon="lock" title="You have no role in a tenant">Ask an admin to add you as a member.<//><//>`;
}
