// The processes and files of one test, and its `portolan serve`. The test has a network namespace of its own, so ports are fixed.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { chmodSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { until } from "../../console/mesh.mjs";

export { until };
export const dir = mkdtempSync(`${tmpdir()}/portolan-identity-`);
export const CONSOLE = "http://127.0.0.1:7600/";
// Squid reads its files as another user.
chmodSync(dir, 0o755);
process.chdir(dir);

const children = [];
process.on("SIGTERM", () => process.exit(1));
process.on("exit", (code) => {
  for (const child of children) child.kill("SIGKILL");
  if (code === 0) return rmSync(dir, { recursive: true, force: true, maxRetries: 5 });
  writeFileSync("output.log", children.map((child) => `$ ${child.spawnargs.join(" ")}\n${child.output}`).join("\n"));
  console.log(`FAIL; logs are kept in ${dir}`);
});

/**
 * Starts a process. Its `output` grows, and `done` resolves to all of it.
 * @param {string[]} command
 * @param {Record<string, string>} [env]
 */
export function start([program, ...args], env = {}) {
  const child = spawn(program, args, { env: { PATH: process.env.PATH, HOME: dir, ...env } });
  child.output = "";
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (text) => (child.output += text));
  child.done = once(child, "close").then(() => child.output);
  children.push(child);
  return child;
}

/**
 * The output of a process that must succeed.
 * @param {ReturnType<typeof start>} child
 */
export async function succeeds(child) {
  await child.done;
  assert.equal(child.exitCode, 0, child.output);
  return child.output;
}

/**
 * Runs one case. The others still run after a failure.
 * @param {string} name
 * @param {() => unknown} test
 */
export async function check(name, test) {
  try {
    await test();
    console.log(`PASS ${name}`);
  } catch (error) {
    console.log(`FAIL ${name}: ${error.message} ${error.cause ?? ""}`);
    process.exitCode = 1;
  }
}

/**
 * Fills in and confirms the provider's pages until `isDone`.
 * @param {import("playwright-core").Page} page
 * @param {string} user
 * @param {() => unknown} isDone
 */
export async function approve(page, user, isDone, consoleUrl = CONSOLE) {
  page.setDefaultTimeout(3_000);
  const step = async () => {
    if (await isDone()) return true;
    if (page.url().startsWith(consoleUrl)) return false;
    const name = page.locator("input[name=login], input#username");
    if (await name.isVisible()) {
      await name.fill(user);
      await page.locator("input[type=password]").fill(`${user}-password`);
    }
    for (const box of await page.locator("input[type=checkbox]:enabled").all()) await box.check();
    const button = page.getByRole("button", { name: /^\W*(Sign-in|OK|Continue|Grant access)$/, disabled: false }).first();
    if (await button.isVisible()) await button.click();
    await page.waitForLoadState("networkidle");
  };
  await until(step, { timeout: 40_000 }).catch(async (error) => assert.fail(`${page.url()} shows ${await page.innerText("body")}; ${error.cause}`));
}

export class Gateway {
  /** @param {{ env?: Record<string, string>, prefix?: string[] }} [options] `prefix` precedes each command. */
  constructor({ env = {}, prefix = [] } = {}) {
    Object.assign(this, { env, prefix });
  }

  /** @param {string} words */
  run(words) {
    return start([...this.prefix, process.env.PORTOLAN, ...words.split(" ")], this.env);
  }

  /** @param {{ config?: object, central?: string, edge?: string, options?: string }} [files] */
  async serve({ config = { tenants: [{ name: "acme" }] }, central = "", edge = "", options = "" } = {}) {
    for (const [name, text] of [["config.yaml", JSON.stringify(config)], ["central.toml", central], ["edge.toml", edge]]) writeFileSync(name, text);
    rmSync("data/mesh.json", { force: true });
    const listeners = "--listen 0.0.0.0:8080 --admin-listen 127.0.0.1:7500 --console-listen 127.0.0.1:7600";
    this.server = this.run(`serve -f config.yaml --data data --central-config central.toml --edge-config edge.toml ${listeners} ${options}`.trim());
    await until(() => this.server.exitCode !== null || JSON.parse(readFileSync("data/mesh.json", "utf8")).url, { timeout: 90_000 });
    assert.equal(this.server.exitCode, null, this.server.output);
  }

  async kill() {
    this.server.kill("SIGKILL");
    await this.server.done;
  }

  /** @param {object} config */
  apply(config) {
    writeFileSync("change.yaml", JSON.stringify(config));
    return succeeds(this.run("config apply -f change.yaml --mesh data --yes"));
  }

  /** @param {string} [options] */
  login(options = "") {
    return this.run(`login test --admin 127.0.0.1:7500 --ca data/pki/ca.pem ${options}`.trim());
  }
}
