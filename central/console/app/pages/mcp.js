// The MCP page: the servers behind /mcp, or one of them.
import { html } from "../vendor.js";
import { NewObject } from "../editor.js";
import { fmt, go, href, route, useApi, useLive } from "../lib.js";
import { Age, Badge, Empty, Filters, Loaded, Page, Table, TimeRange, Unresponsive } from "../ui.js";
import { Server } from "./mcp/server.js";
import { Endpoint, RANGES, ServerState, isPending, useCalls } from "./mcp/parts.js";

export default function Mcp() {
  const [name] = route.value.parts;
  return name ? html`<${Server} key=${name} name=${name} />` : html`<${Servers} />`;
}

/** @param {Api.McpServerRow} server */
function waiting({ approval, tools }) {
  const count = tools.filter(isPending).length;
  return count ? html`<${Badge} tone="warn">${fmt.count(count)} to review<//>` : html`<span class="muted">${approval === "any" ? "Not required" : "None waiting"}</span>`;
}

function Servers() {
  /** @type {Resource<Api.McpServersResponse>} */
  const source = useApi("/v1/mcp/servers", {}, { every: 5000 });
  const calls = useCalls("model");
  const { summary } = useLive();
  /** @type {Column<Api.McpServerRow>[]} */
  const columns = [
    { title: "Server", cell: ({ name }) => name },
    { title: "State", cell: ({ edges }) => html`<${ServerState} edges=${edges} />` },
    { title: "Approval", cell: waiting },
    { title: "Tools offered", align: "right", wide: true, cell: ({ tools }) => fmt.count(new Set(tools.filter(({ state }) => state === "approved").map(({ name }) => name)).size) },
    ...calls.columns,
  ];
  const empty = html`<${Empty} icon="mcp" title="No MCP servers yet">Add a server, choose the tenants that may use it, and approve its tools. Their calls draw on the same budgets as models.<//>`;
  /** @param {Api.McpServersResponse} response */
  const body = ({ servers, unresponsive }) =>
    servers.length
      ? html`<${Filters}><${Endpoint} /><span class="grow" /><${TimeRange} ranges=${RANGES} /><//>
          <${Unresponsive} edges=${unresponsive} />${calls.notices}
          <${Table} label="Servers" columns=${columns} rows=${servers} rowHref=${(/** @type {Api.McpServerRow} */ { name }) => href(["mcp", name])} />
          <${Age} at=${source.at} />`
      : empty;
  const initial = { dialect: "mcp", replicas: [{ name: "server", region: summary?.regions[0]?.name }] };
  const add = html`<${NewObject} kind="model" title="Add server" needs="administer" attaches="mcp" initial=${initial} onSaved=${(/** @type {string} */ name) => go(["mcp", name])} />`;
  return html`<${Page} title="MCP" subtitle="Tool servers behind one endpoint" actions=${add}>
    <${Loaded} source=${source} children=${body} />
  <//>`;
}
