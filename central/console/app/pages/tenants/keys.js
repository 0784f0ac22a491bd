// The list of keys, of one tenant or of all.
import { html } from "../../vendor.js";
import { fmt, href, route, setQuery, useDebounced, usePaged } from "../../lib.js";
import { Chip, Empty, Filters, SearchBox, SelectChip, Table } from "../../ui.js";
import { amount, parseAmount } from "../budgets/amounts.js";
import { KeyDrawer, KeyState, lastUse, ownerOf } from "./key.js";
import { PauseKey } from "./pause.js";
import { limitsText, shownName } from "./objects.js";

/** The budget that was created with a key, such as "$25.00 per month". @param {Api.ApiKeyRow} row */
function budgetText(row) {
  const budget = /** @type {Api.ConfigBudget | null | undefined} */ (row.budget);
  if (!budget) return "";
  // `String` would write a very small or very large number with an exponent.
  const limit = parseAmount(budget.limit.toLocaleString("en-US", { useGrouping: false, maximumFractionDigits: 9 }), budget.unit);
  return `${amount(limit, budget.unit)} ${budget.window === "total" ? "in total" : `per ${budget.window}`}`;
}

/** @param {{tenant?: string}} props */
export function Keys({ tenant }) {
  const { page, parts, query } = route.value;
  const { q, state, app, key } = query;
  /** @type {Paged<Api.ApiKeyRow>} */
  const keys = usePaged("/v1/keys", { tenant, app, state, prefix: useDebounced(q) });
  /** @type {(Column<Api.ApiKeyRow> | false)[]} */
  const columns = [
    { title: "Key", cell: shownName },
    { title: "State", cell: (row) => html`<${KeyState} row=${row} />` },
    { title: tenant ? "App" : "Tenant", wide: true, cell: (row) => (tenant ? row.app : ownerOf(row)) },
    !key && { title: "Secret", wide: true, cell: (row) => html`<span class="muted ${row.hint ? "mono" : ""}">${row.hint ? `…${row.hint}` : row.owner === "files" && "In files"}</span>` },
    !key && { title: "Own limits", wide: true, cell: (row) => [budgetText(row), limitsText(row.limits)].filter(Boolean).join(", ") || html`<span class="muted">None</span>` },
    !key && { title: "Expires", wide: true, cell: (row) => (row.expires == null ? html`<span class="muted">Never</span>` : fmt.date(row.expires)) },
    { title: "Last use", wide: true, cell: lastUse },
    !key && { title: "", align: "right", cell: (row) => html`<${PauseKey} quiet row=${row} />` },
  ];
  const empty =
    q || state || app
      ? html`<${Empty} icon="search" title="No key matches">The search finds names by their beginning.<//>`
      : html`<${Empty} icon="key" title="No keys yet">Choose “New key” to let a person or a service call the gateway.<//>`;
  const rowHref = (/** @type {Api.ApiKeyRow} */ row) => href([page, ...parts], { ...query, key: row.name });
  return html`<${Filters}>
      <${SearchBox} label="Find a key" value=${q} onValue=${(/** @type {string} */ q) => setQuery({ q })} />
      <${SelectChip} label="State" value=${state} options=${["active", "paused", "expired", "revoked"]} onValue=${(/** @type {string} */ state) => setQuery({ state })} />
      ${app && html`<${Chip} label="App" value=${app} onRemove=${() => setQuery({ app: undefined })} />`}
    <//>
    <${Table} label="Keys" source=${keys} selected=${key} rowKey=${(/** @type {Api.ApiKeyRow} */ row) => row.name} ...${{ columns, rowHref, empty }} />
    ${key && html`<${KeyDrawer} name=${key} tenant=${tenant} onClose=${() => setQuery({ key: undefined })} />`}`;
}
