// The read-only page of a key's holder. It works also when the key's budgets are spent.
import { html } from "../../vendor.js";
import { fmt, useApi } from "../../lib.js";
import { Age, Loaded, Notice, Page, Section, Stat, Stats, Table, TimeChart } from "../../ui.js";
import { BudgetList, Reset } from "../budgets/bar.js";
import { KeyFacts } from "../tenants/key.js";
import { Setup } from "../tenants/setup.js";

const DAYS = 30;
const DAY_MS = 86_400_000;

/** @param {Api.UsageGroup} group */
const valuesOf = (group) => /** @type {Record<string, string | null>} */ (group.values);

/** The usage of a key or a person, beside the section in `children`. @param {{own: Api.OwnKey | Api.OwnKeys, children: Children}} props */
export function OwnUsage({ own: { budgets, since, days, models, partial, allowed_models }, children }) {
  const { money } = fmt;
  /** @param {"cost" | "calls" | "input" | "output" | "cached_input"} field */
  const sum = (field) => days.reduce((total, day) => total + BigInt(day[field]), 0n);
  const costs = new Map(days.map((day) => [Date.parse(valuesOf(day).day ?? ""), Number(day.cost)]));
  const times = Array.from({ length: DAYS }, (_day, index) => Number(since) + index * DAY_MS);
  const exhausted = budgets.find(({ soft, spent, limit }) => !soft && spent >= limit);
  /** @type {Column<Api.UsageGroup>[]} */
  const columns = [
    { title: "Model", cell: (group) => valuesOf(group).model },
    { title: "Requests", align: "right", cell: (group) => fmt.count(group.calls) },
    { title: "Tokens", align: "right", wide: true, cell: (group) => fmt.compact(Number(group.input) + Number(group.output)) },
    { title: "Spend", align: "right", cell: (group) => money(group.cost) },
  ];
  return html`${exhausted &&
    html`<${Notice} tone="bad" title="The budget ${exhausted.budget} is exhausted">
      Your requests are refused${exhausted.until ? html` until it resets <${Reset} account=${exhausted} />` : ""}. An admin can raise the limit.
    <//>`}
    ${partial && html`<${Notice} tone="warn">Some charges have not reached this node yet, so these totals may be too low.<//>`}
    <${Stats}>
      <${Stat} label="Spend in ${DAYS} days" value=${money(sum("cost"))} hint="${money(costs.get(times[DAYS - 1]) ?? 0)} today, in UTC" />
      <${Stat} label="Requests" value=${fmt.count(sum("calls"))} />
      <${Stat} label="Tokens" value=${fmt.compact(sum("input") + sum("output"))} hint="${fmt.compact(sum("input"))} in, ${fmt.compact(sum("output"))} out" />
      <${Stat} label="Cached input" value=${fmt.percent(Number(sum("cached_input")) / Number(sum("input")))} />
    <//>
    <div class="grid-2">
      <${Section} title="Spend per day">
        <${TimeChart} label="Spend per day" kind="bars" zone="UTC" times=${times} series=${[{ label: "Spend", values: times.map((time) => costs.get(time) ?? 0) }]} format=${money} />
      <//>
      <${Section} title="Budgets">${budgets.length ? html`<${BudgetList} accounts=${budgets} />` : html`<p class="muted">No budget limits this key.</p>`}<//>
      <${Section} title="By model">
        <${Table} label="Spend by model" columns=${columns} rows=${models.toSorted((a, b) => Number(b.cost) - Number(a.cost))} empty="No requests yet" />
      <//>
      ${children}
    </div>
    <${Section} title="Connect a client"><${Setup} models=${allowed_models.filter((name) => !name.endsWith("*"))} /><//>`;
}

export function KeyHolder() {
  /** @type {Resource<Api.OwnKey>} */
  const own = useApi("/v1/me/key", { days: DAYS }, { every: 10_000 });
  const key = own.data?.key;
  return html`<${Page} title=${key?.name ?? "Your key"} subtitle=${key && `Key of ${key.tenant} / ${key.app}`} actions=${html`<${Age} at=${own.at} staleAfter=${60_000} />`}>
    <${Loaded} source=${own}>${(/** @type {Api.OwnKey} */ data) => html`<${OwnUsage} own=${data}><${Section} title="This key"><${KeyFacts} row=${data.key} /><//><//>`}<//>
  <//>`;
}
