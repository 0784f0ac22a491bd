// A tenant's personal keys: their terms, and each holder's spend.
import { html, useState } from "../../vendor.js";
import { TagPicker } from "../../editor/picker.js";
import { api, command, fmt, href, path, useApi, usePaged } from "../../lib.js";
import { Button, Checkbox, Empty, Field, FormDialog, Input, Select, Status, Table } from "../../ui.js";
import { amount, amountInput, writeAmount } from "../budgets/amounts.js";
import { useForm } from "./objects.js";
import { DAY_S } from "./secret.js";

/** @param {string} flag @param {string[]} values */
const repeated = (flag, values) => values.flatMap((value) => [flag, value]);

/** @param {{tenant: string, terms: Api.ConfigApp["personal_keys"], onClose: () => void}} props */
function TermsForm({ tenant, terms, onClose }) {
  /** @type {Resource<Api.ConsoleSignIn>} */
  const site = useApi("/v1/console/sign-in");
  const issuers = site.data?.issuers ?? [];
  const [values, bind] = useForm({ issuer: String(terms?.issuer ?? ""), limit: "", days: String(Number(terms?.lifetime_s ?? 30 * DAY_S) / DAY_S) });
  const [groups, setGroups] = useState(terms?.groups?.map(String));
  const [models, setModels] = useState(terms?.models?.map(String));
  const [everyone, setEveryone] = useState(!!terms?.everyone);
  const [paused, setPaused] = useState(!!terms?.paused);
  const issuer = values.issuer || issuers[0];
  const lifetime_s = Math.round(Number(values.days) * DAY_S);
  const who = everyone ? { everyone } : { groups: groups ?? [], claims: terms?.claims };
  const body = { issuer, ...who, models: models ?? [], lifetime_s, paused, budget: values.limit ? { limit: values.limit } : undefined };
  const claims = Object.entries(who.claims ?? {}).flatMap(([name, listed]) => [listed].flat().map((value) => `${name}=${value}`));
  const members = everyone ? ["--everyone"] : [...repeated("--group", groups ?? []), ...repeated("--claim", claims)];
  const flags = ["--issuer", issuer ?? "", ...members, ...repeated("--model", models ?? []), "--lifetime", `${lifetime_s}s`, ...(values.limit ? ["--budget", values.limit] : [])];
  const line = command("portolan", "people", ...(paused ? ["disable"] : ["enable", ...flags]), "--tenant", tenant);
  const submit = () => api.post(path`/v1/tenants/${tenant}/personal-keys`, body).then(onClose);
  return html`<${FormDialog} title="Personal keys of ${tenant}" submit="Save" needs="change_config" command=${line} onSubmit=${submit} onClose=${onClose}>
    ${issuers.length > 1 && html`<${Field} label="Identity provider"><${Select} options=${issuers} ...${bind("issuer")} value=${issuer} /><//>`}
    <${Checkbox} label="Everyone who can sign in gets a key" value=${everyone} onValue=${setEveryone} />
    ${!everyone && html`<${Field} label="Groups" hint="The groups at your identity provider whose users get keys."><${TagPicker} value=${groups} onValue=${setGroups} /><//>`}
    <${Field} label="Models"><${TagPicker} names="requestable" placeholder="All of the tenant" value=${models} onValue=${setModels} /><//>
    <div class="form-row">
      <${Field} label="Budget per person" hint=${terms ? "Leave it empty to keep the limit." : "US dollars per month."}><${Input} ...${amountInput("usd")} required=${!terms} ...${bind("limit")} /><//>
      <${Field} label="Lifetime in days" hint="Each sign-in renews a person's keys."><${Input} required type="number" step="any" min="0" ...${bind("days")} /><//>
    </div>
    ${terms && html`<${Checkbox} label="Refuse all personal keys" value=${paused} onValue=${setPaused} />`}
  <//>`;
}

/** @param {{tenant: string, person: Api.PersonRow, verb: string, onClose: () => void}} props */
function PersonForm({ tenant, person: { name, subject, budgets }, verb, onClose }) {
  const account = budgets.find(({ scope }) => scope.endsWith("/personal-keys"));
  const [limit, setLimit] = useState(account ? writeAmount(account.limit, account.unit) : "");
  const change = verb === "Budget" ? { budget: limit || "default" } : { removed: verb === "Remove" };
  const line = command("portolan", "people", verb.toLowerCase(), subject, ...(change.budget ? [change.budget] : []), "--tenant", tenant);
  const submit = () => api.post(path`/v1/tenants/${tenant}/people`, { person: subject, ...change }).then(onClose);
  return html`<${FormDialog} title=${change.budget ? `Budget of ${name}` : `${verb} ${name}`} submit=${change.budget ? "Save" : verb} needs="change_config" confirmName=${change.removed ? name : undefined}
    command=${line} onSubmit=${submit} onClose=${onClose}>
    ${change.budget
      ? html`<${Field} label="Limit" hint="Leave it empty for everyone's limit. The amount spent is kept."><${Input} ...${amountInput(account?.unit ?? "usd")} required=${false} value=${limit} onValue=${setLimit} /><//>`
      : html`<p>${change.removed ? "Their keys are revoked and their sessions end. Signing in again gives them no new key." : "They can get new keys. Their old ones stay revoked."}</p>`}
  <//>`;
}

/** @param {{tenant: string}} props */
export function People({ tenant }) {
  /** @type {Resource<Api.ConfigAppPage>} */
  const apps = useApi("/v1/catalog/apps", { prefix: `${tenant}/personal-keys`, limit: 1 });
  /** @type {Paged<Api.PersonRow>} */
  const people = usePaged(path`/v1/tenants/${tenant}/people`, {}, { every: 10_000 });
  const [dialog, setDialog] = useState(/** @type {{verb?: string, person?: Api.PersonRow} | null} */ (null));
  const terms = apps.data?.items[0]?.personal_keys;
  /** @param {Api.PersonRow} person @param {string} verb */
  const action = (person, verb) => html`<${Button} small needs="change_config" onClick=${() => setDialog({ verb, person })}>${verb}<//>`;
  /** @type {Column<Api.PersonRow>[]} */
  const columns = [
    { title: "Name", cell: ({ name, user_hash }) => html`<a href=${href("spend", { tenant, user: user_hash })}>${name}</a>` },
    { title: "Spent", cell: ({ budgets }) => budgets.map(({ spent, limit, unit }) => `${amount(spent, unit)} of ${amount(limit, unit)}`).join(", ") },
    { title: "Keys", wide: true, cell: ({ removed, left, active_keys }) => (removed || (left && !active_keys) ? html`<${Status} tone="idle">${removed ? "Removed" : "Left the group"}<//>` : fmt.count(active_keys)) },
    { title: "Last use", wide: true, cell: ({ last_used }) => (last_used ? fmt.ago(last_used) : "Never") },
    { title: "", align: "right", cell: (person) => (person.removed ? action(person, "Readmit") : html`${action(person, "Budget")} ${action(person, "Remove")}`) },
  ];
  const empty = html`<${Empty} icon="key" title="Nobody has a personal key">${terms ? "Send people the address of this console." : "Let people sign in and get their own keys, each within a budget."}<//>`;
  return html`${apps.data &&
    html`<div class="spread">
      <span class="muted">Personal keys are ${terms && !terms.paused ? "on" : "off"}.</span>
      <${Button} needs="change_config" onClick=${() => setDialog({})}>${terms ? "Edit personal keys" : "Turn on personal keys"}<//>
    </div>`}
    <${Table} label="People" source=${people} columns=${columns} rowKey=${(/** @type {Api.PersonRow} */ person) => person.user_hash} empty=${empty} />
    ${dialog && html`<${dialog.person ? PersonForm : TermsForm} tenant=${tenant} terms=${terms} ...${dialog} onClose=${() => setDialog(null)} />`}`;
}
