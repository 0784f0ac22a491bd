// Saves pages in both themes at 1440 and 390 px, and prints their accessibility findings: screenshots.mjs DIRECTORY [HASH…].
// VIEWS chooses among them, such as "light-1440,dark-390". SCALE is the device pixel ratio. With WINDOW=1, only the window is saved.
// Without hashes it saves every page and each of its tabs. TENANT signs in as that tenant's admin, and KEY with that API key.
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { Tab, launchBrowser } from "./browser.mjs";
import { memberLink } from "./callers.mjs";
import { Mesh } from "./mesh.mjs";

const [directory, ...chosen] = process.argv.slice(2);
const views = (process.env.VIEWS ?? "light-1440,dark-1440,light-390,dark-390").split(",");
mkdirSync(directory, { recursive: true });

async function signIn(mesh, { page }) {
  const { KEY, TENANT } = process.env;
  await page.goto(KEY ? mesh.url : await (TENANT ? memberLink(mesh, TENANT, "admin") : mesh.link()));
  if (KEY) await page.getByLabel("API key").fill(KEY).then(() => page.keyboard.press("Enter"));
  await page.locator(".frame").waitFor();
}

async function savePage(tab, view) {
  // A page's code, its data and its charts arrive one after the other.
  for (let round = 0; round < 3; round++) await tab.page.waitForTimeout(200).then(() => tab.settle());
  const file = join(directory, `${new URL(tab.page.url()).hash.slice(2).replace(/\W+/g, "-").slice(0, 80)}-${view}.png`);
  await tab.page.screenshot({ path: file, fullPage: !process.env.WINDOW && !(await tab.page.locator(".drawer, dialog").count()) });
  const findings = [...(await tab.accessibilityFindings()), ...tab.problems.splice(0)];
  console.log([file, ...findings].join("\n  "));
  if (findings.length) process.exitCode = 1;
}

async function saveView(mesh, browser, view) {
  const [theme, width] = view.split("-");
  const tab = await Tab.open(browser, new URL(mesh.url).origin, { theme, width: Number(width), scale: Number(process.env.SCALE ?? 1) });
  await signIn(mesh, tab);
  const hashes = chosen.length ? chosen : await tab.page.locator(".sidebar nav a").evaluateAll((links) => links.map((link) => link.hash));
  for (const hash of hashes) {
    await tab.go(hash);
    await savePage(tab, view);
    for (const button of chosen.length ? [] : (await tab.page.locator(".page > .tabs button").all()).slice(1)) {
      await button.click();
      await savePage(tab, view);
    }
  }
  await tab.close();
}

const mesh = new Mesh();
let browser;
try {
  await mesh.start(["--traffic"]);
  browser = await launchBrowser(mesh.home);
  for (const view of views) await saveView(mesh, browser, view);
} finally {
  await browser?.close();
  await mesh.stop();
}
