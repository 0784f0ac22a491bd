// One tenant: its spend, keys, apps, budgets, members and bounds.
import { html, useState } from "../../vendor.js";
import { go, href, isOperator, ownTenants, path, route, useApi, usePaged } from "../../lib.js";
import { Button, Empty, Loaded, Page, Tabs } from "../../ui.js";
import { BudgetLegend, BudgetTable } from "../budgets/bar.js";
import { NewBudget } from "../budgets/forms.js";
import { SpendGaps, SpendStats } from "../spend/report.js";
import { Apps } from "./apps.js";
import { Keys } from "./keys.js";
import { Members } from "./members.js";
import { NewKey } from "./create.js";
import { People } from "./people.js";
import { Settings } from "./settings.js";

const TABS = [
  { value: "keys", label: "Keys" },
  { value: "people", label: "People" },
  { value: "apps", label: "Apps" },
  { value: "budgets", label: "Budgets" },
  { value: "members", label: "Members" },
  { value: "settings", label: "Settings" },
];

/** @param {{tenant: string}} props */
function Budgets({ tenant }) {
  const budgets = usePaged("/v1/budgets", { tenant }, { items: "budgets", every: 5000 });
  const empty = html`<${Empty} icon="budgets" title="No budgets yet">Nothing limits what this tenant spends.<//>`;
  return html`<div class="spread"><${BudgetLegend} /><${NewBudget} plain tenant=${tenant} /></div>
    <${BudgetTable} source=${budgets} query=${{ tenant }} empty=${empty} />`;
}

/** @param {{tenant: Api.ConfigTenant}} props */
function Content({ tenant }) {
  const name = String(tenant.name);
  const { value: tab } = TABS.find(({ value }) => value === route.value.query.tab) ?? TABS[0];
  /** @type {Resource<Api.SpendReport>} */
  const spend = useApi("/v1/spend", { tenant: name, since: "30d", limit: 1, partial: true }, { every: 15_000 });
  const View = { apps: Apps, budgets: Budgets, members: Members, people: People }[tab] ?? Keys;
  return html`<${Loaded} source=${spend}>${(/** @type {Api.SpendReport} */ report) => html`<${SpendGaps} report=${report} /><${SpendStats} report=${report} period="30 days" />`}<//>
    <${Tabs} label="Views" value=${tab} options=${TABS} onValue=${(/** @type {string} */ tab) => go(["tenants", name], { tab })} />
    ${tab === "settings" ? html`<${Settings} tenant=${tenant} />` : html`<${View} tenant=${name} />`}`;
}

/** @param {{name: string}} props */
export function Tenant({ name }) {
  /** @type {Resource<Api.ConfigTenant>} */
  const tenant = useApi(path`/v1/catalog/tenants/${name}`);
  const [adding, setAdding] = useState(false);
  const back = (isOperator() || ownTenants().length > 1) && { href: href("tenants"), label: "Tenants" };
  const residency = tenant.data?.residency?.join(", ");
  const actions = html`<${Button} href=${href("requests", { q: `tenant:${name}` })}>Requests<//>
    <${Button} href=${href("spend", { tenant: name })}>Spend<//>
    <${Button} kind="primary" icon="plus" needs="change_config" onClick=${() => setAdding(true)}>New key<//>`;
  return html`<${Page} title=${tenant.data?.display_name ?? name} back=${back} subtitle=${residency && `Its requests stay in ${residency}`} actions=${tenant.data && actions}>
    <${Loaded} source=${tenant}>${(/** @type {Api.ConfigTenant} */ data) => html`<${Content} tenant=${data} />`}<//>
    ${adding && html`<${NewKey} tenant=${name} onClose=${() => setAdding(false)} />`}
  <//>`;
}
