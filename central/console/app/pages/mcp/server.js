// One MCP server: its tools, the callers that may use it, and its state at each edge.
import { html, useEffect, useState } from "../../vendor.js";
import { ApplyTo, ObjectActions } from "../../editor.js";
import { api, fmt, go, href, now, path, route, setQuery, useAction, useApi } from "../../lib.js";
import { Age, Button, ErrorNotice, Loaded, Notice, Page, Section, Table, Tabs, Unresponsive } from "../../ui.js";
import { References } from "../guardrails/references.js";
import { sentenceCase } from "../models/parts.js";
import { Endpoint, ServerState } from "./parts.js";
import { Tools } from "./tools.js";

const TABS = [
  { value: "tools", label: "Tools", view: Tools },
  { value: "access", label: "Access", view: Access },
  { value: "edges", label: "Edges", view: Edges },
];

/** @param {{name: string}} props */
export function Server({ name }) {
  const { value, view } = TABS.find((tab) => tab.value === route.value.query.tab) ?? TABS[0];
  // A new server's tools arrive within moments.
  const [isFetched, setFetched] = useState(false);
  /** @type {Resource<Api.McpServersResponse>} */
  const source = useApi("/v1/mcp/servers", { server: name }, { every: isFetched ? 15_000 : 1500 });
  useEffect(() => setFetched(!!source.data?.servers[0]?.edges.some(({ protocol, error }) => protocol ?? error)), [source.data]);
  const model = useApi(path`/v1/catalog/models/${name}`).data;
  const fetching = useAction(() => api.get("/v1/mcp/servers", { server: name, refresh: true }).then(source.reload));
  const actions = html`<${Button} icon="refresh" busy=${fetching.busy} onClick=${fetching.run}>Fetch tools<//>
    <${Button} href=${href("spend", { model: name, view: "receipts" })}>Charges<//>`;
  /** @param {Api.McpServersResponse} response */
  const body = ({ servers: [server], unresponsive }) => {
    const failed = server.edges.find(({ error }) => error);
    return html`<div class="row"><${ServerState} edges=${server.edges} /><${Age} at=${source.at} /><span class="grow" /><${Endpoint} server=${name} /></div>
      ${model && html`<${ObjectActions} kind="model" object=${model} effect="Clients lose its tools." onDeleted=${() => go("mcp")} />`}
      <${Unresponsive} edges=${unresponsive} />
      ${failed && html`<${Notice} tone="warn" title="${failed.edge} could not fetch the server's lists"><p class="error-text">${failed.error}</p><//>`}
      <${Tabs} label="View" value=${value} options=${TABS} onValue=${(/** @type {string} */ tab) => setQuery({ tab, tool: undefined })} />
      <${view} server=${server} />`;
  };
  return html`<${Page} title=${name} back=${{ href: href("mcp"), label: "MCP" }} actions=${source.data && actions}>
    <${ErrorNotice} error=${fetching.error} /><${Loaded} source=${source} children=${body} />
  <//>`;
}

/** @param {{server: Api.McpServerRow}} props */
function Access({ server: { name } }) {
  /** @type {Column<import("../guardrails/references.js").Reference>[]} */
  const columns = /** @type {const} */ (["tools", "prompts", "resources"]).map((list) => ({
    title: sentenceCase(list),
    cell({ mcp }) {
      const patterns = mcp?.[list]?.filter((pattern) => [name, "*"].includes(String(pattern).split("/")[0]));
      return patterns?.length ? html`<code class="wrap">${patterns.join(", ")}</code>` : html`<span class="muted">None</span>`;
    },
  }));
  const empty = "Nobody may use this server yet.";
  return html`<${Section} title="Allow-lists" actions=${html`<${ApplyTo} what="mcp" name=${name} />`}>
    <${References} label="Allow-lists" uses="mcp:${name}" kinds=${["tenant", "app", "key"]} columns=${columns} empty=${empty} />
    <p class="muted small">An app or key inherits its tenant's list, and its own can only narrow that. Residency and the server's own list of tenants apply too.</p>
  <//>`;
}

/** @param {{server: Api.McpServerRow}} props */
function Edges({ server: { edges } }) {
  /** @param {string} title @param {"prompts" | "resources" | "skipped"} field @returns {Column<Api.McpEdgeRow>} */
  const count = (title, field) => ({ title, align: "right", wide: true, cell: (row) => fmt.count(row.protocol ? row[field] : null) });
  /** @type {Column<Api.McpEdgeRow>[]} */
  const columns = [
    { title: "Edge", cell: (row) => row.edge },
    { title: "State", cell: (row) => html`<span class="wrap"><${ServerState} edges=${[row]} /> <span class="muted">${row.error}</span></span>` },
    { title: "Revision", wide: true, cell: (row) => row.protocol ?? fmt.UNKNOWN },
    { title: "Fetched", cell: (row) => fmt.ago(row.fetched_at, now.value) },
    count("Prompts", "prompts"),
    count("Resources", "resources"),
    count("Invalid items", "skipped"),
  ];
  return html`<${Table} label="Edges" columns=${columns} rows=${edges} empty="No edge has reported on this server" />`;
}
