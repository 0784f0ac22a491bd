// Saves pages in both themes at 1440 and 390 px, and prints their accessibility findings: screenshots.mjs DIRECTORY [HASH…].
// VIEWS chooses among them, such as "light-1440,dark-390". SCALE is the device pixel ratio. With WINDOW=1, only the window is saved.
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { Tab, launchBrowser } from "./browser.mjs";
import { Mesh } from "./mesh.mjs";

const [directory, ...chosen] = process.argv.slice(2);
const views = (process.env.VIEWS ?? "light-1440,dark-1440,light-390,dark-390").split(",");
mkdirSync(directory, { recursive: true });

async function saveView(mesh, browser, view) {
  const [theme, width] = view.split("-");
  const tab = await Tab.open(browser, new URL(mesh.url).origin, { theme, width: Number(width), scale: Number(process.env.SCALE ?? 1) });
  await tab.page.goto(await mesh.link());
  await tab.page.locator(".frame").waitFor();
  const hashes = chosen.length ? chosen : await tab.page.locator(".sidebar nav a").evaluateAll((links) => links.map((link) => link.hash));
  for (const hash of hashes) {
    await tab.go(hash);
    // A page's code, its data and its charts arrive one after the other.
    for (let round = 0; round < 3; round++) await tab.page.waitForTimeout(200).then(() => tab.settle());
    const file = join(directory, `${hash.slice(2).replace(/\W+/g, "-").slice(0, 80) || "home"}-${view}.png`);
    await tab.page.screenshot({ path: file, fullPage: !process.env.WINDOW && !(await tab.page.locator(".drawer, dialog").count()) });
    const findings = [...(await tab.accessibilityFindings()), ...tab.problems.splice(0)];
    console.log([file, ...findings].join("\n  "));
    if (findings.length) process.exitCode = 1;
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
