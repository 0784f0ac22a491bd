// A budget as one bar: spent, debt, reserved credit, and the rest.
import { html } from "../../vendor.js";
import { fmt, href, loadStyles, now } from "../../lib.js";
import { Badge, Icon, Status, Table } from "../../ui.js";
import { amount, capacity, counted, figure, isPerUser, outlook, windowName } from "./amounts.js";

await loadStyles("pages/budgets.css");

/** The parts of the bar, in order. `spent` includes `debt`, which is drawn apart. @param {Api.BudgetAccount} account */
function parts({ spent, debt, held, remaining, reserved = 0 }) {
  const owed = BigInt(debt) < BigInt(spent) ? BigInt(debt) : BigInt(spent);
  return [
    { kind: "spent", label: "Spent", value: BigInt(spent) - owed },
    { kind: "debt", label: "Debt", value: owed },
    { kind: "reserved", label: "Reserved for lost edges", value: reserved },
    { kind: "free", label: "Remaining", value: BigInt(remaining) + BigInt(held) - BigInt(reserved) },
  ].filter((part) => part.value > 0);
}

/** @param {{account: Api.BudgetAccount, large?: boolean}} props */
export function BudgetBar({ account, large }) {
  const drawn = parts({ ...account, spent: counted(account) }).map((part) => ({ ...part, text: `${part.label}: ${amount(part.value, account.unit)}` }));
  const whole = Math.max(Number(capacity(account)), drawn.reduce((sum, part) => sum + Number(part.value), 0));
  const { tone } = outlook(account, Date.now());
  return html`<span class="budget-bar ${tone} ${large ? "large" : ""}" role="img" aria-label=${drawn.map((part) => part.text).join(", ") || "Unused"}>
    ${drawn.map((part) => html`<i class=${part.kind} title=${part.text} style=${{ width: `${(Number(part.value) / whole) * 100}%` }} />`)}
  </span>`;
}

export function BudgetLegend() {
  const kinds = { spent: "Spent", free: "Remaining", reserved: "Reserved", debt: "Debt" };
  return html`<ul class="legend budget-legend">${Object.entries(kinds).map(([kind, label]) => html`<li><i class="swatch ${kind}" />${label}</li>`)}</ul>`;
}

/** @param {{account: Api.BudgetAccount, perMs?: number}} props */
export function Outlook({ account, perMs }) {
  const { tone, text } = outlook(account, now.value, perMs);
  return html`<${Status} tone=${tone}>${text}<//>`;
}

/** @param {{account: Api.BudgetAccount}} props */
export function Reset({ account: { until, window } }) {
  if (until == null) return window === "total" ? "Never" : "Continuously";
  return html`<span title=${fmt.dateTime(until)}>${fmt.ago(until, now.value)}</span>`;
}

/** "$100.00 per month". @param {Api.BudgetAccount} account */
export const limitText = (account) => `${amount(account.limit, account.unit)} ${windowName(account.window)}${isPerUser(account) ? " and user" : ""}`;

/** @param {{account: Api.BudgetAccount}} props */
function Use({ account }) {
  const { tone, text } = outlook(account, Date.now());
  const sign = (tone === "warn" || tone === "bad") && html`<span class="budget-sign ${tone}" role="img" aria-label=${text} title=${text}><${Icon} name=${tone} size=${12} /></span>`;
  return html`<div class="budget-use">
    <div class="clip small">${sign}<b>${figure(counted(account), account.unit)}</b> <span class="muted">of ${limitText(account)}</span></div>
    <${BudgetBar} account=${account} />
  </div>`;
}

/** @type {Column<Api.BudgetAccount>[]} */
const COLUMNS = [
  {
    title: "Budget",
    cell: (account) => html`<span class="budget-name"><span class="clip">${account.budget}</span><span class="clip muted small">${account.scope}</span></span>`,
  },
  { title: "Spent", width: "40%", cell: (account) => html`<${Use} account=${account} />` },
  { title: "Remaining", align: "right", wide: true, cell: (account) => figure(account.unspent, account.unit) },
  { title: "Outlook", wide: true, cell: (account) => html`<${Outlook} account=${account} /> ${account.soft && html`<${Badge}>Soft<//>`}` },
  { title: "Resets", wide: true, cell: (account) => html`<${Reset} account=${account} />` },
];

/** @param {{source: Paged<Api.BudgetAccount>, query?: Query, selected?: string, empty?: Children, compact?: boolean}} props */
export function BudgetTable({ query, compact, ...table }) {
  return html`<div class="budget-table">
    <${Table}
      label="Budgets"
      columns=${compact ? COLUMNS.slice(0, 2) : COLUMNS}
      rowKey=${(/** @type {Api.BudgetAccount} */ account) => account.budget}
      rowHref=${(/** @type {Api.BudgetAccount} */ account) => href(["budgets", account.budget], query)}
      ...${table}
    />
  </div>`;
}

/** Budgets as blocks, for a page with few of them. @param {{accounts: Api.BudgetAccount[], linked?: boolean}} props */
export function BudgetList({ accounts, linked }) {
  return html`<ul class="budget-list">
    ${accounts.map(
      (account) => html`<li key=${account.budget}>
        <div class="spread">
          ${linked ? html`<a class="clip" href=${href(["budgets", account.budget])}>${account.budget}</a>` : html`<strong class="clip">${account.budget}</strong>`}
          <${Outlook} account=${account} />
        </div>
        <${BudgetBar} account=${account} />
        <div class="spread small muted">
          <span><b>${figure(counted(account), account.unit)}</b> of ${limitText(account)}</span>
          ${account.until && html`<span>Resets <${Reset} account=${account} /></span>`}
        </div>
      </li>`,
    )}
  </ul>`;
}
