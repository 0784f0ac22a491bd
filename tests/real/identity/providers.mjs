// Signs in to the console and with `portolan auth login`, in Chromium, at two real providers with their default token settings.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { launchBrowser } from "../../console/browser.mjs";
import { startGlewlwyd } from "../peers/oidc/glewlwyd.mjs";
import { CONSOLE, Gateway, approve, check, dir, start, succeeds, until } from "./gateway.mjs";

const NODE_ISSUER = "http://127.0.0.1:9400";
const REDIRECTS = [`${CONSOLE}v1/console/oidc/callback`, "http://localhost:7580/callback"];
const CLIENT = { client_id: "portolan", client_secret: { env: "CLIENT_SECRET" } };

start(["node", `${process.env.OIDC_DIR}/standard.mjs`, "9400", ...REDIRECTS]);
const glewlwyd = await startGlewlwyd(dir, 4593, REDIRECTS);
const gateway = new Gateway({ env: { CLIENT_SECRET: "client-secret" } });
await gateway.serve();
await until(() => fetch(NODE_ISSUER));
const browser = await launchBrowser(dir);

/** @type {(url: string, sign_in: object, members?: object) => Promise<string>} */
const configure = (url, sign_in, members = { claims: { email: ["ann@example.com"] } }) =>
  gateway.apply({ issuers: [{ name: "corp", url, sign_in }], role_bindings: [{ name: "admins", role: "admin", issuer: "corp", ...members }] });

/** Returns the response to `GET /v1/me`, or the error that the console shows. */
async function atConsole(user = "ann") {
  const page = await browser.newPage();
  await page.goto(CONSOLE);
  await page.getByRole("link", { name: "Continue with corp" }).click();
  const failure = page.getByText("Sign-in failed");
  await approve(page, user, () => page.url().startsWith(CONSOLE) && failure.or(page.getByRole("navigation")).first().isVisible());
  const result = (await failure.isVisible()) ? await failure.innerText() : await page.evaluate(async () => (await fetch("v1/me")).text());
  await page.close();
  return result;
}

/** Returns the output of `portolan auth login`. */
async function atCommand(options = "") {
  const [login, page] = [gateway.login(options), await browser.newPage()];
  const link = () => login.output.match(/^Open (\S+) /m)?.[1];
  try {
    await until(() => link() || login.exitCode !== null);
    if (link()) await page.goto(link());
    await approve(page, "ann", () => login.exitCode !== null);
  } finally {
    login.kill();
    await page.close();
  }
  return login.done;
}

await configure(NODE_ISSUER, CLIENT);
await check("oidc-provider: the console, by an email address", async () => assert.match(await atConsole(), /"display_name":"ann@example.com".*"admin"/));
await check("a user without a role is named", async () => assert.match(await atConsole("bob"), /bob@example.com \(user:corp:bob\) has no role/));
await check("oidc-provider: login without the device flow", async () => assert.match(await atCommand(), /on this machine.*ann@example.com.*admin of/s));
await check("a change is audited under the readable name", async () => {
  await succeeds(gateway.run("auth tokens create dashboards --role viewer"));
  assert.match(await succeeds(gateway.run("audit list --actor ann@example.com --category change")), /ann@example.com \(user:corp:ann\)/);
});
await check("logout ends a copy of the session", async () => {
  const PORTOLAN_TOKEN = readFileSync(".config/portolan/contexts.toml", "utf8").match(/access_token = "(.*)"/)[1];
  const whoami = () => new Gateway({ env: { PORTOLAN_TOKEN } }).run("auth status --admin 127.0.0.1:7500 --ca data/pki/ca.pem");
  await succeeds(whoami());
  await succeeds(gateway.run("auth", "logout"));
  assert.match(await whoami().done, /not valid/);
});
await check("the stored secret does not follow the issuer to another URL", () =>
  assert.rejects(configure(glewlwyd.url, { client_id: "portolan" }), /sign_in.client_secret/));

for (const [mistake, url, change, expected] of [
  ["secret", NODE_ISSUER, { client_secret: "mistyped" }, /invalid_client.*sign_in.client_secret/],
  ["scope", NODE_ISSUER, { scopes: ["payroll"] }, /invalid_scope.*sign_in.scopes/],
  ["issuer", `${NODE_ISSUER}/`, {}, /names another .?issuer.?, http:\/\/127.0.0.1:9400;/],
  ["secret at Glewlwyd", glewlwyd.url, { client_secret: "mistyped" }, /sign_in.client_secret/],
]) {
  await check(`a wrong ${mistake} is named by the console and by login`, async () => {
    await configure(url, { ...CLIENT, ...change });
    assert.match(await atConsole(), expected);
    assert.match(await atCommand("--flow browser"), expected);
  });
}

await configure(NODE_ISSUER, { client_id: "public" }, { groups: ["ann-team"] });
await check("oidc-provider: the console without a secret, by a group", async () => assert.match(await atConsole(), /"ann-team".*"admin"/));
await check("oidc-provider: login by the device flow", async () => assert.match(await atCommand(), /confirm the code.*admin of/s));

await configure(glewlwyd.url, CLIENT);
await check("Glewlwyd: the console, by the subject that the first attempt shows", async () => {
  const [refusal, named] = [await atConsole(), /Ann Example \(user:corp:(\w+)\)/];
  assert.match(refusal, named);
  await configure(glewlwyd.url, CLIENT, { subjects: [refusal.match(named)[1]] });
  assert.match(await atConsole(), /"display_name":"Ann Example".*"admin"/);
});
await check("Glewlwyd: login", async () => assert.match(await atCommand(), /Ann Example.*admin of/s));
await check("no secret is in the log or the data", async () => {
  assert.equal(await start(["grep", "-rlE", "client-secret|portolan-session-", "data"]).done, "");
  assert.doesNotMatch(gateway.server.output, /client-secret|portolan-session-/);
});
await browser.close();
process.exit();
