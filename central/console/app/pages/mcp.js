// The MCP page: the servers behind /mcp, or one of them.
import { html, useState } from "../vendor.js";
import { fmt, href, route, toYaml, useApi } from "../lib.js";
import { Age, Badge, Button, Empty, Filters, Loaded, Page, Table, TimeRange, Unresponsive } from "../ui.js";
import { Server } from "./mcp/server.js";
import { Endpoint, RANGES, ServerState, isPending, useCalls } from "./mcp/parts.js";
import { YamlDialog } from "./models/object.js";

const NEW_SERVER = toYaml({
  models: [{ name: "wiki", owner: "api", dialect: "mcp", replicas: [{ name: "one", region: "REGION", url: "http://HOST:PORT/mcp" }], mcp: { default_price: 0 } }],
});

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
  const [adding, setAdding] = useState(false);
  /** @type {Column<Api.McpServerRow>[]} */
  const columns = [
    { title: "Server", cell: ({ name }) => name },
    { title: "State", cell: ({ edges }) => html`<${ServerState} edges=${edges} />` },
    { title: "Approval", cell: waiting },
    { title: "Tools offered", align: "right", wide: true, cell: ({ tools }) => fmt.count(new Set(tools.filter(({ state }) => state === "approved").map(({ name }) => name)).size) },
    ...calls.columns,
  ];
  const empty = html`<${Empty} icon="mcp" title="No MCP servers yet">Add a server, approve its tools, and allow them in a tenant's <code>mcp</code>. Their calls draw on the same budgets as models.<//>`;
  /** @param {Api.McpServersResponse} response */
  const body = ({ servers, unresponsive }) =>
    servers.length
      ? html`<${Filters}><${Endpoint} /><span class="grow" /><${TimeRange} ranges=${RANGES} /><//>
          <${Unresponsive} edges=${unresponsive} />${calls.notices}
          <${Table} label="Servers" columns=${columns} rows=${servers} rowHref=${(/** @type {Api.McpServerRow} */ { name }) => href(["mcp", name])} />
          <${Age} at=${source.at} />`
      : empty;
  const add = html`<${Button} icon="plus" needs="administer" onClick=${() => setAdding(true)}>Add server<//>`;
  return html`<${Page} title="MCP" subtitle="Tool servers behind one endpoint" actions=${add}>
    <${Loaded} source=${source} children=${body} />
    ${adding && html`<${YamlDialog} title="Add an MCP server" initial=${NEW_SERVER} onClose=${() => setAdding(false)} />`}
  <//>`;
}
