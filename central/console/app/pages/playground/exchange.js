// Sends one request through an edge, and reads its answer as it arrives.
import { api, readEvents } from "../../lib.js";

/**
 * @typedef {import("./dialects.js").Dialect} Dialect
 * @typedef {{dialect: Dialect, path: string, body: object}} Sent
 * @typedef {import("./dialects.js").Answer & {sent: Sent, model: string, done: boolean, stopped?: boolean, request?: string, edge?: string,
 *   lost?: string, status?: number, firstMs?: number, totalMs?: number, streamed?: boolean}} Exchange Times count from the start, in the browser.
 */

/** The header of every response that an edge gave, as opposed to an error of the admin API. */
const EDGE_HEADER = "x-portolan-playground-edge";

/** @param {Response} response @param {Exchange} exchange @param {(json: any) => void} read */
async function readBody(response, exchange, read) {
  exchange.streamed = response.headers.get("content-type")?.startsWith("text/event-stream");
  if (exchange.streamed) {
    for await (const { data } of readEvents(response)) if (data !== "[DONE]") read(JSON.parse(data));
    if (!exchange.stop) exchange.error ??= "The stream ended before the answer did.";
    return;
  }
  const json = await response.json().catch(() => null);
  if (response.ok && json) read(json);
  else exchange.error = json?.error?.message ?? json?.message ?? `The response has status ${response.status} and no JSON body.`;
}

/**
 * Calls `onChange` with each new state of the exchange. It does not throw: an error becomes part of the last state.
 * @param {Dialect} dialect @param {import("./dialects.js").Prompt} prompt
 * @param {{key: string, edge: string, signal: AbortSignal, onChange: (exchange: Exchange) => void}} options
 */
export async function send(dialect, prompt, { key, edge, signal, onChange }) {
  const sent = { dialect, path: dialect.path(prompt), body: dialect.body(prompt) };
  /** @type {Exchange} */
  const exchange = { sent, model: prompt.model, text: "", reasoning: "", calls: [], done: false };
  const start = performance.now();
  /** @param {any} json */
  const read = (json) => {
    exchange.error ??= json.error?.message;
    dialect.read(exchange, json);
    if (exchange.text || exchange.reasoning || exchange.calls.length) exchange.firstMs ??= performance.now() - start;
    onChange({ ...exchange });
  };
  onChange({ ...exchange });
  try {
    const body = { key, edge: edge || undefined, path: sent.path, headers: dialect.headers, body: sent.body };
    const response = await api.send("POST", "/v1/playground", { body, signal, accepts: ({ headers }) => headers.has(EDGE_HEADER) });
    /** @param {string} name */
    const header = (name) => response.headers.get(name) ?? undefined;
    exchange.edge = header(EDGE_HEADER);
    Object.assign(exchange, { status: response.status, request: header("x-request-id"), lost: header("x-portolan-lost") });
    exchange.model = header("x-portolan-model") ?? exchange.model;
    await readBody(response, exchange, read);
  } catch (error) {
    if (!signal.aborted) exchange.error ??= error instanceof Error ? error.message : String(error);
  }
  onChange({ ...exchange, done: true, stopped: signal.aborted, totalMs: performance.now() - start });
}
