// Sign-in, the first answer, navigation, the size of the first load, and a path prefix.
import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import { test } from "node:test";
import { byMouseAndKeyboard, until, useMesh } from "./harness.mjs";

const mesh = useMesh(["--traffic", "--traffic-rate", "5"]);
const heading = (ui, name) => ui.page.getByRole("heading", { level: 1, name, exact: true }).waitFor();
const pageLink = (ui, name) => ui.page.getByRole("navigation").getByRole("link", { name });

byMouseAndKeyboard("smoke: a one-time link leads to a living map and a streamed answer in three clicks", async (t, input) => {
  const printed = input === "mouse" && mesh.process ? /http\S+#code=\S+/.exec(mesh.output)[0] : undefined;
  const ui = await mesh.open(t, "#/", { input, link: printed });
  await heading(ui, "Overview");
  assert.doesNotMatch(ui.page.url(), /code=/);
  await ui.page.locator(".map .land").waitFor();
  await ui.page.locator("[data-flow]").first().waitFor({ state: "attached" });
  assert.equal(await ui.page.locator("[data-region]").count(), 3);
  await ui.checkAccessibility();

  await ui.press(pageLink(ui, "Playground"));
  const suggestion = ui.page.getByRole("button", { name: /circuit breaker/ });
  await suggestion.waitFor();
  const relayed = ui.page.waitForResponse("**/v1/playground");
  await ui.press(suggestion);
  assert.match((await relayed).headers()["content-type"], /^text\/event-stream/);
  await ui.page.getByRole("link", { name: "Timeline" }).waitFor();
  assert.match(await ui.page.locator(".playground-answer .playground-text").innerText(), /\w+ \w+/);
  assert.ok(ui.presses + 1 <= 3, `${ui.presses} clicks after the link`);
});

test("smoke: the first load is at most 200 KB, and every page opens without an error", async (t) => {
  const ui = await mesh.open(t);
  await ui.page.locator(".map .land").waitFor();
  const files = await ui.page.evaluate(() => performance.getEntries().filter((entry) => "transferSize" in entry).map((entry) => entry.transferSize));
  const bytes = files.reduce((sum, size) => sum + size, 0);
  t.diagnostic(`first load: ${bytes} bytes in ${files.length} requests`);
  assert.ok(bytes > 50_000 && bytes <= 200_000, `${bytes} bytes`);
  const names = await ui.page.getByRole("navigation").getByRole("link").allInnerTexts();
  assert.equal(names.length, 16);
  for (const name of names) {
    await pageLink(ui, name).click();
    await heading(ui, name);
    await ui.settle();
    assert.deepEqual(await ui.page.getByRole("alert").allInnerTexts(), [], name);
  }
});

for (const [theme, width] of [["light", 1440], ["dark", 1440], ["light", 390], ["dark", 390]]) {
  test(`no page has an accessibility finding in the ${theme} theme at ${width} px`, async (t) => {
    const ui = await mesh.open(t, "#/", { theme, width });
    const pages = await ui.page.locator(".sidebar nav a").evaluateAll((links) => links.map((link) => [link.hash, link.textContent]));
    for (const [hash, name] of pages) {
      await ui.go(hash);
      await heading(ui, name);
      await ui.settle();
      assert.deepEqual(await ui.accessibilityFindings(), [], name);
    }
  });
}

test("a link works once, a session survives a reload, and signing out ends it", async (t) => {
  const link = await mesh.link();
  const ui = await mesh.open(t, "#/budgets", { link });
  await ui.page.reload();
  await heading(ui, "Budgets");

  const second = await mesh.open(t, "#/", { link: null });
  second.allowStatus(401);
  await second.page.goto(link);
  await second.page.locator(".notice.warn").waitFor();
  await heading(second, "Sign in to Portolan");
  await second.checkAccessibility();

  ui.allowStatus(401);
  await ui.page.getByRole("button", { name: "Sign out" }).click();
  await heading(ui, "Sign in to Portolan");
  await ui.page.reload();
  await heading(ui, "Sign in to Portolan");
});

test("a wrong key says why and stays in its field, and an error in the URL stays text", async (t) => {
  const ui = await mesh.open(t, "#/", { link: null });
  ui.allowStatus(401);
  await ui.page.goto(`${mesh.url}?#error=${encodeURIComponent("<img src=x>")}`);
  await ui.page.getByText("Sign-in failed: <img src=x>").waitFor();
  await ui.page.getByLabel("API key").fill("sk-not-a-key-of-this-mesh");
  await ui.page.keyboard.press("Enter");
  assert.match(await ui.page.getByRole("alert").innerText(), /key/);
  assert.equal(await ui.page.getByLabel("API key").inputValue(), "sk-not-a-key-of-this-mesh");
});

test("Ctrl-K finds an object, j and k move through rows, and Esc closes a drawer", async (t) => {
  const ui = await mesh.open(t);
  const { keyboard } = ui.page;
  await keyboard.press("Control+k");
  await keyboard.type("northw");
  await ui.page.getByRole("option", { name: /northwind-coding/ }).waitFor();
  await ui.checkAccessibility();
  await keyboard.press("Enter");
  await heading(ui, "northwind");

  await ui.go("#/regions");
  await heading(ui, "Regions");
  await ui.settle();
  const rows = await ui.page.locator(".row-link").evaluateAll((links) => links.map((link) => link.hash));
  for (const key of ["j", "j", "j", "k", "Enter"]) await keyboard.press(key);
  await ui.page.locator(".drawer").waitFor();
  assert.equal(new URL(ui.page.url()).hash, rows[1]);
  await keyboard.press("Escape");
  await ui.page.locator(".drawer").waitFor({ state: "detached" });
  await until(() => ui.page.evaluate((hash) => document.activeElement.hash === hash, rows[1]));
});

test("the time range follows from page to page, and the theme survives a reload", async (t) => {
  const ui = await mesh.open(t, "#/spend?range=6h");
  await heading(ui, "Spend");
  await pageLink(ui, "Requests").click();
  await heading(ui, "Requests");
  assert.match(ui.page.url(), /#\/requests\?range=6h$/);
  await ui.page.getByRole("button", { name: "Use the dark theme" }).click();
  await ui.page.reload();
  await ui.page.getByRole("button", { name: "Use the light theme" }).waitFor();
});

test("the console works behind a proxy under the prefix /a/b/", async (t) => {
  const outside = [];
  const proxy = http.createServer((request, response) => {
    if (!request.url.startsWith("/a/b/")) return outside.push(request.url), response.writeHead(404).end();
    const upstream = http.request(mesh.url + request.url.slice("/a/b/".length), { method: request.method, headers: request.headers });
    upstream.on("response", (answer) => answer.pipe(response.writeHead(answer.statusCode, answer.headers))).on("error", () => response.destroy());
    response.on("close", () => upstream.destroy());
    request.pipe(upstream);
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  const ui = await mesh.open(t, "#/", { link: `http://127.0.0.1:${proxy.address().port}/a/b/${new URL(await mesh.link()).hash}` });
  t.after(() => proxy.close().closeAllConnections());
  await ui.page.locator(".map .land").waitFor();
  await pageLink(ui, "Playground").click();
  await ui.page.getByRole("button", { name: /circuit breaker/ }).click();
  await ui.page.getByRole("link", { name: "Timeline" }).waitFor();
  await ui.page.reload();
  await heading(ui, "Playground");
  assert.deepEqual(outside, []);
});

test("money stays exact above 2^53, and an unknown figure is not zero", async (t) => {
  const ui = await mesh.open(t);
  const shown = await ui.page.evaluate(async () => {
    const { command, fmt, parseJson, writeJson } = await import("./lib.js");
    const large = parseJson('{"cost":18446744073709551615,"id":"18446744073709551615"}');
    return {
      money: [large.cost, 0, 1, 3_141_592, 99_999_999, 1_234_505_000_000, -250_000_000, null].map((nano) => fmt.money(nano)),
      written: writeJson(large),
      unknown: [fmt.rate(null), fmt.percent(0 / 0), fmt.duration(undefined), fmt.count(null), fmt.dateTime(null)].join(""),
      small: [fmt.rate(0.01), fmt.percent(0.0001), fmt.percent(0.999), fmt.duration(0.42), fmt.duration(412.4), fmt.duration(1240)],
      command: command("portolan", "it's $HOME", "", undefined),
    };
  });
  assert.deepEqual(shown, {
    money: ["$18,446,744,073.71", "$0.00", "$0.000000001", "$0.0031", "$0.10", "$1,234.51", "−$0.25", "—"],
    written: '{"cost":18446744073709551615,"id":"18446744073709551615"}',
    unknown: "—————",
    small: ["<0.1", "<0.1%", ">99%", "0.42 ms", "412 ms", "1.2 s"],
    command: "portolan 'it'\\''s $HOME' ''",
  });
});

test("an open form outlives its session, and is sent after a sign-in in another tab", async (t) => {
  const ui = await mesh.open(t, "#/tenants");
  ui.allowStatus(401);
  const dialog = ui.page.locator("dialog");
  await ui.page.getByRole("button", { name: "New tenant" }).click();
  await dialog.getByLabel("Name", { exact: true }).fill("typed-before");
  await ui.context.clearCookies();
  await dialog.getByRole("button", { name: "Create tenant" }).click();
  await dialog.getByText("Your session has ended").waitFor();

  const other = await ui.context.newPage();
  await other.goto(await mesh.link());
  await other.locator(".frame").waitFor();
  await other.close();
  await dialog.getByRole("button", { name: "Create tenant" }).click();
  await dialog.getByRole("button", { name: "Done" }).click();
  await heading(ui, "typed-before");
});

test("a name of dots reaches no other route, and an unknown tab shows the first", async (t) => {
  const ui = await mesh.open(t, "#/tenants/..");
  await ui.page.getByRole("alert").getByText("cannot address").waitFor();
  await ui.go("#/tenants/acme?tab=constructor");
  await ui.page.getByRole("table", { name: "Keys" }).waitFor();
});

test("a table drops its live figures when the event stream fails", async (t) => {
  const ui = await mesh.open(t, "#/regions");
  ui.allowError(/ERR_FAILED/);
  const edges = ui.page.getByRole("cell", { name: "1 of 1 reporting" }).first();
  await edges.waitFor();
  await ui.page.route("**/v1/live/events", (route) => route.abort());
  // A hidden tab closes its stream, so the next one meets the route above.
  const hide = (value) => ui.page.evaluate((value) => void Object.defineProperty(document, "hidden", { value, configurable: true }), value);
  await hide(true);
  await ui.page.getByText("No live data").waitFor();
  await hide(false);
  await edges.waitFor({ state: "detached" });
  await ui.page.unroute("**/v1/live/events");
  await edges.waitFor();
});

test("a page that failed while central was unavailable loads without a click", async (t) => {
  const ui = await mesh.open(t);
  ui.allowError(/ERR_FAILED/);
  await ui.page.route("**/v1/catalog/groups?*", (route) => route.abort());
  await ui.go("#/playground");
  await ui.page.getByRole("alert").waitFor();
  await ui.page.unroute("**/v1/catalog/groups?*");
  await ui.page.getByLabel("Prompt", { exact: true }).waitFor();
});

test("no amount, state or tab is clipped on a phone", async (t) => {
  const ui = await mesh.open(t, "#/", { width: 390 });
  for (const [hash, parts] of [["#/budgets", ".budget-use > .clip"], ["#/models", ".models-grid td:has(.status)"], ["#/tenants/acme", ".page > .tabs"]]) {
    await ui.go(hash);
    await ui.page.locator(parts).first().waitFor();
    const clipped = await ui.page.locator(parts).evaluateAll((all) => all.filter((one) => one.scrollWidth > one.clientWidth).map((one) => one.textContent));
    assert.deepEqual(clipped, [], hash);
  }
});

test("the demo fills every page, and its objects can be edited", async (t) => {
  const ui = await mesh.open(t);
  const rows = { cache: /^demo-faq/, guardrails: /^personal-data 2 rules Request [1-9]/, "guardrails?tab=prompts": /^house-style/, "guardrails?tab=content": /^acme/, mcp: /^demo-wiki Up Not required 3 [1-9]/ };
  for (const [view, name] of Object.entries(rows)) {
    await ui.go(`#/${view}`);
    await ui.page.getByRole("row", { name }).waitFor({ timeout: 120_000 });
  }
  for (const view of ["routes/demo-smart", "guardrails/secrets", "guardrails/house-style?tab=prompts", "mcp/demo-wiki", "models/demo-coder", "models?tab=providers&provider=nimbus", "tenants/acme?tab=settings", "keys?key=initech-cron", "budgets/initech-trial-minute"]) {
    await ui.page.goto(`${mesh.url}?${encodeURIComponent(view)}#/${view}`);
    const press = (name) => ui.page.getByRole("button", { name, exact: true }).click();
    await press("Edit");
    await ui.page.locator(".form").waitFor();
    await ui.page.locator(".form details").evaluateAll((all) => all.forEach((one) => (one.open = true)));
    await ui.checkAccessibility();
    await press("YAML");
    await ui.page.getByLabel("YAML", { exact: true }).waitFor();
    for (const name of ["Form", "Review plan"]) await press(name);
    await ui.page.getByText("Nothing to change").waitFor();
  }
});

test("a budget's outlook follows its recent rate, and one burst forecasts no month", async (t) => {
  const ui = await mesh.open(t);
  const shown = await ui.page.evaluate(async () => {
    const { outlook } = await import("./pages/budgets/amounts.js");
    const evening = 80_000_000;
    const read = (budget, limit, spending) =>
      spending.map((spent, step) => outlook({ budget, limit, spent, scope: "key k", window: "day", since: 1, until: 86_400_000 }, evening + step * 30_000).text);
    const surge = outlook({ budget: "surge", limit: 25, spent: 1, spend_per_min: 30, scope: "key k", window: "day", since: 1, until: 86_400_000 }, evening);
    return [read("fast", 25, [1, 10]), read("idle", 25, [10, 10]), read("burst", 1000, [10, 20]), surge.text];
  });
  assert.deepEqual(shown, [["96% left", "Runs out within a minute"], ["60% left", "Lasts until reset"], ["99% left", "98% left"], "Runs out within a minute"]);
});
