// Follows the guide to personal keys on three edges, with oidc-provider, Chromium, Claude Code and Codex.
import assert from "node:assert/strict";
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { Tab, launchBrowser } from "../../console/browser.mjs";
import { Mesh } from "../../console/mesh.mjs";
import { approve, check, dir, start, succeeds, until } from "./gateway.mjs";

const ISSUER = "http://127.0.0.1:9400";
const ANSWER = "Ahoy from the model";
const { AGENTS, OIDC_DIR, PORTOLAN, SCREENSHOTS } = process.env;
const CLAUDE = `${AGENTS}/@anthropic-ai/claude-code-linux-x64/claude --print Hello`;
const CODEX_OFF = ["analytics.enabled", "feedback.enabled", "check_for_update_on_startup", "features.plugins"];
const CODEX = `${AGENTS}/.bin/codex exec --skip-git-repo-check ${CODEX_OFF.map((name) => `--config ${name}=false`).join(" ")} Hello`;
const QUIET = { CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC: "1", DISABLE_TELEMETRY: "1", DISABLE_AUTOUPDATER: "1", DO_NOT_TRACK: "1" };

createServer(async (request, response) => {
  const { stream } = await json(request).catch(() => ({}));
  const choice = { index: 0, [stream ? "delta" : "message"]: { role: "assistant", content: ANSWER }, finish_reason: "stop" };
  const body = JSON.stringify({ id: "c", model: "coder", choices: [choice], usage: { prompt_tokens: 1, completion_tokens: 1 } });
  response.setHeader("content-type", stream ? "text/event-stream" : "application/json").end(stream ? `data: ${body}\n\ndata: [DONE]\n\n` : body);
}).listen(9401, "127.0.0.1");

const mesh = new Mesh();
process.on("exit", () => mesh.process?.kill());
await mesh.start();
const edges = mesh.info.nodes.filter((node) => node.role === "edge").map((node) => node.plain);
assert.equal(edges.length, 3);
start(["node", `${OIDC_DIR}/standard.mjs`, "9400", `${mesh.url}v1/console/oidc/callback`, "http://localhost:7580/callback"]);
await until(() => fetch(ISSUER));
const config = {
  tenants: [{ name: "eng" }],
  issuers: [{ name: "corp", url: ISSUER, sign_in: { client_id: "portolan", client_secret: "client-secret" } }],
  role_bindings: [{ name: "leads", role: "admin", tenant: "eng", issuer: "corp", subjects: ["lead"] }],
  providers: [{ name: "mock", base_url: "http://127.0.0.1:9401", credential: "sk-mock" }],
  models: ["coder", "other"].map((name) => ({ name, provider: "mock", price: { input: 0, output: 0, call: 10 } })),
};
await mesh.api("POST", "/v1/apply", { files: [{ name: "eng.yaml", text: JSON.stringify(config) }] });
symlinkSync(PORTOLAN, "portolan");
symlinkSync(`${mesh.info.operator}/ca.pem`, "ca.pem");
const browser = await launchBrowser(dir);

const guide = readFileSync(new URL("../../../docs/guides/personal-keys.md", import.meta.url), "utf8").replaceAll("gateway.example.com:7500", mesh.info.admin[0]);
/** The guide's command that contains `words`. @param {string} words */
const documented = (words) => guide.split("\n").find((line) => /^(portolan|\()/.test(line) && line.includes(words));

/** Runs a script in the user's own home directory. @param {string} user @param {string} script */
function shell(user, script) {
  mkdirSync(`${user}/.codex`, { recursive: true });
  return start(["sh", "-ec", `exec </dev/null\n${script}`], { ...QUIET, HOME: `${dir}/${user}`, PATH: `${dir}:${process.env.PATH}` });
}

/** Runs a command that signs in, and returns its output. @param {string} user @param {string} script */
async function signingIn(user, script) {
  const child = shell(user, script);
  const page = await browser.newPage();
  await page.goto(await until(() => child.output.match(/^Open (\S+) /m)[1]));
  await approve(page, user, () => child.exitCode !== null, mesh.url);
  await page.close();
  return child.done;
}

/** @param {string} user */
async function atConsole(user) {
  const tab = await Tab.open(browser, new URL(mesh.url).origin);
  await tab.page.goto(mesh.url);
  await tab.page.getByRole("link", { name: "Continue with corp" }).click();
  await approve(tab.page, user, () => tab.page.getByRole("navigation").first().isVisible(), mesh.url);
  tab.page.setDefaultTimeout(20_000);
  // Those so far are of the provider's pages.
  tab.problems.length = 0;
  return tab;
}

/** @param {Tab} tab @param {string} name */
async function inspect(tab, name) {
  await tab.settle();
  if (SCREENSHOTS) await tab.page.screenshot({ path: `${SCREENSHOTS}/${name}.png`, fullPage: true });
  await tab.checkAccessibility();
}

/** Sends a request that costs $10, in another person's name. @param {string} key */
async function call(key, edge = edges[0], model = "coder") {
  const headers = { authorization: `Bearer ${key}`, "content-type": "application/json", "x-portolan-user": "bob@example.com" };
  const body = JSON.stringify({ model, user: "bob", messages: [{ role: "user", content: "Hello" }] });
  const response = await fetch(`${edge}/v1/chat/completions`, { method: "POST", headers, body });
  await response.text();
  return response.status;
}

/** @param {string} key @param {number} status */
const everywhere = async (key, status) => (await Promise.all(edges.map((edge) => call(key, edge)))).every((got) => got === status);
/** @param {string} key @param {number} status */
const known = (key, status = 200) => Promise.all(edges.map((edge) => until(async () => (await fetch(`${edge}/v1/models`, { headers: { "x-api-key": key } })).status === status)));
/** @param {string} script */
const asLead = (script) => succeeds(shell("lead", script));
/** @param {string} text */
const secretIn = (text) => text.match(/sk-portolan-\w+/)[0];
const LOGIN = `portolan auth login --admin ${mesh.info.admin[0]} --ca ca.pem`;
const keys = {};

await signingIn("lead", LOGIN);
await asLead(documented("people enable"));
const ann = await atConsole("ann");

await check("Ann gets a key in the console, and runs Claude Code with its settings", async () => {
  await ann.page.getByRole("button", { name: "New key" }).click();
  const settings = await ann.page.getByRole("dialog").getByText(/ANTHROPIC_BASE_URL=http:/).innerText();
  keys.ann = secretIn(settings);
  await inspect(ann, "new-key");
  await ann.page.getByRole("button", { name: "Done" }).click();
  assert.match(await succeeds(shell("ann", settings.replace(/^claude$/m, CLAUDE))), new RegExp(ANSWER));
});
await check("Bob gets a key with one command, and runs Codex and Claude Code", async () => {
  await signingIn("bob", documented("people key"));
  const settings = readFileSync("bob/.portolan-key", "utf8");
  keys.bob = secretIn(settings);
  writeFileSync("bob/.codex/config.toml", settings.match(/(?<=^# {3}).*/gm).join("\n"));
  for (const agent of [CODEX, CLAUDE]) assert.match(await succeeds(shell("bob", `. ~/.portolan-key; ${agent}`)), new RegExp(ANSWER));
  assert.equal(await call(keys.bob, edges[0], "other"), 403);
});
await check("someone outside the group gets none", async () => assert.match(await signingIn("eve", documented("people key")), /has no role/));
await check("Ann reaches her limit, also with a further key, while Bob goes on", async () => {
  let sent = 0;
  await until(async () => (await call(keys.ann, edges[sent++ % 3])) === 402);
  await signingIn("ann", documented("people key"));
  const further = secretIn(readFileSync("ann/.portolan-key", "utf8"));
  await known(further);
  assert.ok(await everywhere(further, 402));
  assert.match(await shell("ann", `. ~/.portolan-key; ${CLAUDE}`).done, /budget/);
  assert.match(await succeeds(shell("bob", `. ~/.portolan-key; ${CODEX}`)), new RegExp(ANSWER));
});
await check("no other key charges Bob, and the admin sees spend by name", async () => {
  const shared = secretIn(await asLead("portolan keys create shared --app personal-keys"));
  await known(shared);
  assert.ok(await everywhere(shared, 200));
  await until(async () => /ann@example.com +\$100\S* of \$100.*bob@example.com +\$30\S* of \$100/s.test(await asLead(documented("people list"))));
  await until(async () => /ann@example.com +10 /.test(await asLead(documented("--by user"))));
});
await check("each engineer sees only their own spend and requests", async () => {
  await ann.page.reload();
  await ann.page.getByText("is exhausted").waitFor();
  assert.equal(await ann.page.getByText(/^req_/).count(), 10);
  await inspect(ann, "my-keys");
  await ann.close();
  assert.match(await succeeds(shell("bob", "portolan people me")), /\$30\S* of \$100/);
  assert.match(await shell("bob", documented("--by user")).done, /lacks the permission/);
});
await check("a raised budget keeps what Ann has spent", async () => {
  await asLead(documented("people budget"));
  let served = 0;
  while (served < 30 && (await call(keys.ann, edges[served % 3])) === 200) served++;
  assert.equal(served, 15);
});
await check("the admin changes the terms and a budget in the console", async () => {
  const lead = await atConsole("lead");
  await lead.go("#/tenants/eng?tab=people");
  await lead.page.getByRole("button", { name: "Edit personal keys" }).click();
  await lead.page.getByLabel("Budget per person").fill("120");
  await inspect(lead, "terms");
  await lead.page.getByRole("button", { name: "Save" }).click();
  await lead.page.getByText("$30.00 of $120.00").waitFor();
  await lead.page.getByRole("row", { name: /ann@/ }).getByRole("button", { name: "Budget" }).click();
  await lead.page.getByLabel("Limit").fill("300");
  await lead.page.getByRole("button", { name: "Save" }).click();
  await lead.page.getByText("$250.00 of $300.00").waitFor();
  await inspect(lead, "people");
  await lead.go("#/spend?by=user");
  await lead.page.getByRole("row", { name: /ann@example.com/ }).first().waitFor();
  await lead.close();
});
await check("Bob is refused at every edge within 2 s of his removal, and cannot return", async () => {
  const began = Date.now();
  const removal = asLead(documented("people remove"));
  await known(keys.bob, 401);
  const elapsed = Date.now() - began;
  console.log(`refused at three edges ${elapsed} ms after the command started`);
  await removal;
  assert.ok(elapsed < 2_000 && (await everywhere(keys.bob, 401)));
  assert.match(await shell("bob", "portolan people me").done, /not valid/);
  assert.match(await signingIn("bob", documented("people key")), /has no role/);
  assert.equal(await call(keys.ann), 200);
});
await check("keys lapse, and a sign-in renews them", async () => {
  for (const [lifetime, status] of [["1s", 401], ["1d", 200]]) {
    await asLead(`portolan people enable --lifetime ${lifetime}`);
    if (status === 200) await signingIn("ann", LOGIN);
    await known(keys.ann, status);
  }
});
await browser.close();
await mesh.stop();
process.exit();
