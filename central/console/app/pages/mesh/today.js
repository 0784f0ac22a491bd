// The overview of a gateway in one region: today's requests, errors and spend.
import { html } from "../../vendor.js";
import { fmt, href, now, useApi, usePaged } from "../../lib.js";
import { Age, LoadError, Loaded, Meter, Page, Section, Stat, Stats, Table, TimeChart } from "../../ui.js";
import { BudgetList } from "../budgets/bar.js";
import { TopProblems } from "../problems/list.js";
import { OUTCOME_SERIES, RequestTable } from "../requests/rows.js";
import { SpendGaps, moneyIn, rowName } from "../spend/report.js";
import { Setup, useChatModels } from "../tenants/setup.js";
import { SetupSteps, useSetupSteps } from "./setup.js";

const POLL = { every: 10_000 };
const TODAY = { period: "today", time_zone: fmt.ownZone, limit: 5, partial: true };
const HOUR = 3_600_000;

/** @param {{live: import("../../lib/live.js").Live & {summary: Api.LiveSummary}}} props */
export function Today({ live: { summary, at, connected } }) {
  const steps = useSetupSteps();
  return html`<${Page} title="Overview" subtitle="Today, ${fmt.day(now.value)}" actions=${!connected && html`<${Age} at=${at} staleAfter=${3000} />`}>
    <${TopProblems} items=${summary.attention} omitted=${summary.attention_omitted} />
    ${!!steps?.length && html`<${SetupSteps} steps=${steps} />`}
    ${steps?.[0]?.done && steps[1].tenant && html`<${FirstClient} tenant=${steps[1].tenant} />`}
    ${steps && (steps[0]?.done ?? true) && html`<${Traffic} />`}
  <//>`;
}

/** @param {{tenant: string}} props */
const FirstClient = ({ tenant }) => html`<${Section} title="Connect a client"><${Setup} models=${useChatModels(tenant)} /><//>`;

function Traffic() {
  const midnight = new Date(now.value).setHours(0, 0, 0, 0);
  /** @type {Resource<Api.SpendReport>[]} */
  const [models, tenants] = [useApi("/v1/spend", { ...TODAY, by: "model" }, POLL), useApi("/v1/spend", { ...TODAY, by: "tenant" }, POLL)];
  // Refused requests cost nothing, so only the search counts them.
  /** @type {Paged<Api.RequestRow, Api.RequestsResponse>} */
  const recent = usePaged("/v1/requests", { from: midnight }, { items: "requests", limit: 6, ...POLL });
  const budgets = useApi("/v1/budgets", { limit: 3 }, POLL);
  const day = { from: midnight, to: new Date(midnight).setHours(24) };
  /** @param {Api.BudgetsResponse} page */
  const accounts = (page) => (page.budgets.length ? html`<${BudgetList} accounts=${page.budgets} linked />` : html`<p class="table-empty">No budget limits spending</p>`);
  return html`<${LoadError} source=${models} />${models.data && html`<${SpendGaps} report=${models.data} />`}
    <${Figures} report=${models.data} found=${recent.data} day=${day} />
    <div class="grid-2">
      <${Section} title="Latest requests" actions=${html`<a href=${href("requests", day)}>All requests</a>`}>
        <${RequestTable} compact source=${{ ...recent, next: undefined }} rowHref=${(/** @type {Api.RequestRow} */ row) => href(["requests", row.request], day)} empty="No requests yet today" />
      <//>
      <${Section} title="Budgets" actions=${html`<a href=${href("budgets")}>All budgets</a>`}><${Loaded} source=${budgets} children=${accounts} /><//>
      <${Top} title="Model" report=${models.data} /><${Top} title="Tenant" report=${tenants.data} />
    </div>`;
}

/** @param {{report?: Api.SpendReport, found?: Api.RequestsResponse, day: {from: number, to: number}}} props */
function Figures({ report, found, day }) {
  const times = Array.from({ length: Math.round((day.to - day.from) / HOUR) }, (_hour, index) => day.from + index * HOUR);
  const series = OUTCOME_SERIES.map(([field, label, color]) => {
    const values = times.map(() => 0);
    for (const bucket of found?.histogram ?? []) values[Math.min(Math.max(Math.floor((bucket.from - day.from) / HOUR), 0), times.length - 1)] += bucket[field];
    return { label, color, values };
  });
  const isPartial = !!found && (found.sampled || found.counted_from != null || found.unresponsive.length > 0);
  const [complete, refused, failed] = series.map(({ values }) => (found ? values.reduce((sum, value) => sum + value, 0) : NaN));
  // The search stops counting at a limit, but the totals of spend have every served request.
  const all = Math.max(complete + refused + failed, report?.total.calls ?? 0);
  const { total, previous, currency } = report ?? {};
  const money = moneyIn(currency);
  /** @param {number} count @param {string} q */
  const share = (count, q) => (count ? html`<a href=${href("requests", { ...day, q })}>${fmt.percent(count / all)} of requests</a>` : found && "None today");
  return html`<${Stats}>
      <${Stat} label="Requests" value=${fmt.count(all)} hint=${isPartial ? "Partly estimated" : "Since midnight"} />
      <${Stat} label="Failed" value=${fmt.count(failed)} tone=${failed / all >= 0.05 ? "bad" : undefined} hint=${share(failed, "-outcome:complete,refused")} />
      <${Stat} label="Refused" value=${fmt.count(refused)} hint=${share(refused, "outcome:refused")} />
      <${Stat} label="Tokens" value=${fmt.compact(total && total.input + total.output)} hint=${total && `${fmt.compact(total.input)} in, ${fmt.compact(total.output)} out`} />
      <${Stat} label="Spend" value=${money(total?.cost)} hint=${previous && `${money(previous.cost)} yesterday`} />
    <//>
    ${all > 0 &&
    html`<${Section} title="Requests per hour" hint=${found?.counted_from != null && `Partial before ${fmt.minute(found.counted_from)}`}>
      <${TimeChart} label="Requests per hour" kind="bars" height=${170} times=${times} series=${series} format=${fmt.count} />
    <//>`}`;
}

/** @param {{title: string, report?: Api.SpendReport}} props */
function Top({ title, report }) {
  const rows = report?.rows.filter(({ total }) => total.calls > 0);
  if (!report || !rows?.length) return null;
  /** @type {Column<Api.SpendRow>[]} */
  const columns = [
    { title, cell: ({ value }) => rowName(value) },
    { title: "Share", wide: true, width: "25%", cell: ({ total }) => html`<${Meter} value=${Number(total.cost) / Number(report.total.cost)} label="Share of spend" />` },
    { title: "Requests", align: "right", cell: ({ total }) => fmt.count(total.calls) },
    { title: "Spend", align: "right", cell: ({ total }) => moneyIn(report.currency)(total.cost) },
  ];
  const label = `Spend by ${title.toLowerCase()}`;
  return html`<${Section} title=${label}>
    <${Table} label=${label} columns=${columns} rows=${rows} rowHref=${(/** @type {Api.SpendRow} */ { value }) => href("spend", { period: "today", [report.by]: value })} />
  <//>`;
}
