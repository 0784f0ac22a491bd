// The dialogs that create a budget, change its limit and correct its spending.
import { html, useMemo } from "../../vendor.js";
import { api, command, isOperator, objectChange, ownTenants, path } from "../../lib.js";
import { ChangeDialog, Field, FormDialog, Input, Segmented, Select, toast } from "../../ui.js";
import { NAME_INPUT, NameInput, patchChange, useForm } from "../tenants/objects.js";
import { UNITS, WINDOWS, amount, amountInput, isPerUser, parseAmount, unitName, windowName, writeAmount } from "./amounts.js";

/** Each kind of scope, with the fields that name it. Only an operator sets those that bound a whole tenant. */
const SCOPES = [
  { value: "tenant", label: "A tenant", fields: ["tenant"], operator: true },
  { value: "app", label: "An app", fields: ["tenant", "app"] },
  { value: "key", label: "A key", fields: ["key"] },
  { value: "user", label: "Each end user of a tenant", fields: ["tenant"] },
  { value: "scenario", label: "A scenario", fields: ["tenant", "scenario"] },
  { value: "model", label: "A model", fields: ["model"], operator: true },
  { value: "provider", label: "A provider", fields: ["provider"], operator: true },
];

const MODES = [
  { value: "strict", label: "Refuse requests" },
  { value: "soft", label: "Serve them, and record debt" },
];

/** Whether the user's role can change this budget: a tenant's admin cannot change the bounds of the tenant. @param {Api.ConfigBudget} budget */
export const isChangeable = (budget) => isOperator() || !!(budget.app ?? budget.key ?? budget.scenario ?? budget.each);

/** @param {{tenant?: string, onClose: () => void}} props */
export function NewBudget({ tenant = ownTenants()[0] ?? "", onClose }) {
  const scopes = SCOPES.filter((scope) => isOperator() || !scope.operator);
  const blank = { name: "", app: "", key: "", scenario: "", model: "", provider: "", limit: "" };
  const [values, bind] = useForm({ ...blank, scope: scopes[0].value, tenant, unit: "usd", window: "month", mode: "strict" });
  const { name, scope, unit, window, limit, mode } = values;
  const fields = scopes.find((one) => one.value === scope)?.fields ?? [];
  const covers = Object.fromEntries(fields.map((field) => [field, values[field]]));
  const change = () => objectChange("POST", "/v1/catalog/budgets", { name, ...covers, ...(scope === "user" ? { each: "user" } : { mode }), unit, window, limit });
  /** @param {string} field */
  const scopeField = (field) =>
    html`<${Field} key=${field} label=${field[0].toUpperCase() + field.slice(1)} name=${field}>
      ${field === "scenario"
        ? html`<${Input} ...${NAME_INPUT} ...${bind(field)} />`
        : html`<${NameInput} kind=${field} tenant=${field === "app" ? values.tenant : undefined} ...${bind(field)} />`}
    <//>`;
  return html`<${ChangeDialog} title="New budget" change=${change} onClose=${onClose}>
    <${Field} label="Name" name="name"><${Input} ...${NAME_INPUT} ...${bind("name")} /><//>
    <div class="tenants-fields"><${Field} label="Pays for"><${Select} options=${scopes} ...${bind("scope")} /><//>${fields.map(scopeField)}</div>
    <div class="tenants-fields">
      <${Field} label="Limit" name="limit"><${Input} required ...${amountInput(unit)} ...${bind("limit")} /><//>
      <${Field} label="Unit" name="unit"><${Select} options=${UNITS} ...${bind("unit")} /><//>
      <${Field} label="Resets" name="window"><${Select} options=${WINDOWS} ...${bind("window")} /><//>
    </div>
    ${scope !== "user" && html`<${Field} label="When it is spent" name="mode"><${Select} options=${MODES} ...${bind("mode")} /><//>`}
  <//>`;
}

/** `suggested` is the limit that the form starts with. @param {{account: Api.BudgetAccount, suggested?: Money, onClose: () => void}} props */
export function ChangeLimit({ account, suggested = account.limit, onClose }) {
  const { budget: name, unit } = account;
  const [{ limit }, bind] = useForm({ limit: writeAmount(suggested, unit) });
  const hint = `Now ${amount(account.limit, unit)}. Spent in this window: ${amount(account.spent, unit)}.`;
  return html`<${ChangeDialog} title="Change the limit of ${name}" change=${() => patchChange("budget", { name }, { limit })} onClose=${onClose}>
    <${Field} label="Limit in ${unitName(unit)} ${windowName(account.window)}" name="limit" hint=${hint}>
      <${Input} required ...${amountInput(unit)} ...${bind("limit")} />
    <//>
  <//>`;
}

const DIRECTIONS = [
  { value: "credit", label: "Credit" },
  { value: "charge", label: "Charge" },
];

/** @param {{account: Api.BudgetAccount, onClose: () => void}} props */
export function Correction({ account, onClose }) {
  const { budget, unit } = account;
  const [{ direction, value, user, reason }, bind] = useForm({ direction: "credit", value: "", user: "", reason: "" });
  // Central applies an id once, so a repeat after a lost response does not correct twice.
  const id = useMemo(() => crypto.randomUUID(), [direction, value, user]);
  const submit = async () => {
    const exact = parseAmount(value, unit);
    // Naming the window keeps the correction out of the next one, if this one ends meanwhile.
    await api.post(path`/v1/budgets/${budget}/corrections`, { [direction]: exact, window: account.since, user: user || undefined, reason, id });
    toast(`${direction === "credit" ? "Credited" : "Charged"} ${amount(exact, unit)}.`);
    onClose();
  };
  const window = account.since ? ["--window", new Date(Number(account.since)).toISOString()] : [];
  const line = command("portolan", "budgets", "correct", budget, `--${direction}`, value, ...window, ...(user ? ["--user", user] : []), "--reason", reason);
  const effect = direction === "credit" ? "Lowers the spending of this window, and frees that much." : "Adds to the spending of this window.";
  return html`<${FormDialog} title="Correct ${budget}" submit="Record correction" needs="correct_ledger" command=${line} onSubmit=${submit} onClose=${onClose}>
    <div><${Segmented} label="Kind of correction" options=${DIRECTIONS} ...${bind("direction")} /></div>
    <${Field} label="Amount in ${unitName(unit)}" hint="${effect} Receipts stay as they are."><${Input} required ...${amountInput(unit)} ...${bind("value")} /><//>
    ${isPerUser(account) && html`<${Field} label="End user" hint="As the application names them."><${Input} required ...${bind("user")} /><//>`}
    <${Field} label="Reason"><${Input} required ...${bind("reason")} /><//>
  <//>`;
}
