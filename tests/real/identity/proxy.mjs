// Makes every auxiliary HTTP call from a network namespace that reaches only Squid, with Debian's rules and a password.
// The services listen on Squid's loopback, only Squid knows their names, and nodes have their CA only in `upstream_authorities`.
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { CONSOLE, Gateway, check, dir, start, succeeds, until } from "./gateway.mjs";
import { SERVICES, seen, signToken, startServices } from "./services.mjs";

const PROXY = "10.99.0.1:3128";
const KEY = "sk-0123456789abcdef0123456789";
const HOSTS = Object.keys(SERVICES).map((name) => `${name}.test`);

/** @param {string} script */
const shell = (script) => succeeds(start(["sh", "-ec", script]));
/** @param {string} url */
const behind = (url) => ({ HTTP_PROXY: url, HTTPS_PROXY: url });
/** @param {RegExp} request */
const arrives = (request) => until(() => seen.some((line) => request.test(line)), { timeout: 30_000, what: String(request) });

const inner = start(["unshare", "--net", "sh", "-c", "echo ready; exec cat"]);
await until(() => inner.output === "ready\n");
const prefix = ["nsenter", `--net=/proc/${inner.pid}/ns/net`];
await shell(`
  ip link add outer type veth peer name inner netns ${inner.pid}
  ip address add 10.99.0.1/30 dev outer; ip link set outer up
  ${prefix.join(" ")} sh -ec 'ip address add 10.99.0.2/30 dev inner; ip link set inner up; ip link set lo up'
  new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1'
  $new -subj /CN=ca -keyout ca.key -out ca.pem
  $new -subj /CN=services -keyout tls.key -out tls.pem -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:false \
    -addext subjectAltName=${HOSTS.map((host) => `DNS:${host}`)}
  echo "me:$(openssl passwd -apr1 proxy-password)" >passwords
  echo 127.0.0.1 ${HOSTS.join(" ")} >hosts; echo token >token; echo id:secret >bucket-key; echo 'models: [{name: m, provider: openai}]' >models.yaml`);
startServices({ key: readFileSync("tls.key"), cert: readFileSync("tls.pem") });
const ownRules = `auth_param basic program /usr/lib/squid/basic_ncsa_auth ${dir}/passwords
acl known proxy_auth REQUIRED
http_access allow known
hosts_file ${dir}/hosts
dns_nameservers 127.0.0.1
visible_hostname proxy
pid_filename none
access_log none
cache_log /dev/null
pinger_enable off`;
writeFileSync("squid.conf", readFileSync("/etc/squid/squid.conf", "utf8").replace(/^include .*/m, ownRules));
const squid = start(["squid", "-N", "-d1", "-n", "portolantest", "-f", `${dir}/squid.conf`]);
await until(() => squid.output.includes("Accepting HTTP"));

const central = `upstream_authorities = "ca.pem"
vault = { url = "https://vault.test", token_file = "token", prefix = "secret" }
usage.clickhouse = { url = "https://clickhouse.test" }
webhooks = [{ name = "tls", url = "https://webhook.test", format = "slack" }, { name = "plain", url = "http://webhook.test", format = "slack" }]
traces = { endpoint = "https://grpc.test", protocol = "grpc" }`;
const edge = `upstream_authorities = "ca.pem"
traces = { endpoint = "https://traces.test" }
bucket = { name = "files", endpoint = "https://bucket.test", credential_file = "bucket-key" }
placement = { nodes = [{ name = "gpu", gpus = 1 }], gpu_gb = 80, webhook = { url = "https://placement.test", token_file = "token" } }`;
const providers = [
  { name: "vault", credential: { vault: "secret/model#key" }, status_feed: { url: "https://status.test", components: ["API"] } },
  { name: "oauth", credential: "id:secret", auth: { scheme: "oauth2", token_url: "https://oauth.test" } },
  { name: "entra", auth: { scheme: "azure_identity" } },
].map((provider) => ({ ...provider, base_url: `https://model.test/${provider.name}` }));
const priced = { price: { input: 1, output: 1 }, output_cap: 16 };
const issuers = [
  { name: "corp", url: "https://issuer.test", sign_in: { client_id: "portolan", client_secret: "client-secret" } },
  { name: "plain", url: "http://issuer.test", allow_http: true, sign_in: { client_id: "portolan", audience: "admin" } },
].map((issuer) => ({ ...issuer, audiences: ["llm"], clients: [{ name: "all", tenant: "acme", app: "app" }] }));
const config = {
  tenants: [{ name: "acme", guardrails: ["names"], mcp: { tools: ["*/*"] } }],
  apps: [{ tenant: "acme", name: "app" }],
  keys: [{ name: "k", tenant: "acme", app: "app", secret: KEY }],
  guardrails: [{ name: "names", external: { api: "presidio", url: "https://guard.test", region: "local", timeout_ms: 10_000 } }],
  providers: [...providers, { name: "tools", dialect: "mcp", base_url: "https://tools.test/mcp", credential: "id:secret", auth: { scheme: "oauth2", token_url: "https://exchange.test" } }],
  models: [
    ...providers.map(({ name }) => ({ name, provider: name, ...priced })),
    { name: "placed", ...priced, serving: { placement: { weights_gb: 1 } } },
    { name: "tools", dialect: "mcp", provider: "tools", mcp: { forward: { token: "exchange" } } },
  ],
  issuers,
  role_bindings: issuers.map(({ name }) => ({ name, role: "admin", issuer: name, subjects: ["ann"] })),
};
const azure = { AZURE_AUTHORITY_HOST: "entra.test", AZURE_FEDERATED_TOKEN_FILE: "token", AZURE_TENANT_ID: "t", AZURE_CLIENT_ID: "c" };
const env = { ...behind(`http://me:proxy-password@${PROXY}`), ...azure, PORTOLAN_IDENTITY_ORIGINS: "https://model.test" };
const gateway = new Gateway({ env, prefix });
const commands = new Gateway({ env: { ...env, SSL_CERT_FILE: "ca.pem" }, prefix });

/** @type {(path: string, key: string, body?: object) => Promise<Response>} */
function call(path, key, body) {
  const headers = { authorization: `Bearer ${key}`, "content-type": "application/json", accept: "application/json, text/event-stream" };
  return fetch(`http://10.99.0.2:8080/${path}`, { method: body ? "POST" : "GET", headers, body: JSON.stringify(body) });
}

await gateway.serve({ config, central, edge });
for (const [model, credential] of [["vault", "sk-from-vault"], ["oauth", "issued"], ["entra", "issued"]]) {
  await check(`a provider's credential from ${model}`, async () => {
    const response = await call("v1/chat/completions", KEY, { model, messages: [{ role: "user", content: "hello" }] });
    assert.equal(response.status, 200, await response.text());
    await arrives(new RegExp(`model.test/${model}/.* Bearer ${credential}$`));
  });
}
for (const { name, url } of issuers) {
  await check(`signing keys of ${url}`, () => until(async () => (await call("v1/models", signToken({ iss: url, aud: "llm" }))).ok));
  await check(`login at ${url}`, async () => assert.match(await succeeds(commands.login(`--issuer ${name} --flow device`)), /admin of/));
}
await check("the console's sign-in", async () =>
  assert.match(await start([...prefix, "curl", "-si", `${CONSOLE}v1/console/oidc/start?issuer=corp`]).done, /location: https:..issuer.test/));
await check("a status feed", () => until(() => gateway.server.output.includes("API: major_outage")));
await check("doctor", async () => assert.match(await commands.run("doctor --mesh data").done, /responds at model.test.*issuer corp responds/s));

await call("v1/files", KEY);
const params = { protocolVersion: "2025-11-25", capabilities: {}, clientInfo: { name: "test", version: "1" } };
await call("mcp/tools", signToken({ iss: issuers[0].url, aud: "llm" }), { jsonrpc: "2.0", id: 1, method: "initialize", params });
const { secret } = JSON.parse(await succeeds(commands.run("auth tokens create test --role admin --json --mesh data")));
await start([...prefix, "curl", "--oauth2-bearer", secret, "--json", '{"url": "https://listing.test"}', `${CONSOLE}v1/server-models`]).done;
for (const words of [
  "latch provider:vault --model vault --mesh data",
  "placement apply --no-wait --mesh data",
  "prices import m -f models.yaml --from https://prices.test/api.json",
  "up --port 0 --upstream https://upstream.test",
]) {
  await commands.run(words).done;
}
const expected = [...HOSTS.filter((host) => host !== "acme.test").map((host) => `https://${host}`), "http://webhook.test", "https://issuer.test/userinfo", "https://exchange.test/.*subject_token"];
await Promise.all(expected.map((url) => check(`a request reaches ${url}`, () => arrives(new RegExp(`^${url}`)))));

for (const [mistake, url, named] of [
  ["password", `http://me:mistyped@${PROXY}`, /issuer.test:443: the proxy 10.99.0.1:3128 answered 407/],
  ["port", "http://10.99.0.1:3129", /the proxy 10.99.0.1:3129 failed/],
  ["scheme", `socks5://${PROXY}`, /HTTPS_PROXY is not a proxy URL/],
]) {
  await check(`a proxy with a wrong ${mistake} is named`, async () => {
    await gateway.kill();
    gateway.env = { ...env, ...behind(url) };
    await gateway.serve({ config, central, edge });
    const output = await commands.login("--issuer corp --flow device").done;
    assert.match(output, named);
    assert.doesNotMatch(output + gateway.server.output, /mistyped/);
  });
}
await check("a request reaches the ACME directory", async () => {
  await gateway.kill();
  gateway.env = env;
  await gateway.serve({ config, central, edge, options: "--acme-domain api.example.com --acme-directory https://acme.test --acme-accept-terms" });
  await arrives(/^https:..acme.test/);
});
process.exit();
