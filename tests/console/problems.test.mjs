// The list of problems during real incidents. SCREENSHOTS names a directory for pictures.
import assert from "node:assert/strict";
import { join } from "node:path";
import { test } from "node:test";
import { addTenant, chat, memberLink } from "./callers.mjs";
import { until, useMesh } from "./harness.mjs";

const mesh = useMesh();
const WINDOW = { width: 1360, height: 860 };
const SLOW = { timeout: 90_000 };
const problems = (ui, state, text) => ui.page.getByRole("list", { name: `${state} problems` }).getByRole("listitem").filter({ hasText: text });
const apply = (objects) => mesh.api("POST", "/v1/apply", { files: [{ name: "incident.yaml", text: JSON.stringify(objects) }] });
const definition = (path) => mesh.api("GET", `/v1/catalog/${path}`);

async function open(t, options) {
  const ui = await mesh.open(t, "#/", options);
  await ui.page.setViewportSize(WINDOW);
  return ui;
}

async function inspect(ui, name) {
  await ui.settle();
  await ui.checkAccessibility();
  if (process.env.SCREENSHOTS) await ui.page.screenshot({ path: join(process.env.SCREENSHOTS, `${name}.png`) });
}

/** Waits for a problem, which must fit the window without scrolling. */
async function atTop(ui, text, name) {
  const problem = problems(ui, "Open", text);
  await problem.waitFor(SLOW);
  const { y, height } = await problem.boundingBox();
  assert.ok(y >= 0 && y + height <= WINDOW.height, `the problem ends at ${y + height} px`);
  await inspect(ui, name);
  return problem;
}

/** Creates a tenant with a key, which calls `model` twice a second until the test ends. Returns the key's secret. */
async function startClient(t, tenant, model) {
  await addTenant(mesh, tenant);
  const { secret } = await mesh.api("POST", "/v1/keys", { name: `${tenant}-agent`, tenant, app: "web", budget: { limit: 500 } });
  const timer = setInterval(() => chat(mesh, secret, { model }).catch((error) => t.diagnostic(error.message)), 500);
  t.after(() => clearInterval(timer));
  return secret;
}

test("a team's admin sees its runaway key and pauses it, and the history leads to its requests", async (t) => {
  await apply({ models: [{ name: "costly", output_cap: 8, price: { input: 1, output: 1, call: 0.25 }, provider: "demo", upstream_model: "demo-large" }] });
  const secret = await startClient(t, "research", "costly");
  const ui = await open(t, { link: await memberLink(mesh, "research", "admin") });
  const surge = await atTop(ui, /research-agent .* a minute/, "runaway-key");
  assert.match(await surge.innerText(), /runs out in \d+ min/);

  await addTenant(mesh, "globex");
  const stranger = await mesh.open(t, "#/problems", { link: await memberLink(mesh, "globex", "admin") });
  await stranger.page.getByText("Nothing needs attention").waitFor();

  await surge.getByRole("link", { name: "Spend by the minute" }).click();
  await ui.page.getByRole("table", { name: "Latest spend" }).getByRole("row", { name: /costly \$[1-9]/ }).waitFor();
  await inspect(ui, "spend-by-minute");
  await ui.go("#/problems");
  await surge.getByRole("button", { name: "Pause research-agent" }).click();
  await until(async () => [401, 403].includes((await chat(mesh, secret)).status));

  const closed = problems(ui, "Closed", "research-agent");
  await closed.waitFor(SLOW);
  await surge.waitFor({ state: "detached" });
  await inspect(ui, "history");
  await closed.getByRole("link", { name: "Its requests" }).click();
  await ui.page.getByRole("table", { name: "Requests" }).getByText("costly").first().waitFor();
});

test("a rejected provider key is named to the operator, and only its effect to a team", async (t) => {
  await apply({
    providers: [{ name: "spare", base_url: (await definition("providers/demo")).base_url, credential: "sk-revoked-credential" }],
    models: [{ name: "hosted", provider: "spare", output_cap: 8, price: { input: 1, output: 1 } }],
  });
  await startClient(t, "support", "hosted");
  const problem = await atTop(await open(t), "Provider spare rejects", "revoked-key");
  await problem.getByRole("link", { name: "Open the provider" }).waitFor();
  const team = await open(t, { link: await memberLink(mesh, "support", "admin"), theme: "dark" });
  assert.doesNotMatch(await (await atTop(team, "hosted", "revoked-key-team")).innerText(), /spare/);
});

test("a lost majority is one problem, and commands name no leader", async (t) => {
  const ui = await open(t);
  ui.allowStatus(503);
  await ui.settle();
  for (const { pid } of mesh.info.nodes.filter((node) => node.role === "central" && node.console !== mesh.url)) {
    t.after(() => process.kill(pid, "SIGCONT"));
    process.kill(pid, "SIGSTOP");
  }
  await atTop(ui, "no contact with a majority", "lost-majority");
  const status = await mesh.cli("status");
  assert.match(status, /^critical .* majority[^]*leader none/);
  assert.doesNotMatch(status, /unavailable|Central node .* does not answer/);
});
