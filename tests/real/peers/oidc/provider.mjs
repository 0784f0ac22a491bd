// An OpenID Connect provider for tests: node provider.mjs PORT KEYS_FILE
//
// Each start signs with the first key of KEYS_FILE and publishes all of them. A missing file gets a new key.
// `node provider.mjs --rotate KEYS_FILE` puts a new key first. Every request is logged as a line.
//
// Clients: `search` (secret `search-secret`; client credentials) and `portolan-cli` (public; device flow, and the code flow for a console on loopback).
// Any login name and password are accepted. The user NAME is in the groups `staff` and `NAME-team`.
import { generateKeyPairSync, randomUUID } from "node:crypto";
import { existsSync, readFileSync, writeFileSync } from "node:fs";

const [port, keysFile] = process.argv.slice(2);
const keys = existsSync(keysFile) ? JSON.parse(readFileSync(keysFile, "utf8")) : [];
if (keys.length === 0 || port === "--rotate") {
  const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
  keys.unshift({ ...privateKey.export({ format: "jwk" }), kid: randomUUID(), use: "sig", alg: "RS256" });
  writeFileSync(keysFile, JSON.stringify(keys));
}
if (port === "--rotate") process.exit(0);

const { default: Provider } = await import("oidc-provider");
const groups = (name) => ["staff", `${name}-team`];
const ADMIN_API = "https://admin.example.com";

const provider = new Provider(`http://127.0.0.1:${port}`, {
  jwks: { keys },
  cookies: { keys: [randomUUID()] },
  clients: [
    {
      client_id: "search",
      client_secret: "search-secret",
      grant_types: ["client_credentials"],
      response_types: [],
      redirect_uris: [],
    },
    {
      client_id: "portolan-cli",
      token_endpoint_auth_method: "none",
      // A native client's redirect to loopback may have any port.
      application_type: "native",
      grant_types: ["urn:ietf:params:oauth:grant-type:device_code", "refresh_token", "authorization_code"],
      response_types: ["code"],
      redirect_uris: ["http://127.0.0.1/v1/console/oidc/callback"],
    },
  ],
  findAccount: (_context, name) => ({ accountId: name, claims: () => ({ sub: name }) }),
  extraTokenClaims: (_context, token) => (token.accountId ? { groups: groups(token.accountId) } : undefined),
  // The scope `brief` gives a token of two seconds.
  ttl: { ClientCredentials: (_context, token) => (token.scope?.includes("brief") ? 2 : 600) },
  features: {
    clientCredentials: { enabled: true },
    deviceFlow: { enabled: true },
    revocation: { enabled: true },
    resourceIndicators: {
      defaultResource: (_context, client) => (client.clientId === "portolan-cli" ? ADMIN_API : undefined),
      useGrantedResource: () => true,
      getResourceServerInfo: (_context, audience) => ({ audience, scope: "chat brief", accessTokenFormat: "jwt" }),
    },
  },
});

provider.use(async (context, next) => {
  console.log(`${context.method} ${context.path}`);
  await next();
  // The built-in pages would load a font from the internet.
  if (typeof context.body === "string") context.body = context.body.replaceAll(/@import url\([^)]*\);/g, "");
});
provider.listen(Number(port), "127.0.0.1");
