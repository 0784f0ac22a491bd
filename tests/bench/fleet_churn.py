#!/usr/bin/env python3
"""Runs agents and batches while edges are added, stopped and destroyed with their disks, and no operator acts.

    tests/bench/fleet_churn.py target/release/portolan

Two regions have two edges and a bucket each. In every period, one edge is added and the region's oldest is ended.
A destroyed edge's name is used again. Clients and the model server do the counting.
"""

import argparse
import itertools
import json
import signal
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from harness import catalog
from harness.checks import Verdicts
from harness.fleet import Exchange, Fleet, LoadBalancer
from harness.mesh import Node
from harness.model_server import ModelServer
from harness.seaweedfs import SeaweedFS
from harness.web import Json

REGIONS = ("eu", "us")
SIZE = catalog.Size(models=3, tenants=2, keys=2)
MODELS = ("everywhere", "hosted", "only-us")
"""The local, relayed and peer paths. Each tenant has an agent for each."""
MONTHLY_USD = 10_000
"""In a month, a tenant's load would use most of it."""
ANSWER_S = 4
TURNS = 6
TOOL_OUTPUT = "The test suite ran and printed one warning about an unused import in the parser. " * 14
BATCH_LINES = 40
BATCH_WITHIN_S = 180
LINES_IN_FLIGHT = 16  # The largest window that a batch of this size reaches.
"""An edge runs at most so many lines of a batch at once."""
EXPIRED_WITHIN_S = 30


@dataclass
class Loss:
    """An edge that was destroyed at some instant from `began` to `ended`."""

    edge: Node
    began: float
    ended: float


@dataclass
class Batch:
    """A batch that was acknowledged, and each line's result: `200`, or an error's status or code."""

    began: float
    ended: float = 0
    results: list[tuple[str, str]] = field(default_factory=list)


class Tenant:
    """The clients of one tenant, which all call one region. None sets `max_tokens`."""

    def __init__(self, number: int, balancer: LoadBalancer, stop: threading.Event) -> None:
        self.number, self.region = number, REGIONS[number % len(REGIONS)]
        self.failures: list[tuple[str, Exchange]] = []
        self.objects: dict[str, bytes] = {}
        """The path of each acknowledged object, with bytes that it must contain."""
        self.batches: list[Batch] = []
        self._balancer, self._stop = balancer, stop

    def call(self, path: str, body: Json | bytes | None = None, **headers: str) -> bytes | None:
        """The body of a successful response."""
        seen = self._balancer.request(self.region, catalog.secret(self.number), path, body, **headers)
        fields = body if isinstance(body, dict) else {}
        if seen.status == 200 and (not fields.get("stream") or b"event: response.completed" in seen.body):
            return seen.body
        self.failures.append((fields.get("model", path), seen))
        time.sleep(0.5)
        return None

    def read(self, path: str) -> bytes:
        """Reads an object, and again if that fails. Each failure is recorded."""
        return self.call(path) or self.call(path) or b""

    def run_agent(self, model: str) -> None:
        """Holds conversations that the gateway stores, each turn at any edge."""
        previous: Json = {}
        for turn in itertools.count():
            if self._stop.wait(0.5):
                return
            is_streamed = turn % 2 == 0
            body = {"model": model, "input": f"Ticket {self.number}-agent: {TOOL_OUTPUT}", "stream": is_streamed}
            answer = self.call("/v1/responses", body | previous)
            if answer is not None:
                last_event = answer.partition(b"event: response.completed\ndata: ")[2].split(b"\n")[0]
                response = json.loads(last_event)["response"] if is_streamed else json.loads(answer)
                self.objects[f"/v1/responses/{response['id']}"] = response["output"][0]["content"][0]["text"].encode()
                previous = {"previous_response_id": response["id"]}
            if turn % TURNS == TURNS - 1:
                previous = {}

    def run_batches(self) -> None:
        """Uploads a file, runs it as a batch and reads the results, again and again."""
        for number in itertools.count():
            if self._stop.wait(3):
                return
            tags = [f"{self.number}-line-{number}-{line}" for line in range(BATCH_LINES)]
            if (file := self._upload(tags, MODELS[number % 2])) is None:
                continue
            batch = Batch(time.monotonic())
            order = {"input_file_id": file, "endpoint": "/v1/chat/completions", "completion_window": "24h"}
            if (created := self.call("/v1/batches", order)) is not None:
                self.batches.append(batch)
                self._await(batch, f"/v1/batches/{json.loads(created)['id']}")

    def _upload(self, tags: list[str], model: str) -> str | None:
        line = {"method": "POST", "url": "/v1/chat/completions"}
        content = "".join(
            json.dumps({**line, "custom_id": tag, "body": catalog.chat(model, tag)}) + "\n" for tag in tags
        )
        part = "--boundary\r\ncontent-disposition: form-data; name="
        form = f'{part}"purpose"\r\n\r\nbatch\r\n{part}"file"; filename="in.jsonl"\r\n\r\n{content}\r\n--boundary--\r\n'
        uploaded = self.call("/v1/files", form.encode(), content_type="multipart/form-data; boundary=boundary")
        if uploaded is None:
            return None
        file: str = json.loads(uploaded)["id"]
        self.objects[f"/v1/files/{file}/content"] = content.encode()
        return file

    def _await(self, batch: Batch, path: str) -> None:
        self.objects[path] = b'"status":"completed"'
        state: Json = {}
        while state.get("status") != "completed" and time.monotonic() < batch.began + BATCH_WITHIN_S:
            time.sleep(2)
            state = json.loads(self.call(path) or "{}")
        batch.ended = time.monotonic()
        for file in filter(None, (state.get("output_file_id"), state.get("error_file_id"))):
            content = self.objects[f"/v1/files/{file}/content"] = self.read(f"/v1/files/{file}/content")
            for row in map(json.loads, content.splitlines()):
                result = row["error"]["code"] if row["error"] else row["response"]["status_code"]
                batch.results.append((row["custom_id"], str(result)))


def configure(fleet: Fleet, url: str) -> None:
    """Applies the models, and the tenants with a strict monthly budget each."""
    models = [
        catalog.priced_model("everywhere", replicas=catalog.replicas(url, *REGIONS)),
        catalog.priced_model("hosted", provider="vendor"),
        catalog.priced_model("only-us", replicas=catalog.replicas(url, "us")),
    ]
    keys = catalog.keys(SIZE, range(SIZE.keys), MONTHLY_USD)
    vendor = {"name": "vendor", "base_url": url, "credential": "sk-made-up"}
    fleet.apply({"providers": [vendor], "models": models, **catalog.tenants(SIZE), **keys})


def autoscale(fleet: Fleet, settings: dict[str, str], periods: int, period_s: float) -> list[Loss]:
    """Destroys and stops edges in turn, and changes the region after each pair."""
    losses: list[Loss] = []
    start, free_name = time.monotonic(), None
    for period in range(periods):
        region, how = REGIONS[period // 2 % len(REGIONS)], (signal.SIGKILL, signal.SIGTERM)[period % 2]
        added, oldest = fleet.add_edge(region, settings[region], free_name), fleet.edges(region)[0]
        time.sleep(max(0, start + (period + 0.5) * period_s - time.monotonic()))
        began, free_name = time.monotonic(), None
        fleet.end_edge(oldest, how)
        if how == signal.SIGKILL:
            losses.append(Loss(oldest, began, time.monotonic()))
            free_name = oldest.name
        print(f"{began - start:5.0f} s: {added.name} was added, {oldest.name} got {how.name}", flush=True)
        time.sleep(max(0, start + (period + 1) * period_s - time.monotonic()))
    return losses


def was_in_flight(what: str, seen: Exchange, loss: Loss) -> bool:
    """Whether a request was at an edge when that was destroyed: as its entry, or possibly as its peer."""
    is_remote = seen.edge.region != loss.edge.region
    is_peer = is_remote and what in ("everywhere", "only-us")
    return (seen.edge is loss.edge or is_peer) and seen.began <= loss.ended and loss.began <= seen.ended


def check_clients(tenants: list[Tenant], losses: list[Loss], verdicts: Verdicts) -> None:
    """Judges the failures, and reads every acknowledged object back."""
    failures = [failure for tenant in tenants for failure in tenant.failures]
    others = [(what, seen) for what, seen in failures if not any(was_in_flight(what, seen, loss) for loss in losses)]
    for what, seen in others[:20]:
        after = min((seen.began - loss.began for loss in losses), key=abs)
        print(f"  {what} at {seen.edge.name}, {after:+.1f} s from a loss: {seen.status} {seen.body[-240:]!r}")
    measured = f"{len(failures) - len(others)} in flight, {len(others)} others"
    verdicts.check("only requests in flight at a destroyed edge fail", not others, measured)
    objects = [(tenant, path, content) for tenant in tenants for path, content in tenant.objects.items()]
    lost = [path for tenant, path, content in objects if content not in tenant.read(path)]
    measured = f"{len(lost)} of {len(objects)} {lost[:5] or ''}"
    verdicts.check("no acknowledged object is lost", bool(objects) and not lost, measured)


def check_batches(tenants: list[Tenant], losses: list[Loss], server: ModelServer, verdicts: Verdicts) -> None:
    """Compares the batches' results with what the model server was asked."""
    results: Counter[str] = Counter()
    wrong = 0
    for tenant in tenants:
        nearby = [loss for loss in losses if loss.edge.region == tenant.region]
        for batch in tenant.batches:
            counts = Counter(result for _tag, result in batch.results)
            excused = LINES_IN_FLIGHT * sum(batch.began <= loss.ended and loss.began <= batch.ended for loss in nearby)
            accounted = counts["200"] + min(counts["batch_interrupted"], excused)
            wrong += not accounted == len(dict(batch.results)) == len(batch.results) == BATCH_LINES
            results += counts
    measured = f"{wrong} of {sum(len(tenant.batches) for tenant in tenants)} batches differ, {dict(results)}"
    verdicts.check("each line succeeds, unless in flight at a destroyed edge", bool(results) and not wrong, measured)
    repeats = [(tag, work) for tag, works in server.work.items() if "-line-" in tag for work in works[:-1]]
    twice = [tag for tag, work in repeats if not any(0 <= loss.ended - work.began <= ANSWER_S + 1 for loss in losses)]
    measured = f"{len(repeats) - len(twice)} retried after a loss, {len(twice)} others {twice[:5] or ''}"
    verdicts.check("a line is sent again only if its attempt was at a destroyed edge", not twice, measured)


def check_money(fleet: Fleet, server: ModelServer, verdicts: Verdicts) -> None:
    """Compares each tenant's bill and budget with the model server's count."""
    receipts, ledger = fleet.receipts(), fleet.query("budgets", "ledger", "check")
    for number in range(SIZE.tenants):
        name, rows = f"tenant-{number}", [row for row in ledger["rows"] if row["name"] == f"key-{number}"]
        served = sum(work.cost for tag, works in server.work.items() if tag.startswith(f"{number}-") for work in works)
        billed = sum(row["cost"] for row in receipts if row["values"]["tenant"] == name)
        spent = sum(row[part] for row in rows for part in ("receipts", "crash", "settling", "written_off", "overrun"))
        measured = f"${billed / 1e9:.4f} billed, ${spent / 1e9:.4f} spent, ${served / 1e9:.4f} served"
        verdicts.check(f"{name} pays for no more than was served", 0 < max(billed, spent) <= served, measured)
        reserved = sum(row["orphaned"] for row in rows) / 1e9
        leased = sum(row["at_edges"] for row in rows) / 1e9
        measured = f"${reserved:.2f}, {reserved / MONTHLY_USD:.2%}; ${leased:.2f} more at running edges"
        verdicts.check(f"under 1 % of {name}'s budget is reserved", reserved < MONTHLY_USD / 100, measured)


def main() -> None:
    """Runs the load and the autoscaler, and then the checks."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("portolan", help="the executable")
    parser.add_argument("--periods", type=int, default=20, help="the number of edges that are replaced (20)")
    parser.add_argument("--period-s", type=float, default=60, help="the seconds between two of them (60)")
    arguments, verdicts, stop = parser.parse_args(), Verdicts(), threading.Event()
    if arguments.periods < 1 or arguments.period_s <= 0:
        parser.error("--periods and --period-s must be positive")
    server = ModelServer(output_tokens=64, tokens_per_s=64 / ANSWER_S)
    with Fleet(arguments.portolan) as fleet, SeaweedFS(fleet.home / "s3") as s3:
        configure(fleet, server.url)
        settings = {region: f"lame_duck_ms = 5000\n{s3.edge_table(region)}" for region in REGIONS}
        for region in REGIONS * 2:
            fleet.add_edge(region, settings[region])
        balancer = LoadBalancer(fleet)
        tenants = [Tenant(number, balancer, stop) for number in range(SIZE.tenants)]
        with ThreadPoolExecutor(SIZE.tenants * (len(MODELS) + 1)) as pool:
            clients = [pool.submit(tenant.run_agent, model) for tenant in tenants for model in MODELS]
            clients += [pool.submit(tenant.run_batches) for tenant in tenants]
            try:
                losses = autoscale(fleet, settings, arguments.periods, arguments.period_s)
            finally:
                stop.set()
        for client in clients:
            client.result()
        print(f"{fleet.version()}: {balancer.requests.total()} requests, {len(losses)} edges destroyed", flush=True)
        check_clients(tenants, losses, verdicts)
        check_batches(tenants, losses, server, verdicts)
        time.sleep(max(2, losses[-1].ended + EXPIRED_WITHIN_S - time.monotonic()))
        check_money(fleet, server, verdicts)
        verdicts.check("no node exits by itself", not fleet.exited_by_themselves(), fleet.exited_by_themselves())
        verdicts.finish()


if __name__ == "__main__":
    main()
