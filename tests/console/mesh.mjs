// A local mesh for the console's tests: a real `portolan up` on free ports.
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import https from "node:https";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import { setTimeout as pause } from "node:timers/promises";
import { promisify } from "node:util";

/** Waits until `condition` returns something truthy without throwing, and returns that. */
export async function until(condition, { timeout = 20_000, what = String(condition) } = {}) {
  const deadline = Date.now() + timeout;
  for (;;) {
    let cause;
    try {
      const result = await condition();
      if (result) return result;
    } catch (error) {
      cause = error;
    }
    if (Date.now() > deadline) throw new Error(`timed out waiting for ${what}`, { cause });
    await pause(50);
  }
}

export class Mesh {
  /** What `up` has printed. */
  output = "";

  /** Starts a mesh, or uses the running one in the directory CONSOLE_MESH. */
  async start(options = []) {
    this.home = mkdtempSync(join(tmpdir(), "portolan-console-"));
    this.dir = process.env.CONSOLE_MESH ?? join(this.home, "mesh");
    const { PATH, PORTOLAN_CONSOLE_DIR } = process.env;
    this.env = { PATH, PORTOLAN_CONSOLE_DIR, HOME: this.home };
    if (!process.env.CONSOLE_MESH) {
      this.process = spawn(process.env.PORTOLAN, ["up", "--port", "0", "--data", this.dir, ...options], { env: this.env });
      this.process.on("error", (error) => (this.output += error.message));
      for (const stream of [this.process.stdout, this.process.stderr]) stream.on("data", (text) => (this.output += text));
      await until(() => this.output.includes("Ctrl-C") || this.process.exitCode !== null, { timeout: 120_000, what: "`up`" });
      if (this.process.exitCode !== null || !existsSync(join(this.dir, "mesh.json"))) throw new Error(`\`up\` failed:\n${this.output}`);
    }
    this.info = JSON.parse(readFileSync(join(this.dir, "mesh.json"), "utf8"));
    this.url = process.env.CONSOLE_URL ?? this.info.console.split("#")[0];
  }

  async stop() {
    if (this.process?.exitCode === null) {
      this.process.kill("SIGTERM");
      // A second signal skips the graceful stop.
      const timer = setInterval(() => this.process.kill("SIGTERM"), 200);
      await once(this.process, "exit");
      clearInterval(timer);
    }
    rmSync(this.home, { recursive: true, force: true, maxRetries: 5 });
  }

  /** Runs a command against the mesh, and returns its output. */
  async cli(...args) {
    return (await promisify(execFile)(process.env.PORTOLAN, [...args, "--mesh", this.dir], { env: this.env })).stdout;
  }

  /** Sends a request to the admin API with the operator's certificate, at the first central node that accepts a connection. */
  async api(method, path, body) {
    const [ca, cert, key] = ["ca.pem", "node.pem", "node.key"].map((name) => readFileSync(join(this.info.operator, name)));
    const centrals = this.info.nodes.filter((node) => node.role === "central");
    for (const [index, address] of this.info.admin.entries()) {
      const options = { method, ca, cert, key, servername: centrals[index].name, agent: false, headers: { "content-type": "application/json" } };
      const request = https.request(`https://${address}${path}`, options).end(body === undefined ? undefined : JSON.stringify(body));
      const [response] = await once(request, "response").catch((error) => (error.code === "ECONNREFUSED" ? [] : Promise.reject(error)));
      if (!response) continue;
      const answer = await json(response);
      if (response.statusCode < 300) return answer;
      throw Object.assign(new Error(`${method} ${path}: ${response.statusCode} ${JSON.stringify(answer)}`), { status: response.statusCode });
    }
    throw new Error("no central node accepts connections");
  }

  /** A new one-time link for the operator. */
  async link() {
    return process.env.CONSOLE_URL ?? `${this.url}#code=${(await this.api("POST", "/v1/console/links", {})).code}`;
  }

  /** Sends a signal to every process of a region, such as SIGSTOP to freeze it. */
  signalRegion(region, signal) {
    for (const { pid } of [...this.info.nodes, ...this.info.demo].filter((one) => one.region === region)) process.kill(pid, signal);
  }
}
