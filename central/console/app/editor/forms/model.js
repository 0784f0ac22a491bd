// The forms of models, MCP servers and providers.
import { html, useState } from "../../vendor.js";
import { useLive } from "../../lib.js";
import { ItemList, freeName } from "../controls.js";
import { useDraft } from "../draft.js";
import { Group, More, NewName, Setting } from "../setting.js";
import { RateLimits } from "./caller.js";
import { PlacementSettings } from "./placement.js";

const RATES = ["input", "cached_input", "output"];
const STATUSES = [
  { value: "active", label: "Active" },
  { value: "draft", label: "Draft: takes no requests yet" },
  { value: "deprecated", label: "Deprecated" },
  { value: "disabled", label: "Disabled" },
];
const APPROVALS = [
  { value: "pinned", label: "After I approve each one" },
  { value: "any", label: "At once: I trust this server" },
];

/** @param {{example: string}} props */
function Servers({ example }) {
  const regions = useLive().summary?.regions.map(({ name }) => name) ?? [];
  /** @param {{name: string}[]} servers */
  const blank = (servers) => ({ name: freeName("server", servers), region: regions[0] });
  /** @param {string} at */
  const server = (at) =>
    html`<div class="form-row">
        <${Setting} at="${at}.url" label="Address" hint="" placeholder=${example} />
        <${Setting} at="${at}.credential" label="Token" hint="" />
        ${regions.length > 1 && html`<${Setting} at="${at}.region" hint="" required options=${regions} />`}
      </div>
      <${More} at=${at} label="Limits and weight" except=${["url", "credential", regions.length > 1 ? "region" : ""]} />`;
  return html`<${Group} label="Servers"><${ItemList} at="replicas" noun="server" add="Add another address" least=${1} blank=${blank} children=${server} /><//>`;
}

function Price() {
  const { price, name, catalogue_date: date, provider } = useDraft().object;
  if (Array.isArray(price)) return html`<${Setting} at="price" label="Prices over time" />`;
  const source = String(name).endsWith("*") ? " A typed price replaces the catalogue's for every model of this pattern." : " A price that you change stays yours.";
  return html`<${Group} label="Price" hint="US dollars per million tokens.${date && provider ? ` The catalogue of ${date} fills what you leave out.${source}` : ""}">
    <div class="form-row">${RATES.map((rate) => html`<${Setting} at="price.${rate}" hint="" placeholder="" />`)}</div>
    <${More} at="price" label="Other rates" except=${RATES} />
  <//>`;
}

export function ModelForm() {
  const { provider, name, passthrough, replicas, serving } = useDraft().object;
  const { isNew } = useDraft();
  // The section stays while its fields are empty.
  const [isPlaced] = useState(!!serving?.placement);
  return html`${isNew && isPlaced && html`<div class="form-row"><${NewName} /><${Setting} at="preset" label="Kind of server" hint="" /></div>`}
    ${isPlaced && html`<${PlacementSettings} />`}
    <div class="form-row">
      <${Setting} at="upstream_model" label="Upstream name" hint="" placeholder=${name} />
      <${Setting} at="provider" hint="" placeholder="None: your own servers" /><${Setting} at="status" hint="" options=${STATUSES} />
    </div>
    ${passthrough
      ? html`<${Setting} at="passthrough" />`
      : html`<div class="form-row"><${Setting} at="context" label="Context in tokens" hint="" /><${Setting} at="output_cap" label="Output cap in tokens" hint="" /></div>
          <${Price} />`}
    ${(!(provider || isPlaced) || replicas?.length > 0) && html`<${Servers} example="http://10.0.0.5:8000" />`}
    <${Setting} at="tenants" label="Only for these tenants" hint="" placeholder="All tenants" />
    <${RateLimits} />
    <${More} except=${["name", "upstream_model", "provider", "status", "context", "output_cap", "price", "replicas", "tenants", "limits", "mcp", "passthrough"]} />`;
}

/** @param {{children: Children}} props */
export function McpForm({ children }) {
  return html`<${NewName} hint="Clients see it before each tool's name." placeholder="Such as wiki" />
    ${useDraft().object.provider ? html`<${Setting} at="provider" hint="It has the server's address and credential." />` : html`<${Servers} example="https://mcp.example.com/mcp" />`}
    <div class="form-row">
      <${Setting} at="mcp.approval" label="Offer new and changed tools" hint="A model reads a tool's description as instructions." options=${APPROVALS} />
      <${Setting} at="mcp.default_price" label="Price per call" hint="In US dollars, from the caller's budgets." placeholder="0" />
    </div>
    ${children}
    <${More} at="mcp" except=${["approval", "default_price"]}><${Setting} at="timeouts" /><//>`;
}

export function ProviderForm() {
  const { keys, auth, limits } = useDraft().object;
  const hasPlainKey = !keys?.length && !/^jwt$|^client$|_identity$/.test(auth?.scheme);
  return html`<${Setting} at="base_url" label="Address" hint="A new address needs the credential again." />
    <div class="form-row">
      ${hasPlainKey && html`<${Setting} at="credential" hint="It is stored encrypted and never shown again." />`}
      <${Setting} at="region" hint="The region in which it processes requests. Tenants with a data residency need this." placeholder="Not stated" />
    </div>
    ${(auth?.scheme !== "client" || limits) && html`<${Setting} at="limits" label="The account's rate limits" hint="" />`}
    <${More} except=${["name", "base_url", "credential", "region", "limits"]} />`;
}
