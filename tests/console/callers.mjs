// Tenants, keys and requests that tests of the console set up.

/** Creates a tenant with the app `web`, both owned by the API. */
export async function addTenant(mesh, name) {
  await mesh.api("POST", "/v1/catalog/tenants", { name });
  await mesh.api("POST", "/v1/catalog/apps", { tenant: name, name: "web" });
}

/** Sends a chat request to the first edge. Returns its status, request id and Cache-Status. */
export async function chat(mesh, secret, { content = "Hello", ...fields } = {}) {
  const edge = mesh.info.nodes.find((node) => node.role === "edge");
  const body = JSON.stringify({ model: "demo-large", max_tokens: 8, messages: [{ role: "user", content }], ...fields });
  const response = await fetch(`${edge.plain}/v1/chat/completions`, { method: "POST", headers: { authorization: `Bearer ${secret}`, "content-type": "application/json" }, body });
  await response.text();
  return { status: response.status, id: response.headers.get("x-request-id"), cache: response.headers.get("cache-status") };
}

/** A one-time link that signs in with a role in one tenant, or without one in the whole mesh. */
export async function memberLink(mesh, tenant, role) {
  const { secret } = await mesh.api("POST", "/v1/admin-tokens", { name: `member-${crypto.randomUUID()}`, role, tenant });
  const headers = { authorization: `Bearer ${secret}`, "content-type": "application/json" };
  const response = await fetch(`${mesh.url}v1/console/links`, { method: "POST", headers, body: "{}" });
  if (!response.ok) throw new Error(`no link: ${response.status} ${await response.text()}`);
  return `${mesh.url}#code=${(await response.json()).code}`;
}
