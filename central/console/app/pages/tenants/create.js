// The dialogs that create a key, or a tenant with its first key and its budget. Each is one change.
import { html, useMemo, useState } from "../../vendor.js";
import { DraftTabs, Picker, Setting, isName, namesFor, useDraft, useNewDraft } from "../../editor.js";
import { CallerSettings, RateLimits } from "../../editor/forms/caller.js";
import { api, curl, fmt, go, isOperator, randomId, useApi } from "../../lib.js";
import { Field, FormDialog, Input, Select } from "../../ui.js";
import { UNITS, WINDOWS, amountInput } from "../budgets/amounts.js";
import { useForm } from "./objects.js";
import { DAY_S, LIFETIMES, Secret } from "./secret.js";

const NO_BUDGET = { limit: "", unit: "usd", window: "month" };

/** Calendar windows follow the browser's time zone, as the Spend page does. @param {Record<string, string>} values */
const budgetOf = ({ limit, unit, window }) => (limit ? { limit, unit, window, time_zone: ["day", "week", "month"].includes(window) ? fmt.ownZone : undefined } : undefined);

/** @param {{values: Record<string, string>, bind: import("./objects.js").Bind}} props */
function BudgetFields({ values, bind }) {
  const zone = budgetOf(values)?.time_zone;
  return html`<div class="form-row">
    <${Field} label="Budget" name="limit"><${Input} placeholder="No limit" ...${amountInput(values.unit)} ...${bind("limit")} /><//>
    <${Field} label="Unit" name="unit"><${Select} options=${UNITS} ...${bind("unit")} /><//>
    <${Field} label="Resets" name="window" hint=${zone && `At midnight, ${zone}`}><${Select} options=${WINDOWS} ...${bind("window")} /><//>
  </div>`;
}

/** A name in any script, from which the draft gets a valid one. @param {{placeholder: string}} props */
function FreeName(props) {
  const { object, set } = useDraft();
  const [text, setText] = useState(object.display_name ?? object.name);
  /** @param {string} typed */
  const change = (typed) => {
    const { name, display_name: readable } = namesFor(typed);
    setText(typed);
    set("name", name);
    set("display_name", readable);
  };
  return html`<${Field} label="Name" name="name" hint=${object.display_name && `Its id is ${object.name}.`}><${Input} required maxlength="128" value=${text} onValue=${change} ...${props} /><//>`;
}

/**
 * Sends the request that `request` makes of the draft's fields, and then shows the secret.
 * @param {{noun: string, draft: import("../../editor/draft.js").Draft, form: (props: any) => Children, request: (fields: Record<string, any>) => object, onClose: () => void,
 *   onDone?: (key: Api.ApiKeyRow) => void, children: Children}} props
 */
function KeyDialog({ noun, draft, form, request, onClose, onDone, children }) {
  const [issued, setIssued] = useState(/** @type {Api.IssuedKey | null} */ (null));
  const id = useMemo(randomId, []);
  if (issued) return html`<${Secret} issued=${issued} onClose=${() => (onClose(), onDone?.(issued.key))} />`;
  const submit = async () => setIssued(await api.post("/v1/keys", { ...request(draft.read()), id }));
  const line = draft.text === undefined && curl("POST", "/v1/keys", request(draft.object));
  return html`<${FormDialog} wide title="New ${noun}" submit="Create ${noun}" needs="change_config" command=${line} onSubmit=${submit} onClose=${onClose}>
    <${DraftTabs} draft=${draft} form=${form}>${children}<//>
  <//>`;
}

/** @param {{children: Children}} props */
const TenantForm = ({ children }) => html`<${FreeName} placeholder="Such as Customer support" />${children}<${CallerSettings} />`;

/** @param {{onClose: () => void}} props */
export function NewTenant({ onClose }) {
  const draft = useNewDraft("tenant", { name: "" }, true);
  const [values, bind] = useForm({ key: "", ...NO_BUDGET });
  const keyOf = (/** @type {unknown} */ tenant) => `${String(tenant || "tenant").slice(0, 52)}-key`;
  /** @param {Record<string, any>} tenant */
  const request = ({ name, ...fields }) => ({ ...namesFor(values.key || keyOf(name)), tenant: name, new_tenant: { fields, budget: budgetOf(values) } });
  return html`<${KeyDialog} noun="tenant" form=${TenantForm} ...${{ draft, request, onClose }} onDone=${(/** @type {Api.ApiKeyRow} */ key) => go(["tenants", key.tenant])}>
    <${BudgetFields} values=${values} bind=${bind} />
    <${Field} label="First key" hint="You get its secret in the next step. All the tenant's keys share the budget."><${Input} placeholder=${keyOf(draft.object.name)} ...${bind("key")} /><//>
  <//>`;
}

/** @param {{children: Children}} props */
const KeyForm = ({ children }) =>
  html`<${FreeName} placeholder="A person or a service" />${children}
    <div class="form-row">
      <${Setting} at="models" label="Allowed models" hint="" placeholder="All that the tenant may use" /><${Setting} at="guardrails" hint="" placeholder="Those of the tenant" />
    </div>
    <${RateLimits} />`;

/** Without `tenant`, the form asks for it. @param {{tenant?: string, onClose: () => void}} props */
export function NewKey({ tenant: given, onClose }) {
  const draft = useNewDraft("key", { name: "" }, true);
  const [values, bind] = useForm({ app: "", days: "", ...NO_BUDGET });
  /** @type {Api.ConfigTenant[] | undefined} */
  const tenants = useApi(given ? null : "/v1/catalog/tenants", { limit: 2 }).data?.items;
  const isFirst = tenants?.length === 0 && isOperator();
  const tenant = given ?? values.tenant ?? (tenants?.length === 1 ? String(tenants[0].name) : isFirst ? "main" : "");
  /** @type {Resource<Api.ConfigAppPage>} */
  const apps = useApi(isName(tenant) ? "/v1/catalog/apps" : null, { tenant, limit: 1000 });
  const names = apps.data?.items.filter((app) => !app.personal_keys).map(({ name }) => String(name)) ?? [];
  const app = [values.app, "default"].find((name) => names.includes(name)) ?? names[0];
  /** @param {Record<string, any>} fields */
  const request = (fields) => ({ tenant, app, new_tenant: isFirst ? {} : undefined, budget: budgetOf(values), expires_in_s: Number(values.days) * DAY_S || undefined, ...fields });
  return html`<${KeyDialog} noun="key" form=${KeyForm} ...${{ draft, request, onClose }}>
    <div class="form-row">
      <${Field} label="Tenant" name="tenant"><${Picker} required names=${given ? undefined : "tenant"} disabled=${!!given} ...${bind("tenant")} value=${tenant} /><//>
      ${names.length > 1 && html`<${Field} label="App" name="app"><${Select} options=${names} ...${bind("app")} value=${app} /><//>`}
      <${Field} label="Expires"><${Select} options=${[{ value: "", label: "Never" }, ...LIFETIMES]} ...${bind("days")} /><//>
    </div>
    <${BudgetFields} values=${values} bind=${bind} />
  <//>`;
}
