// The providers, and the state of their keys.
import { html, useState } from "../../vendor.js";
import { ObjectActions } from "../../editor.js";
import { filesChange, fmt, href, path, route, setQuery, toYaml, useApi, useDebounced, useCurrentSummary, usePaged } from "../../lib.js";
import { Age, Button, ChangeDialog, Drawer, Empty, Facts, Field, Filters, Loaded, Notice, SearchBox, Section, Select, Status, Table } from "../../ui.js";
import { CLIENT_HINT, CREDENTIAL, CredentialField } from "./credential.js";

/** @typedef {Resource<Api.StatusResponse>} MeshStatus */

/** @param {Api.KeyRow} key @returns {[Tone, string]} */
function keyState({ suspended_ms: suspended, paced_ms: paced, models = [] }) {
  if (suspended != null) return ["bad", suspended ? `Rejected; next try in ${fmt.duration(suspended)}` : "Rejected; the next request tries it"];
  if (paced != null) return ["warn", `Paused for ${fmt.duration(paced)}`];
  const limited = models.filter((model) => model.suspended_ms != null || model.spent_ms != null);
  return limited.length ? ["warn", `Unavailable for ${limited.map(({ model }) => model).join(", ")}`] : ["ok", "Available"];
}

/** @param {{name: string | number, status?: Api.StatusResponse}} props */
function KeySummary({ name, status }) {
  const keys = status?.keys?.filter((key) => key.provider === name) ?? [];
  if (!keys.length) return html`<${Status} tone="idle">Unknown<//>`;
  /** @param {Api.KeyRow[]} rows */
  const distinct = (rows) => new Set(rows.map(({ key }) => key)).size;
  const [all, troubled] = [distinct(keys), distinct(keys.filter((key) => keyState(key)[0] !== "ok"))];
  return html`<${Status} tone=${troubled ? "warn" : "ok"}>${all - troubled} of ${all} available<//>`;
}

export function Providers() {
  const { query } = route.value;
  const source = usePaged("/v1/catalog/providers", { prefix: useDebounced(query.prefix) });
  /** @type {MeshStatus} */
  const status = useApi("/v1/status", {}, { every: 10_000 });
  const summary = useCurrentSummary();
  /** @param {Api.ConfigProvider} provider */
  const traffic = ({ name }) => summary?.providers.find((row) => row.name === name)?.traffic;
  /** @type {Column<Api.ConfigProvider>[]} */
  const columns = [
    { title: "Provider", cell: ({ name }) => String(name) },
    { title: "Address", wide: true, cell: ({ base_url: url }) => html`<span class="mono muted clip">${url}</span>` },
    { title: "Keys", cell: ({ name, auth }) => (auth?.scheme === "client" ? "Clients' own" : html`<${KeySummary} name=${name} status=${status.data} />`) },
    { title: "Models", align: "right", wide: true, cell: ({ name }) => fmt.count(status.data?.models.filter((model) => model.provider === name).length) },
    { title: "Requests/s", align: "right", cell: (row) => fmt.rate(traffic(row)?.rate) },
    { title: "Failed", align: "right", wide: true, cell: (row) => fmt.percent((traffic(row)?.failure_rate ?? NaN) / (traffic(row)?.rate ?? NaN)) },
    { title: "First byte p50", align: "right", wide: true, cell: (row) => fmt.duration(traffic(row)?.first_byte_p50_ms) },
  ];
  const add = html`<${Button} kind="primary" needs="change_config" href=${href("models", { add: "provider" })}>Add a provider<//>`;
  return html`<${Filters}><${SearchBox} label="Find a provider" value=${query.prefix} onValue=${(/** @type {string} */ prefix) => setQuery({ prefix })} /><//>
    <${Table}
      label="Providers"
      columns=${columns}
      source=${source}
      selected=${query.provider}
      rowKey=${(/** @type {Api.ConfigProvider} */ row) => row.name}
      rowHref=${(/** @type {Api.ConfigProvider} */ row) => href("models", { ...query, provider: row.name })}
      empty=${query.prefix ? "No provider's name begins with this text" : html`<${Empty} icon="provider" title="No providers yet" action=${add} />`}
    />
    ${query.provider && html`<${ProviderDrawer} key=${query.provider} name=${query.provider} status=${status} />`}`;
}

/** @param {{name: string, status: MeshStatus}} props */
function ProviderDrawer({ name, status }) {
  const source = useApi(path`/v1/catalog/providers/${name}`);
  const [replacing, setReplacing] = useState(false);
  const close = () => setQuery({ provider: undefined });
  const outage = status.data?.status_feeds?.find((feed) => feed.provider === name)?.outage;
  const models = status.data?.models.filter((model) => model.provider === name);
  /** @param {Api.ConfigProvider} provider */
  const body = (provider) =>
    html`<${ObjectActions} kind="provider" object=${provider} effect="Its models must be deleted first." onDeleted=${close}>
        ${!/^client$|_identity$/.test(provider.auth?.scheme ?? "") && html`<${Button} small icon="key" needs="change_config" onClick=${() => setReplacing(true)}>Replace credential<//>`}
      <//>
      ${outage && html`<${Notice} tone="warn" title="Its status page reports an outage">${outage}<//>`}
      <${Facts}
        items=${[
          ["Address", html`<span class="mono">${provider.base_url}</span>`],
          ["API", provider.dialect ?? "openai"],
          provider.region && ["Region", provider.region],
          ["Requests go", provider.direct?.length ? `Directly from ${provider.direct.join(", ")}; otherwise through central` : "Through central"],
          ["Models", models && html`<span class="row">${models.map((model) => html`<a href=${href(["models", model.name])}>${model.name}</a>`)}</span>`],
          ["Traffic", html`<a href=${href(["regions", `provider:${name}`])}>Drain or evacuate</a>`],
        ]}
      />
      ${provider.auth?.scheme === "client" ? html`<${Notice} title="Each client's own credential">${CLIENT_HINT}<//>` : html`<${Keys} name=${name} status=${status} />`}
      ${replacing && html`<${CredentialDialog} provider=${provider} onClose=${() => setReplacing(false)} />`}`;
  const add = html`<${Button} small icon="plus" needs="change_config" href=${href("models", { add: "model", provider: name })}>Add model<//>`;
  return html`<${Drawer} title=${name} subtitle="Provider" actions=${add} onClose=${close}><${Loaded} source=${source} children=${body} /><//>`;
}

/** @param {{name: string, status: MeshStatus}} props */
function Keys({ name, status }) {
  /** @type {Column<Api.KeyRow>[]} */
  const columns = [
    { title: "Key", cell: (row) => row.key },
    { title: "Seen by", cell: (row) => row.node },
    { title: "State", cell: (row) => html`<${Status} tone=${keyState(row)[0]}>${keyState(row)[1]}<//>` },
    { title: "Weight", align: "right", wide: true, cell: (row) => row.weight },
    { title: "In flight", align: "right", wide: true, cell: (row) => row.outstanding },
  ];
  /** @param {Api.StatusResponse} mesh */
  const table = ({ keys = [] }) => html`<${Table} label="Keys" columns=${columns} rows=${keys.filter((key) => key.provider === name)} empty="No node reports a key" />`;
  return html`<${Section} title="Keys" hint="As each central node sees them" actions=${html`<${Age} at=${status.at} />`}>
    <${Loaded} source=${status} children=${table} />
  <//>`;
}

/** @param {{provider: Api.ConfigProvider, onClose: () => void}} props */
function CredentialDialog({ provider, onClose }) {
  const names = provider.keys?.map(({ name }) => String(name)) ?? [];
  const [key, setKey] = useState(names[0]);
  const [secret, setSecret] = useState("");
  const change = () => {
    const keys = provider.keys?.map((one) => (one.name === key ? { ...one, credential: CREDENTIAL } : one));
    const changed = keys?.length ? { ...provider, keys } : { ...provider, credential: CREDENTIAL };
    return filesChange(toYaml({ providers: [changed] }), { secrets: { [CREDENTIAL]: secret.trim() } });
  };
  return html`<${ChangeDialog} title="Replace the credential of ${provider.name}" change=${change} onClose=${onClose}>
    ${names.length > 1 && html`<${Field} label="Key"><${Select} options=${names} value=${key} onValue=${setKey} /><//>`}
    <${CredentialField} required scheme=${provider.auth?.scheme} value=${secret} onValue=${setSecret} />
  <//>`;
}
