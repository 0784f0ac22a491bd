// oidc-provider with its default token settings: node standard.mjs PORT REDIRECT_URI...
//
// Access tokens are opaque, and an ID token has only `sub`. Any login name and password are accepted.
// Clients: `portolan` (secret `client-secret`; only the code flow) and `public` (no secret; also the device flow).
import Provider from "oidc-provider";

const [port, ...redirect_uris] = process.argv.slice(2);
const grant_types = ["authorization_code", "urn:ietf:params:oauth:grant-type:device_code"];
const provider = new Provider(`http://127.0.0.1:${port}`, {
  clients: [
    { client_id: "portolan", client_secret: "client-secret", redirect_uris, scope: "openid email groups" },
    { client_id: "public", token_endpoint_auth_method: "none", redirect_uris, grant_types },
  ],
  scopes: ["openid", "payroll"],
  claims: { email: ["email", "email_verified"], groups: ["groups"] },
  findAccount: (_context, sub) => ({
    accountId: sub,
    claims: () => ({ sub, email: `${sub}@example.com`, email_verified: true, groups: [`${sub}-team`, ...(["ann", "bob"].includes(sub) ? ["engineers"] : [])] }),
  }),
  features: { deviceFlow: { enabled: true } },
});
provider.listen(Number(port), "127.0.0.1");
