// The mesh's event stream. Components that ask for the same filters share one connection.
import { signal, useEffect } from "../vendor.js";
import { ApiError, api, parseJson, queryString, readEvents } from "./api.js";

/** Central sends a summary each second, so a stream that is silent for this long has failed. */
const SILENCE_MS = 4000;
const RETRY_MS = 1000;

/** @typedef {{summary?: Api.LiveSummary, at?: number, connected: boolean, error?: ApiError}} Live */

class Stream {
  state = signal(/** @type {Live} */ ({ connected: false }));
  users = 0;
  abort = new AbortController();

  /** Reads the stream, and connects again, until `stop` is aborted. @param {string} url @param {AbortSignal} stop */
  async follow(url, stop) {
    while (!stop.aborted) {
      // A hidden tab gives its connection back: a browser has only six for a cleartext origin.
      const started = Date.now();
      const error = document.hidden ? undefined : await this.read(url, stop).catch(ApiError.from);
      if (stop.aborted) return;
      // Central ends each stream after some minutes, to check the session again.
      if (!error && Date.now() - started > RETRY_MS) continue;
      this.state.value = { ...this.state.peek(), connected: false, error };
      await new Promise((resolve) => setTimeout(resolve, error && error.status >= 400 && error.status < 500 ? 10 * RETRY_MS : RETRY_MS));
    }
  }

  /** @param {string} url @param {AbortSignal} stop @returns {Promise<undefined>} */
  async read(url, stop) {
    const end = new AbortController();
    const watch = () => setTimeout(() => end.abort(new Error("Central stopped sending updates.")), SILENCE_MS);
    let timer = watch();
    try {
      for await (const { data } of readEvents(await api.send("GET", url, { signal: AbortSignal.any([stop, end.signal]) }))) {
        clearTimeout(timer);
        timer = watch();
        this.state.value = { summary: parseJson(data), at: Date.now(), connected: true };
        if (document.hidden) return;
      }
    } finally {
      clearTimeout(timer);
      end.abort();
    }
  }
}

/** @type {Map<string, Stream>} */
const streams = new Map();

/** The latest summary of the mesh. It needs the permission `read_mesh`. @param {Query} [filters] @returns {Live} */
export function useLive(filters) {
  const url = `/v1/live/events${queryString(filters)}`;
  const stream = streams.get(url) ?? new Stream();
  streams.set(url, stream);
  useEffect(() => {
    if (stream.users++ === 0) stream.follow(url, (stream.abort = new AbortController()).signal);
    return () => {
      if (--stream.users > 0) return;
      stream.abort.abort();
      stream.state.value = { connected: false };
    };
  }, [stream]);
  return stream.state.value;
}

/** The latest summary while the stream is connected, for a view that does not show the summary's age. */
export function useCurrentSummary() {
  const { summary, connected } = useLive();
  return connected ? summary : undefined;
}
