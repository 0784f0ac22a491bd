// An MCP server of revision 2025-11-25 on loopback, without sessions, whose tools a test can change.
import { once } from "node:events";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";

/** Serves `descriptions`, by tool, until the test `t` ends. Returns its URL, and a function that stops it sooner. */
export async function serveTools(t, descriptions) {
  const inputSchema = { type: "object", properties: { page: { type: "string" } } };
  const server = createServer(async (request, response) => {
    if (request.method !== "POST") return response.writeHead(405).end();
    const { id, method } = await json(request);
    if (id === undefined) return response.writeHead(202).end();
    const result = {
      initialize: { protocolVersion: "2025-11-25", capabilities: { tools: {} }, serverInfo: { name: "wiki", version: "1" } },
      "tools/list": { tools: Object.entries(descriptions).map(([name, description]) => ({ name, description, inputSchema })) },
      "tools/call": { content: [{ type: "text", text: "Done" }] },
    }[method];
    const outcome = result ? { result } : { error: { code: -32601, message: "Method not found" } };
    response.setHeader("content-type", "application/json").end(JSON.stringify({ jsonrpc: "2.0", id, ...outcome }));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const stop = () => server.close().closeAllConnections();
  t.after(stop);
  return { url: `http://127.0.0.1:${server.address().port}/mcp`, stop };
}

/** Calls a tool through the first edge. Returns whether it ran. */
export async function callTool(mesh, secret, server, name) {
  const edge = mesh.info.nodes.find((node) => node.role === "edge");
  const [method, revision] = ["tools/call", "2026-07-28"];
  const _meta = { "io.modelcontextprotocol/protocolVersion": revision, "io.modelcontextprotocol/clientCapabilities": {} };
  const headers = { authorization: `Bearer ${secret}`, "content-type": "application/json", accept: "application/json, text/event-stream" };
  const response = await fetch(`${edge.plain}/mcp/${server}`, {
    method: "POST",
    headers: { ...headers, "mcp-protocol-version": revision, "mcp-method": method, "mcp-name": name },
    body: JSON.stringify({ jsonrpc: "2.0", id: 1, method, params: { name, arguments: {}, _meta } }),
  });
  return (await response.text()).includes('"Done"');
}
