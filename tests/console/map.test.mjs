// The map while regions fail, with its filters and its replay.
import assert from "node:assert/strict";
import { test } from "node:test";
import { figure } from "./figures.mjs";
import { byMouseAndKeyboard, until, useMesh } from "./harness.mjs";

const mesh = useMesh(["--traffic", "--wan"]);
const label = (ui, region) => ui.page.locator(`[data-region="${region}"]`);
const flow = (ui, from, to) => ui.page.locator(`[data-flow="${from} ${to}"]`);
const shows = (ui, region, text) => label(ui, region).getByText(text).waitFor({ timeout: 90_000 });

async function openHealthyMap(t, options) {
  const ui = await mesh.open(t, "#/mesh", options);
  for (const region of ["eu", "us", "ap"]) await shows(ui, region, /^Up$/);
  return ui;
}

/** Freezes a region until the returned function is called, or the test ends. */
function freeze(t, region) {
  const resume = () => mesh.signalRegion(region, "SIGCONT");
  t.after(resume);
  mesh.signalRegion(region, "SIGSTOP");
  return resume;
}

byMouseAndKeyboard("a tenant's filter marks the regions outside its residency, and a region's focus shows its round trips", async (t, input) => {
  const ui = await openHealthyMap(t, { input });
  await (input === "mouse" ? label(ui, "us").hover() : ui.tabTo(label(ui, "us")));
  await until(async () => (await ui.page.locator(".map-rtt").filter({ hasText: /\d ms/ }).count()) === 2);
  await ui.select(ui.page.getByRole("combobox", { name: "Tenant" }), "globex");
  await shows(ui, "us", "Outside residency");
  assert.doesNotMatch(await label(ui, "eu").innerText(), /Outside/);
  assert.equal(await flow(ui, "ap", "us").count(), 0);
  assert.match(ui.page.url(), /tenant=globex/);
  await ui.checkAccessibility();
});

byMouseAndKeyboard("a frozen region shows, its flows move, and the replay has the outage", async (t, input) => {
  const ui = await openHealthyMap(t, { input });
  await flow(ui, "ap", "us").waitFor({ state: "attached", timeout: 90_000 });
  let loads = 0;
  ui.page.on("load", () => loads++);

  // The page notes the time itself, because Playwright's polling would add to it. If it misses the change, the time of the poll counts.
  await shows(ui, "us", /^Up$/);
  await label(ui, "us").evaluate((element) => {
    const observer = new MutationObserver(() => element.matches(".bad") && (window.lostAt ??= Date.now()));
    observer.observe(element, { attributes: true });
  });
  const frozenAt = Date.now();
  const resume = freeze(t, "us");
  await shows(ui, "us", /Unreachable|Down/);
  const delay = (await ui.page.evaluate(() => window.lostAt ?? Date.now())) - frozenAt;
  figure(`a frozen region shows on the map, by ${input}`, delay, "ms", "<=", 3000);

  await ui.page.locator(".problems li").first().getByRole("link", { name: "Open us" }).waitFor({ timeout: 60_000 });
  const [problems, map] = await Promise.all([".problems", ".mesh-chart"].map((part) => ui.page.locator(part).boundingBox()));
  assert.ok(problems.y + problems.height <= map.y, "the problems are below the map");
  await flow(ui, "ap", "eu").waitFor({ state: "attached" });
  await flow(ui, "us", "eu").waitFor({ state: "detached" });
  await ui.page.getByRole("row", { name: /eu and us Cut/ }).waitFor();
  await ui.page.getByRole("row", { name: /ap and us Cut/ }).waitFor();
  assert.equal(await flow(ui, "eu", "us").or(flow(ui, "ap", "us")).count(), 0);
  await ui.checkAccessibility();
  const isLost = (point) => point.at > frozenAt && point.regions.some(({ name, state }) => name === "us" && /unreachable|down/.test(state));
  await until(async () => (await mesh.api("GET", "/v1/live/series")).points.some(isLost));
  resume();
  await shows(ui, "us", /^Up$/);

  await ui.page.locator(".replay-mark.region_down").last().waitFor();
  await ui.press(ui.page.getByRole("button", { name: "Play the last hour" }));
  await until(async () => /Unreachable|Down/.test(await label(ui, "us").innerText()) && /at=\d+/.test(ui.page.url()), { timeout: 60_000 });
  await ui.tabTo(ui.page.getByRole("slider"));
  await ui.page.keyboard.press("Home");
  await ui.page.getByText(/^Replay of/).waitFor();
  await ui.press(ui.page.getByRole("button", { name: "Live", exact: true }));
  await ui.page.locator(".mesh-live").waitFor();
  assert.equal(loads, 0);
});

test("without a majority the map still works, and changes are disabled with the reason", async (t) => {
  const ui = await openHealthyMap(t);
  ui.allowStatus(503);
  freeze(t, "us");
  freeze(t, "ap");
  await shows(ui, "ap", /Unreachable|Down/);
  await ui.page.getByText("changes are disabled").waitFor();
  assert.match(await label(ui, "eu").innerText(), /Up/);
  await ui.page.reload();
  await shows(ui, "ap", /Unreachable|Down/);
  await ui.go("#/tenants");
  await ui.page.locator('.page-head button[aria-disabled="true"][title*="majority"]').first().waitFor();
});

test("figures are marked as stale while the console's own node is silent, and recover without a reload", async (t) => {
  const ui = await openHealthyMap(t);
  const resume = freeze(t, "eu");
  await ui.page.getByText("These figures are stale").waitFor();
  await ui.page.getByText("No live data").waitFor();
  resume();
  await ui.page.locator(".mesh-live").waitFor();
});

test("every region is in the picture and apart from the others, wherever they are", async (t) => {
  const ui = await mesh.open(t);
  const world = [[50.1, 8.7], [39, -77.5], [35.7, 139.7], [-23.5, -46.6], [19, 72.9], [-33.9, 151.2], [26, 50.6], [-33.9, 18.4]];
  const cases = [[], [null], [world[0]], [world[0], world[0]], [null, null, null], [world[1], null], [[0, 179], [0, -179]], [[90, 0], [-90, 0]], world];
  const faults = await ui.page.evaluate(async (cases) => {
    const { layOut } = await import("./pages/mesh/geometry.js");
    const isSound = (positions, [width, height]) => {
      const places = positions.map((at, index) => ({ name: `r${index}`, coordinates: at && { latitude: at[0], longitude: at[1] } }));
      const { regions, radius } = layOut(places, 3, width, height);
      const centres = [...regions.values()].map((region) => region.centre);
      const isInside = ({ x, y }) => x >= radius && x <= width - radius && y >= radius && y <= height - radius;
      return centres.every((a) => isInside(a) && centres.every((b) => a === b || Math.hypot(a.x - b.x, a.y - b.y) >= 2 * radius));
    };
    return cases.flatMap((positions) => [[1178, 460], [356, 320]].filter((size) => !isSound(positions, size)).map((size) => ({ positions, size })));
  }, cases);
  assert.deepEqual(faults, []);
});
