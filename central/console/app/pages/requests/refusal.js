// Why a request was refused, and the change that would let it pass.
import { html, useState } from "../../vendor.js";
import { href, path, useApi } from "../../lib.js";
import { Button, ErrorNotice, Facts, Notice, Section, Status } from "../../ui.js";
import { amount } from "../budgets/amounts.js";
import { BudgetList } from "../budgets/bar.js";
import { ChangeLimit, isChangeable } from "../budgets/forms.js";
import { FilesNotice, isInFiles } from "../../editor.js";

/** Twice the larger of the limit and what this request would have taken it to, rounded up to two digits. @param {Api.BudgetAccount} account @param {Money} needed */
function suggestedLimit({ limit, spent }, needed) {
  const least = BigInt(spent) + BigInt(needed);
  const doubled = 2n * (least > BigInt(limit) && BigInt(spent) < BigInt(limit) ? least : BigInt(limit > spent ? limit : spent));
  const step = 10n ** BigInt(Math.max(String(doubled).length - 2, 0));
  return ((doubled + step - 1n) / step) * step || least;
}

/** @param {{cause: Api.RefusalBudget, account: Api.BudgetAccount}} props */
function BudgetCause({ cause: { needed, said, free }, account }) {
  /** @type {Resource<Api.ConfigBudget>} */
  const { data: budget, error } = useApi(path`/v1/catalog/budgets/${account.budget}`);
  const [raising, setRaising] = useState(false);
  const { unit } = account;
  const covers = BigInt(account.unspent ?? account.remaining) - BigInt(account.reserved ?? 0) >= BigInt(needed);
  /** @param {Api.ConfigBudget} of */
  const remedy = (of) => {
    if (!isChangeable(of)) return html`<${Notice}>This budget limits the whole tenant. Ask an operator to raise it.<//>`;
    if (isInFiles(of)) return html`<${FilesNotice} kind="budget" object=${of} />`;
    return html`<div><${Button} kind="primary" icon="up" needs="change_config" onClick=${() => setRaising(true)}>Raise the budget<//></div>`;
  };
  return html`<${Facts}
      items=${[
        ["The request needed", `Up to ${amount(needed, unit)}`],
        said && ["Spent at the time", `${amount(said.spent, unit)} of ${amount(said.limit, unit)}`],
        ["Credit at the edge", amount(free, unit)],
        ["Now", html`<${Status} tone=${covers ? "ok" : "warn"}>${covers ? "The budget now covers this request" : "The budget still does not cover this request"}<//>`],
      ]}
    />
    <${BudgetList} accounts=${[account]} linked />
    <${ErrorNotice} error=${error} />${!covers && budget && remedy(budget)}
    ${raising && html`<${ChangeLimit} account=${account} suggested=${suggestedLimit(account, needed)} onClose=${() => setRaising(false)} />`}`;
}

/** Where a limit such as `key.requests_per_min` is set; undefined for the limits of nodes and models. @param {Api.RefusalResponse} refusal */
function limitPage({ limit, tenant, key }) {
  const query = { key: { tab: "keys", key }, app: { tab: "apps" }, tenant: { tab: "settings" } }[limit?.split(".")[0] ?? ""];
  return query && href(["tenants", tenant], query);
}

/** @param {{refusal: Api.RefusalResponse}} props */
export function Refusal({ refusal }) {
  const { budget, limit, message, attached, budgets } = refusal;
  const cause = budgets.find((one) => one.budget === budget);
  const page = limitPage(refusal);
  const title = budget ? `The budget ${budget} refused it` : limit ? `The limit ${limit} refused it` : "The edge refused it";
  return html`<${Section} title="Cause">
    <div class="stack">
      <${Notice} tone="warn" title=${title} actions=${page && html`<${Button} small href=${page}>Open the limit<//>`}><p class="error-text">${message}</p><//>
      ${!attached && html`<${Notice}>${refusal.edge} had no connection to central, so it could get no more credit.<//>`}
      ${cause && (cause.now ? html`<${BudgetCause} cause=${cause} account=${cause.now} />` : html`<p class="muted">This budget no longer exists.</p>`)}
    </div>
  <//>`;
}
