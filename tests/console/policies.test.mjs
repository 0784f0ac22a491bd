// The Cache, Guardrails and MCP pages. Each flow checks its effect on real requests.
import assert from "node:assert/strict";
import { test } from "node:test";
import { addTenant, chat, memberLink } from "./callers.mjs";
import { byMouseAndKeyboard, until, useMesh } from "./harness.mjs";
import { callTool, serveTools } from "./mcp-server.mjs";

const MARKUP = "<img src=x onerror=console.error(1)>";
const RULES = [
  { name: "mail", detect: "email", action: "mask", replacement: "[MAIL]" },
  { name: "codename", words: ["bluebird"], action: "block" },
];

const mesh = useMesh();
const button = (scope, name) => scope.getByRole("button", { name, exact: true });
const link = (ui, name) => ui.page.getByRole("link", { name, exact: true });
const dialog = (ui) => ui.page.locator("dialog");
const drawer = (ui) => ui.page.locator(".drawer");
const row = (ui, table, pattern) => ui.page.getByRole("table", { name: table, exact: true }).getByRole("row", { name: new RegExp(pattern) });
const add = (kind, object) => mesh.api("POST", `/v1/catalog/${kind}s`, object);
const regions = () => [...new Set(mesh.info.nodes.map((node) => node.region))];
/** The keyboard's run also covers the dark theme. */
const viewFor = (input) => ({ input, theme: input === "mouse" ? "light" : "dark" });

async function edgesAreCurrent() {
  const { epoch } = await mesh.api("GET", "/v1/catalog/tenants?limit=1");
  await until(async () => (await mesh.api("GET", "/v1/status")).edges.every((edge) => edge.epoch >= epoch));
}

/** Adds a tenant and a key of the same name, and returns the key's secret once it works. */
async function addCaller(name, fields) {
  await addTenant(mesh, name);
  if (fields) await mesh.api("PATCH", `/v1/catalog/tenants/${name}`, fields);
  const { secret } = await mesh.api("POST", "/v1/keys", { name, tenant: name, app: "web" });
  await edgesAreCurrent();
  await until(async () => (await chat(mesh, secret, { model: "no-such-model" })).status !== 401);
  return secret;
}

async function addServer(t, name, tools) {
  const server = await serveTools(t, tools);
  await add("model", { name, dialect: "mcp", replicas: [{ name: "one", region: regions()[0], url: server.url }], mcp: { prices: { get_page: "0.0125" } } });
  await until(async () => (await mesh.api("GET", `/v1/mcp/servers?server=${name}&refresh=true`)).servers[0].edges.every((edge) => edge.protocol));
  return server;
}

/** Presses these buttons of the open dialog, and waits until the change has reached the edges. */
async function submit(ui, ...names) {
  for (const name of names) await ui.press(button(dialog(ui), name));
  await dialog(ui).waitFor({ state: "detached" });
  await edgesAreCurrent();
}

/** Runs axe at both widths. */
async function checkView(ui) {
  await ui.settle();
  for (const width of [390, 1440]) {
    await ui.page.setViewportSize({ width, height: 900 });
    await ui.checkAccessibility();
  }
}

/** Opens the request of the newest receipt that matches `filter`, whose row must match `pattern`. */
async function openReceipt(ui, filter, pattern) {
  await until(async () => (await mesh.api("GET", `/v1/receipts?${filter}`)).receipts.length);
  await ui.go(`#/spend?view=receipts&${filter}`);
  await ui.press(row(ui, "Charges", pattern).first().getByRole("link"));
}

test("each empty view names the next step", async (t) => {
  const ui = await mesh.open(t);
  const views = {
    guardrails: "No guardrails yet",
    "guardrails?tab=prompts": "No prompts yet",
    "guardrails?tab=content": "No content log",
    mcp: "No MCP servers yet",
    cache: "No route has a cache",
  };
  for (const [view, title] of Object.entries(views)) {
    await ui.go(`#/${view}`);
    await ui.page.getByText(title).waitFor();
  }
  await ui.press(ui.page.getByRole("button", { name: "Turn on" }).first());
  await dialog(ui).getByText("Configuration files own this route").waitFor();
  assert.equal(await button(dialog(ui), "Review plan").count(), 0);
});

byMouseAndKeyboard("a route's cache is turned on, shows its savings, is purged and is turned off", async (t, input) => {
  const name = `faq-${input}`;
  await add("route", { name, targets: ["demo-large"] });
  const secret = await addCaller(name);
  const ask = async () => (await chat(mesh, secret, { model: name })).cache;
  const ui = await mesh.open(t, "#/cache", viewFor(input));
  await ui.press(button(ui.page, `Turn on the cache of ${name}`));
  await ui.type(dialog(ui).getByLabel("Lifetime"), "600");
  await ui.select(dialog(ui).getByLabel("Share responses"), "key");
  await checkView(ui);
  await submit(ui, "Review plan", "Apply");
  assert.match(await ask(), /fwd=miss/);
  assert.match(await ask(), /hit/);
  await row(ui, "Routes", `${name} 10 min per key 50% 1 1 0 \\$0\\.0*[1-9]`).waitFor();
  await checkView(ui);

  await ui.press(button(ui.page, `Purge ${name}`));
  await ui.type(dialog(ui).getByLabel("to confirm"), name);
  await submit(ui, "Purge");
  assert.match(await ask(), /fwd=/);
  await ui.press(button(ui.page, "Purge"));
  await ui.type(dialog(ui).getByLabel("Only this tenant"), "demo");
  await ui.type(dialog(ui).getByLabel("to confirm"), "demo");
  await submit(ui, "Purge");
  assert.match(await ask(), /hit/, "another tenant's purge keeps the entry");

  await ui.press(button(ui.page, `Edit the cache of ${name}`));
  await ui.press(dialog(ui).getByLabel("Cache responses"));
  await submit(ui, "Review plan", "Apply");
  assert.equal(await ask(), null);
  await openReceipt(ui, `tenant=${name}&cache=hit`, "cache hit");
  await drawer(ui).getByText(/^Saved \$0\.0*[1-9]/).waitFor();
  await checkView(ui);
});

test("a guardrail shows its results, its rules' matches and where it applies", async (t) => {
  const ui = await mesh.open(t, "#/guardrails");
  await ui.press(button(ui.page, "New guardrail"));
  await ui.type(dialog(ui).getByLabel("Name", { exact: true }), "pii");
  await submit(ui, "Review plan", "Apply");
  await mesh.api("PATCH", "/v1/catalog/guardrails/pii", { rules: RULES });
  const secret = await addCaller("guarded", { guardrails: ["pii"] });
  for (let n = 10; n <= 20; n++) await mesh.api("POST", "/v1/keys", { name: `strict-${n}`, tenant: "guarded", app: "web", guardrails: ["pii"] });
  await chat(mesh, secret, { content: "Write to ann@example.com and bob@example.com" });
  const blocked = await chat(mesh, secret, { content: "What is bluebird?" });
  await ui.press(link(ui, "pii"));
  await row(ui, "Results", "^Request \\d+ 0 1 1 0 0$").waitFor();
  await row(ui, "Rules", "^mail .* 2$").waitFor();
  await row(ui, "Applies to", "strict-19 Key").waitFor();
  await checkView(ui);
  await ui.press(button(drawer(ui), "Next page"));
  await row(ui, "Applies to", "strict-20 Key").waitFor();
  assert.deepEqual(await row(ui, "Applies to", ".").getByRole("link").allInnerTexts(), ["guarded", "strict-20"]);
  await ui.go(`#/requests/${blocked.id}`);
  await row(ui, "Guardrail results", "pii Request Blocked codename: 1 match").waitFor();
  await checkView(ui);
});

test("a guardrail is applied to a key and removed again, but not to a team of the files", async (t) => {
  await add("guardrail", { name: "attached", rules: RULES });
  const secret = await addCaller("attaching");
  const gets = (status) => until(async () => (await chat(mesh, secret, { content: "bluebird" })).status === status);
  const ui = await mesh.open(t, "#/guardrails/attached");
  await ui.press(button(drawer(ui), "Apply to…"));
  await ui.type(dialog(ui).getByLabel("Tenants"), "demo");
  await ui.type(dialog(ui).getByLabel("Keys"), "attaching");
  await ui.press(button(dialog(ui), "Review plan"));
  await dialog(ui).getByText("Configuration files own the tenant demo").waitFor();
  await submit(ui, "Remove demo", "Review plan", "Apply");
  await gets(400);
  await ui.press(button(drawer(ui), "Remove from attaching"));
  await submit(ui, "Apply");
  await gets(200);
});

test("an external guard that gives no verdict shows its errors", async (t) => {
  const { url } = await serveTools(t, {});
  await add("guardrail", { name: "names", stages: ["request"], external: { api: "presidio", url, region: regions()[0], on_error: "allow" } });
  await chat(mesh, await addCaller("unchecked", { guardrails: ["names"] }));
  const ui = await mesh.open(t, "#/guardrails");
  await row(ui, "Guardrails", "^names Presidio Request 0 0 0 0 [1-9] 0$").waitFor();
  await checkView(ui);
  await ui.press(link(ui, "names"));
  await drawer(ui).getByText("The text passes unchecked").waitFor();
  await drawer(ui).getByText(url).waitFor();
});

test("a prompt gets a new version, which requests get once it is current", async (t) => {
  const ui = await mesh.open(t, "#/guardrails?tab=prompts", viewFor("keyboard"));
  await ui.press(button(ui.page, "New prompt"));
  await ui.type(dialog(ui).getByLabel("Name"), "house");
  await ui.type(dialog(ui).getByLabel("Text"), "Answer briefly.");
  await submit(ui, "Review plan", "Apply");
  const secret = await addCaller("prompted", { prompts: ["house"] });
  await add("route", { name: "pinned", targets: ["demo-large"], prompts: ["house@1"] });
  await ui.press(link(ui, "house"));
  await row(ui, "Applies to", "pinned Route Pinned to 1").waitFor();
  await row(ui, "Applies to", "prompted Tenant Current").waitFor();
  await ui.press(button(ui.page, "New version"));
  const text = `Give no legal advice.\nKeep \${HOME} and ${MARKUP} as they are.`;
  await ui.type(dialog(ui).getByLabel("Text"), text);
  await ui.press(dialog(ui).getByLabel("Make it the current"));
  await submit(ui, "Review plan", "Apply");
  await ui.press(button(ui.page, "Make version 2 current"));
  await submit(ui, "Apply");
  await button(ui.page, "Make version 1 current").waitFor();
  assert.deepEqual(await drawer(ui).locator("pre").allInnerTexts(), [text, "Answer briefly."]);
  await checkView(ui);
  await ui.go(`#/requests/${(await chat(mesh, secret)).id}`);
  await drawer(ui).getByText("house@2").waitFor();
});

test("a tenant's admin reads only its own content log, as redacted text, and the mesh's admin deletes it", async (t) => {
  const content_log = { regions: regions() };
  await add("tenant", { name: "other", content_log });
  const secret = await addCaller("logged", { content_log });
  const first = await chat(mesh, secret, { content: `${MARKUP} from ann@example.com` });
  await Promise.all(Array.from({ length: 20 }, (_item, n) => chat(mesh, secret, { content: `Question ${n}` })));
  await until(async () => (await mesh.api("GET", "/v1/content/logged?limit=100")).entries.length >= 21);
  const ui = await mesh.open(t, "#/guardrails", { link: await memberLink(mesh, "logged", "admin") });
  await link(ui, "logged").waitFor();
  for (const name of ["other", "Cache", "MCP"]) assert.equal(await link(ui, name).count(), 0, name);
  await ui.press(link(ui, "logged"));
  await button(ui.page, "Next page").waitFor();
  await checkView(ui);
  await ui.press(button(ui.page, "Next page"));
  await ui.press(row(ui, "Entries", "<img").getByRole("link"));
  assert.doesNotMatch(await drawer(ui).getByText(MARKUP).first().innerText(), /ann@/);
  assert.deepEqual([await ui.page.locator("main img").count(), await button(ui.page, "Delete log").count()], [0, 0]);
  await checkView(ui);
  ui.allowStatus(404);
  await ui.go("#/guardrails?tenant=other");
  await ui.page.getByText("no tenant has that name").waitFor();

  const admin = await mesh.open(t, "#/guardrails?tab=content&tenant=logged");
  await admin.type(admin.page.getByLabel("Request id"), first.id);
  await admin.page.keyboard.press("Enter");
  await row(admin, "Entries", "<img").waitFor();
  await admin.press(button(admin.page, "Delete log"));
  await admin.type(dialog(admin).getByLabel("to confirm"), "logged");
  await submit(admin, "Delete");
  await admin.page.getByText("No entries").waitFor();
});

byMouseAndKeyboard("a tool is reviewed, approved, called at its price and revoked", async (t, input) => {
  const name = `wiki-${input}`;
  await addServer(t, name, { get_page: "Resumes a page.", get_secrets: `${MARKUP}\u200b\u{e0041} ${"x".repeat(200)}` });
  const secret = await addCaller(name, { mcp: { tools: [`${name}/get_*`] } });
  const runs = (tool) => callTool(mesh, secret, name, tool);
  assert.equal(await runs("get_page"), false);
  const ui = await mesh.open(t, "#/mcp", viewFor(input));
  await row(ui, "Servers", `${name} Up 2 to review`).waitFor();
  await checkView(ui);
  await ui.press(link(ui, name));
  await ui.press(button(ui.page, "Review"));
  await dialog(ui).getByText(`${MARKUP}<U+200B><U+E0041>`).waitFor();
  await checkView(ui);
  await ui.press(dialog(ui).getByLabel("get_secrets"));
  await submit(ui, "Approve 1 tool");
  assert.deepEqual([await runs("get_page"), await runs("get_secrets")], [true, false]);

  await openReceipt(ui, `tenant=${name}&tool=get_page`, `${name}/get_page`);
  await drawer(ui).getByText("get_page", { exact: true }).waitFor();
  assert.equal(await link(ui, "Try this model").count(), 0);
  await ui.go(`#/mcp/${name}?tab=access`);
  await row(ui, "Allow-lists", `${name} Tenant ${name}/get_\\* None None`).waitFor();
  await ui.press(button(ui.page, "Tools"));
  await row(ui, "Tools", "get_page Approved \\$0.0125 1 \\$0.01").waitFor();
  await checkView(ui);
  await ui.press(link(ui, "get_page"));
  await ui.press(button(drawer(ui), "Revoke"));
  await ui.type(dialog(ui).getByLabel("to confirm"), "get_page");
  await submit(ui, "Revoke");
  assert.equal(await runs("get_page"), false);
});

test("a definition that changes during its review is not approved, and a stopped server shows as down", async (t) => {
  const tools = { get_page: "The first text." };
  const server = await serveTools(t, tools);
  const ui = await mesh.open(t, "#/mcp");
  await ui.press(button(ui.page, "Add server"));
  await ui.type(dialog(ui).getByLabel("Name"), "changing");
  await ui.type(dialog(ui).getByLabel("Address"), server.url);
  await ui.select(dialog(ui).getByLabel("Region"), regions()[0]);
  await ui.type(dialog(ui).getByLabel("Token"), "a-${typed}-token");
  await ui.press(button(dialog(ui), "YAML"));
  assert.match(await dialog(ui).getByLabel("YAML").inputValue(), /credential: "\$\{SECRET_1\}"/);
  await submit(ui, "Review plan", "Apply");
  await ui.press(button(ui.page, "Review"));
  tools.get_page = "The second text.";
  await until(async () => !JSON.stringify(await mesh.api("GET", "/v1/mcp/servers?server=changing&refresh=true")).includes("first text"));
  const before = await ui.page.locator(".row-link").getAttribute("href");
  await ui.page.evaluate(async () => (await import("./lib.js")).refresh());
  await until(async () => (await ui.page.locator(".row-link").getAttribute("href")) !== before);
  await submit(ui, "Approve 1 tool");
  await ui.press(row(ui, "Tools", "get_page Changed").getByRole("link"));
  await drawer(ui).getByText("The second text.").waitFor();
  await checkView(ui);

  server.stop();
  await ui.go("#/mcp/changing?tab=edges");
  await ui.press(button(ui.page, "Fetch tools"));
  await row(ui, "Edges", "Down").first().waitFor();
  await checkView(ui);
});

test("an MCP server is no choice of a chat model", async (t) => {
  await addServer(t, "a-server", { get_page: "Resumes a page." });
  const key = await addCaller("chooser", { mcp: { tools: ["a-server/*"] } });
  const check = async (ui) => {
    await ui.page.locator("option", { hasText: "demo-large" }).first().waitFor({ state: "attached" });
    assert.equal(await ui.page.locator("option", { hasText: "a-server" }).count(), 0, ui.page.url());
  };
  const member = await mesh.open(t, "#/", { link: await memberLink(mesh, "chooser", "admin") });
  await check(member);
  await member.press(link(member, "a-server"));
  await drawer(member).getByText("$0.0125").waitFor();
  const ui = await mesh.open(t, "#/playground");
  await ui.page.getByLabel("Prompt", { exact: true }).waitFor();
  await check(ui);
  await ui.go("#/routes?tab=rollouts");
  await ui.press(ui.page.getByRole("button", { name: /^Start/ }));
  await check(ui);
  await check(await mesh.open(t, "#/", { key }));
});

test("a viewer can neither purge nor approve, and gets no content log", async (t) => {
  await addServer(t, "viewed", { get_page: "Resumes a page." });
  await add("route", { name: "viewed-route", targets: ["demo-large"], cache: { ttl_s: 60 } });
  const ui = await mesh.open(t, "#/", { link: await memberLink(mesh, undefined, "viewer") });
  for (const [view, name] of [["cache?uses=cache", "Purge viewed-route"], ["mcp/viewed", "Review"], ["guardrails?tab=content", "New guardrail"]]) {
    await ui.go(`#/${view}`);
    assert.equal(await button(ui.page, name).getAttribute("aria-disabled"), "true", name);
  }
  assert.equal(await button(ui.page, "Content log").count(), 0);
});
