// A worker thread that makes the requests of open consoles with the live tail on. Each message sets their number.
// Browsers would measure their own CPU, and on the benchmark's thread these requests would delay the measured ones.
import { setTimeout as pause } from "node:timers/promises";
import { parentPort, workerData } from "node:worker_threads";

const SEARCHES = ["", "tenant:tenant-0", "outcome:failed"];
const POLL_MS = 2000;

async function read(route, signal) {
  const response = await fetch(workerData.url + route, { headers: { cookie: workerData.cookie }, signal });
  if (!response.ok) throw new Error(`${route}: ${response.status}`);
  await response.arrayBuffer();
}

async function tail(search, delayMs, signal) {
  await pause(delayMs);
  for (;;) {
    await read(`v1/requests?q=${search}&from=15m&live=true&limit=50`, signal);
    await pause(POLL_MS, null, { signal });
  }
}

let open;
parentPort.on("message", (count) => {
  open?.abort();
  open = new AbortController();
  const { signal } = open;
  for (let index = 0; index < count; index++) {
    const requests = [read("v1/live/events", signal), tail(SEARCHES[index % SEARCHES.length], (index * POLL_MS) / count, signal)];
    Promise.all(requests).catch((error) => {
      if (!signal.aborted) throw error;
    });
  }
});
