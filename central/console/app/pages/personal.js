// A person's own keys, spend and requests. It needs no role.
import { html, useState } from "../vendor.js";
import { api, command, fmt, me, path, refresh, route, setQuery, useAction, useApi } from "../lib.js";
import { Age, Button, Code, Dialog, Empty, ErrorNotice, FormDialog, Loaded, Page, Section, SelectChip, Table } from "../ui.js";
import { OwnUsage } from "./overview/key-holder.js";
import { Outcome } from "./requests/rows.js";
import { KeyState, lastUse } from "./tenants/key.js";
import { Setup } from "./tenants/setup.js";

/** @param {Api.ReceiptRow} receipt */
const valuesOf = (receipt) => /** @type {Record<string, string | null>} */ (receipt.values);

/** @type {Column<Api.ReceiptRow>[]} */
const REQUEST_COLUMNS = [
  { title: "Time", cell: (receipt) => fmt.dateTime(receipt.at) },
  { title: "Outcome", wide: true, cell: (receipt) => html`<${Outcome} outcome=${valuesOf(receipt).outcome} />` },
  { title: "Model", cell: (receipt) => valuesOf(receipt).model },
  { title: "Request", wide: true, cell: (receipt) => html`<span class="mono">${receipt.request}</span>` },
  { title: "Tokens", align: "right", wide: true, cell: (receipt) => fmt.count(Number(receipt.input) + Number(receipt.output)) },
  { title: "Cost", align: "right", cell: (receipt) => fmt.money(receipt.cost) },
];

/** @param {{keys: Api.ApiKeyRow[]}} props */
function Keys({ keys }) {
  const [revoked, setRevoked] = useState(/** @type {Api.ApiKeyRow | null} */ (null));
  const close = () => setRevoked(null);
  /** @type {Column<Api.ApiKeyRow>[]} */
  const columns = [
    { title: "Secret", cell: (row) => html`<span class="mono">…${row.hint}</span>` },
    { title: "State", cell: (row) => html`<${KeyState} row=${row} />` },
    { title: "Last use", wide: true, cell: lastUse },
    { title: "", align: "right", cell: (row) => row.state !== "revoked" && html`<${Button} small onClick=${() => setRevoked(row)}>Revoke<//>` },
  ];
  return html`<${Section} title="Keys"><${Table} label="Your keys" columns=${columns} rows=${keys} /><//>
    ${revoked &&
    html`<${FormDialog} danger title="Revoke the key …${revoked.hint}" submit="Revoke key" command=${command("portolan", "people", "me", "--tenant", revoked.tenant, "--revoke", revoked.name)}
      onSubmit=${() => api.delete(path`/v1/me/keys/${revoked.name}`).then(close)} onClose=${close}>
      <p>Every client with this key gets 401 within a second. This cannot be undone.</p>
    <//>`}`;
}

/** @param {{minted: Api.PersonalKey, onClose: () => void}} props */
function NewSecret({ minted: { issued, allowed_models }, onClose }) {
  return html`<${Dialog} wide title="Your new key" onClose=${onClose} footer=${html`<span class="grow" /><${Button} kind="primary" onClick=${onClose}>Done<//>`}>
    <div class="stack">
      <p>Copy the secret now; it cannot be shown again. The key lapses on ${fmt.date(issued.key.expires)}, and each sign-in renews it.</p>
      <div class="tenants-secret"><${Code} label="the secret" text=${issued.secret} /></div>
      <${Setup} first="Claude Code" models=${allowed_models.filter((name) => !name.endsWith("*"))} secret=${issued.secret} />
    </div>
  <//>`;
}

/** @param {Api.OwnKeys} own */
function content(own) {
  if (!own.keys.length) return html`<${Empty} icon="key" title="You have no key yet">Choose New key. It comes with the settings for Claude Code, Codex and SDKs.<//>`;
  return html`<${OwnUsage} own=${own}><${Keys} keys=${own.keys} /><//>
    <${Section} title="Latest requests"><${Table} label="Your requests" columns=${REQUEST_COLUMNS} rows=${own.receipts} empty="No requests yet" /><//>`;
}

export default function Personal() {
  const tenants = me.value?.personal_tenants ?? [];
  const tenant = tenants.find((name) => name === route.value.query.tenant) ?? tenants[0];
  const keys = path`/v1/me/tenants/${tenant}/keys`;
  /** @type {Resource<Api.OwnKeys>} */
  const own = useApi(keys, {}, { every: 30_000 });
  const [minted, setMinted] = useState(/** @type {Api.PersonalKey | null} */ (null));
  const mint = useAction(async () => {
    setMinted(await api.post(keys));
    refresh();
  });
  const actions = html`<${Age} at=${own.at} staleAfter=${90_000} />
    ${tenants.length > 1 && html`<${SelectChip} label="Tenant" all=${null} value=${tenant} options=${tenants} onValue=${(/** @type {string} */ tenant) => setQuery({ tenant })} />`}
    <${Button} kind="primary" icon="plus" busy=${mint.busy} onClick=${mint.run}>New key<//>`;
  return html`<${Page} title="My keys" subtitle="All your keys of ${tenant} share one budget" actions=${actions}>
    <${ErrorNotice} error=${mint.error} />
    <${Loaded} source=${own}>${content}<//>
    ${minted && html`<${NewSecret} minted=${minted} onClose=${() => setMinted(null)} />`}
  <//>`;
}
