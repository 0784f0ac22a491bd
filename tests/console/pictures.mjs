// Saves the pictures of the README and the docs, from a mesh with demo traffic. Its figures are real, so use a release build on an idle machine.
// HISTORY_S is the time for which the mesh runs first.
import { mkdirSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { Tab, launchBrowser } from "./browser.mjs";
import { Mesh, until } from "./mesh.mjs";

const DIRECTORY = "docs/images";
const mesh = new Mesh();
let browser;

/** `prepare` brings the page into the state to show. */
async function save(name, theme, hash, prepare = () => {}) {
  const tab = await Tab.open(browser, new URL(mesh.url).origin, { theme, scale: 1.5 });
  await tab.page.goto(await mesh.link());
  await tab.page.locator(".map .land").waitFor();
  await tab.go(hash);
  await pause(1500);
  await tab.settle();
  await prepare(tab.page);
  await tab.page.screenshot({ path: `${DIRECTORY}/console-${name}.png` });
  await tab.context.close();
  console.log(`${DIRECTORY}/console-${name}.png`);
}

/** Waits for a moment at which requests flow between regions. */
const busyMap = (page) => until(async () => (await page.locator("[data-flow]").count()) >= 2, { timeout: 60_000 });

try {
  mkdirSync(DIRECTORY, { recursive: true });
  await mesh.start(["--traffic", "--wan"]);
  await pause(1000 * Number(process.env.HISTORY_S ?? 300));
  browser = await launchBrowser(mesh.home);
  await save("mesh", "dark", "#/mesh", busyMap);
  await save("requests", "light", "#/requests?range=15m&q=is:retry", async (page) => {
    await page.locator(".row-link").first().click();
    await page.locator(".drawer").waitFor();
    await pause(1500);
  });
  for (const name of ["tenants", "budgets"]) await save(name, "light", `#/${name}`);
  await save("routes", "light", "#/routes/demo-smart", async (page) => {
    await page.getByRole("button", { name: "Edit", exact: true }).click();
    await page.locator(".form").waitFor();
  });
  await save("models", "light", "#/models", (page) => until(async () => (await page.getByText("Degraded").count()) === 0, { timeout: 90_000 }));
  await save("spend", "light", "#/spend?range=6h&by=tenant");
  await save("playground", "light", "#/playground?model=demo-small", async (page) => {
    await page.getByLabel("Prompt", { exact: true }).fill("Where are you?");
    await page.keyboard.press("Enter");
    await page.locator(".playground-path", { hasText: /demo-small$/ }).waitFor();
    await page.getByText("Pending").waitFor({ state: "hidden" });
  });
  await save("failover", "light", "#/mesh", async (page) => {
    mesh.signalRegion("us", "SIGSTOP");
    await page.locator('[data-region="us"].bad').waitFor();
    await page.getByText("No problems").first().waitFor({ state: "hidden", timeout: 60_000 });
  }).finally(() => mesh.signalRegion("us", "SIGCONT"));
} finally {
  await browser?.close();
  await mesh.stop();
}
