// Fills a mesh with keys and receipts, then measures the console's first paint, its lists, and what 20 open consoles cost requests:
// bench.mjs [KEYS RECEIPTS]. The receipts come from real requests, so the default million takes several minutes.
import { once } from "node:events";
import { readFileSync } from "node:fs";
import http from "node:http";
import { setTimeout as pause } from "node:timers/promises";
import { Worker } from "node:worker_threads";
import { Tab, launchBrowser } from "./browser.mjs";
import { figure } from "./figures.mjs";
import { Mesh, until } from "./mesh.mjs";

const [KEYS = 100_000, RECEIPTS = 1_000_000] = process.argv.slice(2).map(Number);
const [TENANTS, MODELS, CONNECTIONS, CONSOLES] = [100, 20, 96, 20];
/** One key in ten makes requests. */
const ACTIVE_KEYS = Math.ceil(KEYS / 10);
const [FIRST_PAINT_MS, LIST_MS] = [1000, 300];
/** The p99 latency with open consoles may exceed that without them by this factor, plus a millisecond, for noise. */
const P99_FACTOR = 1.25;
const ROUNDS = 7;
const PAGES = [
  "#/mesh",
  "#/problems",
  "#/requests",
  "#/requests?q=tenant:tenant-7+outcome:failed",
  "#/spend",
  "#/spend?by=key&range=30d",
  "#/spend?tenant=tenant-7&view=receipts",
  "#/budgets",
  "#/budgets/key-7?tenant=tenant-7",
  "#/tenants",
  "#/keys?state=expired",
  "#/tenants/tenant-7?key=key-7",
  "#/models",
  "#/routes",
  "#/regions",
  "#/changes",
];

const range = (length, item) => Array.from({ length }, (_item, index) => item(index));
const quantile = (values, share) => values.toSorted((a, b) => a - b)[Math.floor(values.length * share)];
const secret = (key) => `sk-bench-${String(key).padStart(32, "0")}`;
const agent = new http.Agent({ keepAlive: true });

function check(requirement, isMet, measured) {
  console.log(isMet ? "PASS" : "FAIL", `${requirement}: ${measured}`);
  if (!isMet) process.exitCode = 1;
}

/** A model server that answers at once. */
async function startUpstream() {
  const choices = [{ index: 0, message: { role: "assistant", content: "Hello" }, finish_reason: "stop" }];
  const reply = JSON.stringify({ id: "chatcmpl-1", object: "chat.completion", created: 1, model: "m", choices, usage: { prompt_tokens: 9, completion_tokens: 2, total_tokens: 11 } });
  const server = http.createServer((request, response) => request.resume().on("end", () => response.setHeader("content-type", "application/json").end(reply)));
  await once(Object.assign(server, { keepAliveTimeout: 0 }).listen(0, "127.0.0.1"), "listening");
  return server;
}

function catalog(url, region) {
  return {
    models: range(MODELS, (n) => ({ name: `model-${n}`, price: { input: 3, output: 15 }, output_cap: 64, replicas: [{ name: "one", region, url }] })),
    tenants: range(TENANTS, (n) => ({ name: `tenant-${n}` })),
    apps: range(TENANTS, (n) => ({ tenant: `tenant-${n}`, name: "app" })),
    keys: range(KEYS, (n) => ({ name: `key-${n}`, tenant: `tenant-${n % TENANTS}`, app: "app", secret: secret(n) })),
    budgets: range(KEYS, (n) => ({ name: `key-${n}`, key: `key-${n}`, unit: "usd", window: "month", limit: 100 })),
  };
}

/** Sends one request with a numbered key, and returns its status. */
async function chat(edge, key) {
  const body = JSON.stringify({ model: `model-${key % MODELS}`, messages: [{ role: "user", content: "Hello" }] });
  const headers = { authorization: `Bearer ${secret(key)}`, "content-type": "application/json" };
  const [response] = await once(http.request(`${edge.plain}/v1/chat/completions`, { method: "POST", agent, headers }).end(body), "response");
  await once(response.resume(), "end");
  return response.statusCode;
}

async function fill(mesh, edge, upstream) {
  const text = JSON.stringify(catalog(`http://127.0.0.1:${upstream.address().port}`, edge.region));
  await mesh.api("POST", "/v1/apply", { files: [{ name: "bench.yaml", text }] });
  await until(async () => (await chat(edge, KEYS - 1)) === 200, { timeout: 120_000, what: "the last key to work" });
  // Each key makes its requests in a row, so that it waits for credit once.
  let next = 0;
  const send = async () => {
    for (let key = next++; key < ACTIVE_KEYS; key = next++) {
      for (let sent = 0; sent < RECEIPTS / ACTIVE_KEYS; sent++) await until(async () => (await chat(edge, key)) === 200, { timeout: 60_000, what: "a served request" });
      if (key % 1000 === 999) console.log(`${key + 1} of ${ACTIVE_KEYS} keys have made their requests`);
    }
  };
  await Promise.all(range(CONNECTIONS, send));
  const stored = async () => (await pause(1000), (await mesh.api("GET", "/v1/spend?limit=1")).total.calls >= RECEIPTS);
  await until(stored, { timeout: 300_000, what: "the receipts" });
}

/** Loads a page three times with an empty cache, and reports the medians. */
async function measurePage(mesh, tab, hash) {
  const [paints, slowest] = [[], []];
  for (let round = 0; round < 3; round++) {
    await tab.page.goto("about:blank");
    await tab.page.goto(mesh.url + hash);
    // A page's code, its data and the data that depends on it arrive one after the other.
    for (let step = 0; step < 3; step++) await pause(200).then(() => tab.settle());
    const entries = await tab.page.evaluate(() => performance.getEntries().map(({ name, startTime, duration }) => ({ name, startTime, duration })));
    paints.push(entries.find(({ name }) => name === "first-contentful-paint").startTime);
    slowest.push(entries.filter(({ name }) => name.includes("/v1/")).reduce((a, b) => (a.duration > b.duration ? a : b)));
  }
  const [paint, list] = [quantile(paints, 0.5), slowest.toSorted((a, b) => a.duration - b.duration)[1]];
  figure(`${hash}: first paint`, paint, "ms", "<=", FIRST_PAINT_MS);
  figure(`${hash}: slowest response`, list.duration, "ms", "<=", LIST_MS, new URL(list.name).pathname);
}

/** The p99 latency in milliseconds of 2,000 requests at about 200 a second. */
async function p99(edge) {
  const times = [];
  while (times.length < 2000) {
    const began = performance.now();
    if ((await chat(edge, 0)) !== 200) throw new Error("a request failed");
    times.push(performance.now() - began);
    await pause(4);
  }
  return quantile(times, 0.99);
}

/** The seconds of CPU that the hypervisor has given to other machines. */
const stolenSeconds = () => Number(readFileSync("/proc/stat", "utf8").split(/ +/)[8]) / 100;

async function measureInterference(mesh, edge, cookie) {
  const [quiet, watched] = [[], []];
  const consoles = new Worker(new URL("./open-consoles.mjs", import.meta.url), { workerData: { url: mesh.url, cookie } });
  consoles.on("error", (error) => check("an open console is served", false, error.message)).unref();
  for (let round = 0; round < ROUNDS; round++) {
    for (const [count, results] of [[0, quiet], [CONSOLES, watched]]) {
      const stolen = stolenSeconds();
      consoles.postMessage(count);
      results.push(await p99(edge));
      console.log(`${count} consoles: p99 ${results.at(-1).toFixed(1)} ms, CPU steal ${(stolenSeconds() - stolen).toFixed(1)} s`);
    }
  }
  await consoles.terminate();
  const [before, after] = [quantile(quiet, 0.5), quantile(watched, 0.5)];
  const note = `${after.toFixed(1)} ms with them, ${before.toFixed(1)} ms without`;
  figure(`p99 with ${CONSOLES} open consoles, less 1 ms, to p99 without`, (after - 1) / before, "x", "<=", P99_FACTOR, note);
}

const [mesh, upstream] = [new Mesh(), await startUpstream()];
let browser;
try {
  await mesh.start();
  const edge = mesh.info.nodes.find((node) => node.role === "edge");
  await fill(mesh, edge, upstream);
  browser = await launchBrowser(mesh.home);
  const tab = await Tab.open(browser, new URL(mesh.url).origin);
  const session = await tab.context.newCDPSession(tab.page);
  await session.send("Network.enable");
  await session.send("Network.setCacheDisabled", { cacheDisabled: true });
  await tab.page.goto(await mesh.link());
  await tab.page.locator(".frame").waitFor();
  for (const hash of PAGES) await measurePage(mesh, tab, hash);
  check("no console error", !tab.problems.length, tab.problems.join("; ") || "none");
  const cookie = (await tab.context.cookies()).map(({ name, value }) => `${name}=${value}`).join("; ");
  await tab.context.close();
  await measureInterference(mesh, edge, cookie);
} finally {
  await browser?.close();
  await mesh.stop();
  agent.destroy();
  upstream.close().closeAllConnections();
}
