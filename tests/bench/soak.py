#!/usr/bin/env python3
"""Loads a mesh for over three hours, and measures how much each node's memory grew in the last hour.

    tests/bench/soak.py target/release/portolan --samples soak.csv

Keys, budgets, end users and conversations are replaced all the time. Requests go to a local replica, through a peer and
through central. Some clients leave early, or send a bad prompt, model or key. The machine may be busy with other work.

The caches are full after the warm-up and an hour of rounds, because edges keep an idle end user's credit that long.
Memory may also rise when the first whole hourly window ends. The growth is only valid 75 minutes after both.
"""

import argparse
import asyncio
import csv
import functools
import itertools
import json
import os
import random
import re
import signal
import statistics
import time
import uuid
from collections import Counter
from collections.abc import Iterable
from contextlib import closing
from dataclasses import astuple, dataclass, fields
from pathlib import Path
from urllib.parse import urlsplit

from harness import catalog
from harness.async_web import AsyncServer, Responder, run
from harness.checks import Verdicts, wait_for
from harness.figures import figure
from harness.fleet import Fleet
from harness.gateway import Gateway
from harness.mesh import Mesh, Node
from harness.model_apis import ChatAnswer
from harness.web import Json, Request, Response, fetch, json_response

SIZE = catalog.Size(models=2, tenants=4, keys=20)
REGIONS = ("eu", "us")
TURNS = 8
ROUND_S = 20
"""The clients of a round start together, which takes far less CPU than a steady trickle."""
UNKNOWN_MODELS = 4
"""Each misbehaving client asks for this many, which fills an edge's recent refusals early."""
WARM_UP_S = 700
"""Long enough to fill an edge's recent successes. It samples the requests of a round, and so keeps few of them."""
REJECTED = "rejected"
"""The model server rejects a prompt that begins with this."""
MAX_MB_PER_HOUR = 0.5
SLACK = {"threads": 8, "files": 20, "tasks": 30, "series": 20}
"""The most that a count may rise from the second third of the run to the last."""


@dataclass
class Sample:
    """The state of one node. Only edges report tasks and metric series."""

    second: int
    node: str
    resident_kib: int
    anonymous_kib: int
    threads: int
    files: int
    tasks: int
    series: int
    cpu_s: float


def measure(node: Node, second: int) -> Sample:
    """Reads /proc and an edge's metrics."""
    process = Path(f"/proc/{node.pid}")
    status = dict(re.findall(r"(\w+):\s+(\d+)", (process / "status").read_text()))
    metrics = node.metrics() if node.url else ""
    return Sample(
        second,
        node.name,
        resident_kib=int(status["VmRSS"]),
        anonymous_kib=int(status["RssAnon"]),
        threads=int(status["Threads"]),
        files=len(list((process / "fd").iterdir())),
        tasks=sum(map(int, re.findall(r"\nportolan_tasks (\d+)", metrics))),
        series=metrics.count("\nportolan_"),
        cpu_s=node.cpu_s(),
    )


async def respond(request: Request, responder: Responder) -> None:
    """A model server that keeps nothing of its requests."""
    if request.method != "POST":
        responder.send(Response(200 if request.path == "/health" else 404))
        return
    body = request.json()
    if body["messages"][-1]["content"].startswith(REJECTED):
        responder.send(json_response({"error": {"message": "rejected", "type": "invalid_request_error"}}, 400))
        return
    answer = ChatAnswer(body["model"], input=len(request.body) // 4, output=2, text="first last")
    if not body.get("stream"):
        responder.send(json_response(answer.whole()))
        return
    responder.stream(b"".join([*answer.opening(), answer.delta("first")]))
    await asyncio.sleep(0.05)
    responder.stream(b"".join([answer.delta(" last"), *answer.closing()]))
    responder.end_stream()


def hourly_keys(numbers: range) -> Json:
    """Keys with hourly budgets. A deleted budget's spending is kept until its window ends, in case the name returns."""
    objects = catalog.keys(SIZE, numbers)
    for budget in objects["budgets"]:
        budget["window"] = "hour"
    return objects


class Traffic:
    """The clients, and the operator who replaces their keys."""

    def __init__(self, mesh: Mesh) -> None:
        self.requests = 0
        self.failures: Counter[str] = Counter()
        self._mesh = mesh
        self._keys = range(SIZE.keys)

    def replace_key(self) -> None:
        """Adds a key with a budget, and deletes the oldest."""
        oldest = f"key-{self._keys.start}"
        self._mesh.apply(hourly_keys(range(self._keys.stop, self._keys.stop + 1)))
        self._keys = range(self._keys.start + 1, self._keys.stop + 1)
        self._mesh.operate("config", "delete", "budget", oldest, "--yes")
        self._mesh.operate("config", "delete", "key", oldest, "--yes")

    async def warm_up(self, seconds: int) -> None:
        """Sends conversations of a few end users, slowly enough that the edges record every request."""
        edges = [edge for region in REGIONS for edge in self._mesh.edges(region)]
        for second in range(seconds):
            clients = [self._converse(edge, f"user-{second % 20}") for edge in edges * 2]
            await asyncio.gather(asyncio.sleep(1), *clients)

    async def run_round(self, conversations: int) -> None:
        """Runs the conversations at once, with a misbehaving client for each: failures have caches of their own."""
        clients = [self._converse(self._choose_edge(), uuid.uuid4().hex) for _ in range(conversations)]
        await asyncio.gather(*clients, *(self._misbehave() for _ in clients))

    async def _converse(self, edge: Node, user: str) -> None:
        """Sends the turns of a conversation. One in ten starts with a document of 40 KB."""
        key = self._choose_key()
        path = random.choice(("/v1/chat/completions", "/v1/messages"))
        opening = random.randbytes(20_000 if random.random() < 0.1 else 300).hex()
        messages = [{"role": "user", "content": opening}]
        body = {"model": random.choice(("own", "hosted")), "max_tokens": 64, "messages": messages}
        for _ in range(TURNS):
            await self._send(edge, key, user, body | {"stream": random.random() < 0.3}, b" last", path)
            messages.append({"role": "assistant", "content": "first last"})
            messages.append({"role": "user", "content": random.randbytes(100).hex()})

    async def _misbehave(self) -> None:
        """Leaves one stream at once and one after its first text, then sends a bad prompt, models and key."""
        edge = self._choose_edge()
        key = self._choose_key()
        name = uuid.uuid4().hex
        model = random.choice(("own", "hosted"))
        stream = catalog.chat(model, name, stream=True, max_tokens=64)
        rejected = {"model": model, "max_tokens": 64, "messages": [{"role": "user", "content": f"{REJECTED} {name}"}]}
        await self._send(edge, key, name, stream, b"", leaves=True)
        await self._send(edge, key, name, stream, b'"first"', leaves=True)
        await self._send(edge, key, name, rejected, b"HTTP/1.1 400")
        for _ in range(UNKNOWN_MODELS):
            await self._send(edge, key, name, catalog.chat(uuid.uuid4().hex, name), b"HTTP/1.1 404")
        await self._send(edge, f"sk-{name}", name, stream, b"HTTP/1.1 401")

    def _choose_edge(self) -> Node:
        return random.choice(self._mesh.edges(random.choice(REGIONS)))

    def _choose_key(self) -> str:
        """A key that has reached the edges."""
        return catalog.secret(random.choice(self._keys[:-1]))

    async def _send(
        self,
        edge: Node,
        key: str,
        user: str,
        body: Json,
        expected: bytes,
        path: str = "/v1/chat/completions",
        *,
        leaves: bool = False,
    ) -> None:
        text = json.dumps(body)
        head = (
            f"POST {path} HTTP/1.1\r\nhost: edge\r\nconnection: close\r\ncontent-length: {len(text)}\r\n"
            f"content-type: application/json\r\nauthorization: Bearer {key}\r\nx-portolan-user: {user}\r\n\r\n"
        )
        self.requests += 1
        try:
            reader, writer = await asyncio.open_connection("127.0.0.1", urlsplit(edge.url or "").port)
            with closing(writer):
                writer.write((head + text).encode())
                async with asyncio.timeout(60):
                    await (reader.readuntil(expected) if expected else asyncio.sleep(random.random() / 100))
                    if not leaves:
                        await reader.read()
        except asyncio.IncompleteReadError as error:
            code = re.search(rb'"code": ?"(\w+)"', error.partial)
            self.failures[(code[1] if code else error.partial[:12]).decode()] += 1
        except OSError as error:
            self.failures[type(error).__name__] += 1


def soak(mesh: Mesh, traffic: Traffic, options: argparse.Namespace) -> list[Sample]:
    """Runs the rounds, and writes each sample as it is taken."""
    samples: list[Sample] = []
    table = csv.writer(options.samples, lineterminator="\n")
    table.writerow(field.name for field in fields(Sample))
    began = time.monotonic()
    for _ in range(int(options.minutes * 60 / ROUND_S)):
        run(traffic.run_round(options.conversations))
        traffic.replace_key()
        time.sleep(ROUND_S - (time.monotonic() - began) % ROUND_S)
        for node in mesh.nodes.values():
            samples.append(measure(node, int(time.monotonic() - began)))
            table.writerow(astuple(samples[-1]))
        options.samples.flush()
    return samples


def growth_mb_per_hour(pairs: Iterable[tuple[Sample, Sample]]) -> float:
    """The median slope of anonymous memory, which ignores short peaks. The rest is the executable's pages."""
    kib_per_s = statistics.median((b.anonymous_kib - a.anonymous_kib) / (b.second - a.second) for a, b in pairs)
    return kib_per_s * 1024 * 3600 / 1e6


def pair_with_hour_before(samples: list[Sample]) -> list[tuple[Sample, Sample]]:
    """Pairs each sample of the last quarter hour with the one an hour earlier. A shorter run scales both times down.

    The budgets have hourly windows, so both samples of a pair are at the same point of a window.
    """
    end_s = samples[-1].second
    lag_s = min(3600, end_s / 2)

    def find_nearest(second: float) -> Sample:
        return min(samples, key=lambda sample: abs(sample.second - second))

    return [(find_nearest(late.second - lag_s), late) for late in samples if late.second > end_s - lag_s / 4]


def judge(samples: list[Sample], verdicts: Verdicts) -> None:
    """Reports the growth of one node."""
    third = len(samples) // 3
    middle = samples[-2 * third : -third]
    last = samples[-third:]
    end = samples[-1]
    growth = growth_mb_per_hour(pair_with_hour_before(samples))
    slope = growth_mb_per_hour(itertools.combinations(last, 2))
    note = f"a slope of {slope:.1f} within the last third; {end.resident_kib // 1024} MiB at the end"
    figure(f"growth of {end.node}", growth, "MB an hour", "<=", MAX_MB_PER_HOUR, note)
    for count, slack in SLACK.items():
        before = statistics.median_low(getattr(sample, count) for sample in middle)
        after = statistics.median_low(getattr(sample, count) for sample in last)
        if after:
            verdicts.check(f"the {count} of {end.node} do not grow", after <= before + slack, f"{before}, then {after}")


def configure(mesh: Mesh, url: str) -> None:
    """Applies a self-hosted model in one region, a provider's model, and a budget for each end user of one tenant."""
    objects = {**catalog.tenants(SIZE), **hourly_keys(range(SIZE.keys))}
    # Central remembers each end user's spending until the window ends.
    each_user = {"name": "users", "tenant": "tenant-0", "each": "user", "unit": "usd", "window": "hour", "limit": 5}
    objects["budgets"].append(each_user)
    objects["providers"] = [{"name": "vendor", "base_url": url, "credential": "sk-made-up"}]
    own = catalog.priced_model("own", replicas=catalog.replicas(url, REGIONS[0]))
    objects["models"] = [own, catalog.priced_model("hosted", provider="vendor")]
    mesh.apply(objects)
    for region in REGIONS:
        edge = mesh.add_edge(region)
        for model in ("own", "hosted"):
            wait_for(f"{model} at {edge.name}", functools.partial(is_served, edge, model))


def is_served(edge: Node, model: str) -> bool:
    """Whether a request succeeds."""
    return fetch(f"{edge.url}/v1/chat/completions", catalog.chat(model, "probe"), catalog.secret(1)).status == 200


def holds_nothing(mesh: Mesh) -> bool:
    """Whether every hold was settled."""
    metrics = "".join(edge.metrics() for edge in mesh.edges())
    return set(map(float, re.findall(r"\nportolan_lease_held\S* (\S+)", metrics))) == {0}


def main() -> None:
    """Runs the soak."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("--minutes", type=float, default=195)
    parser.add_argument("--conversations", type=int, default=64, help="in each round; more fill the caches sooner")
    parser.add_argument("--replicated", action="store_true", help="three central nodes, instead of one `serve`")
    parser.add_argument("--samples", type=argparse.FileType("w"), default=os.devnull, help="a CSV file to write")
    options = parser.parse_args()
    if options.minutes < 2 or options.conversations <= 0:
        parser.error("--minutes must be at least 2, and --conversations positive")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    verdicts = Verdicts()
    with Fleet(options.binary) if options.replicated else Gateway(options.binary, joinable=True) as mesh:
        configure(mesh, AsyncServer(respond).url)
        print(f"{mesh.version()} in {mesh.home}", flush=True)
        traffic = Traffic(mesh)
        run(traffic.warm_up(min(WARM_UP_S, int(options.minutes * 60 / 10))))
        samples = soak(mesh, traffic, options)
        for name in mesh.nodes:
            judge([sample for sample in samples if sample.node == name], verdicts)
        verdicts.check(f"all {traffic.requests} responses are right", not traffic.failures, dict(traffic.failures))
        wait_for("the edges to settle every hold", lambda: holds_nothing(mesh))
        verdicts.check("the ledger balances", mesh.query("budgets", "ledger", "check")["balanced"])
        verdicts.finish()


if __name__ == "__main__":
    main()
