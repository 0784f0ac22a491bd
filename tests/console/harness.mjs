// What a test file of the console needs: one mesh, one browser, and signed-in tabs.
import { after, before, test } from "node:test";
import { Tab, launchBrowser } from "./browser.mjs";
import { Mesh } from "./mesh.mjs";

export { until } from "./mesh.mjs";

class ConsoleMesh extends Mesh {
  /**
   * Opens a view in a new tab, which is checked and closed when the test `t` ends. It signs in as the operator, or with `options.link` or
   * `options.key`; `link: null` stays signed out. The other options are those of `Tab.open`.
   */
  async open(t, hash = "#/", { key, link, ...options } = {}) {
    const start = key || link === null ? this.url : (link ?? (await this.link()));
    const tab = await Tab.open(this.browser, new URL(start).origin, options);
    t.after(() => tab.close());
    await tab.page.goto(start);
    if (key) {
      await tab.type(tab.page.getByLabel("API key"), key);
      await tab.page.keyboard.press("Enter");
    }
    if (link !== null) await tab.page.locator(".frame").waitFor();
    if (hash !== "#/") await tab.go(hash);
    return tab;
  }
}

/** Runs `portolan up` with these options, and a browser, for the tests of this file. */
export function useMesh(options = []) {
  const mesh = new ConsoleMesh();
  before(async () => {
    await mesh.start(options);
    mesh.browser = await launchBrowser(mesh.home);
  });
  after(async () => {
    await mesh.browser?.close();
    await mesh.stop();
  });
  return mesh;
}

/** Declares a test twice, with the `input` "mouse" and "keyboard". Only the first is a smoke test. */
export function byMouseAndKeyboard(name, body) {
  test(`${name}, by mouse`, (t) => body(t, "mouse"));
  test(`${name.replace(/^smoke: /, "")}, by keyboard`, (t) => body(t, "keyboard"));
}
