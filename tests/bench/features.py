#!/usr/bin/env python3
"""Compares the edge's CPU time per request with affinity, the cache, masking and MCP tools to a proxied request's.

tests/bench/features.py target/release/portolan [--quick]

Every request has a key with limits and a strict budget. The script starts its own mesh and takes about five minutes.
The targets are that a hit costs less than a proxied request, a tool call no more, and affinity at 100 KB at most a
tenth more. It exits with 1 if a check fails.
"""

import argparse
import contextlib
import itertools
import json
import os
import signal
import statistics
import sys
import time
from collections import Counter, defaultdict
from dataclasses import dataclass
from enum import Enum

from harness import catalog
from harness.checks import Verdicts, wait_for
from harness.figures import figure
from harness.mesh import request
from harness.web import Json
from overhead import count, positive, progress, running_portolan
from proxies import system, wire, workloads
from proxies.gateways import fetch
from proxies.http1 import Load
from proxies.measure import SETTLE_S
from proxies.portolan import CHAT, TENANT, Portolan
from proxies.system import Cores, MeasurementError, require

SIZES = {"1 KB": 1_000, "100 KB": 100_000}
CONNECTIONS = 32
KEY = catalog.secret(0)
TOOL_NANO_USD = 1_000
MASK = "[MASKED]"
DETECTED = {
    "email": "ann@example.com",
    "phone": "+44 20 7946 0958",
    "card": "4111 1111 1111 1111",
    "iban": "DE89 3704 0044 0532 0130 00",
    "secret": "AKIAIOSFODNN7EXAMPLE",
}
"""An example value for each built-in detector. A masked request has each once."""
MCP_HEADERS = {
    "accept": "application/json, text/event-stream",
    "mcp-protocol-version": "2026-07-28",
    "mcp-method": "tools/call",
    "mcp-name": "tools__run",
}


class Kind(Enum):
    """A kind of request."""

    PROXIED = "proxied chat"
    BALANCED = "chat with six replicas"
    TOOL = "MCP tool call"
    HIT = "cache hit"
    MISS = "cache miss"
    MASKED = "masked chat"


@dataclass(frozen=True)
class Sample:
    """One round of one kind and size."""

    cpu_us: float
    per_s: float


Samples = dict[tuple[str, Kind], list[Sample]]


def features(mock_port: int) -> Json:
    """The objects that the benchmark adds to those of `Portolan`."""
    rules = [{"name": name, "detect": name, "action": "mask", "replacement": MASK} for name in DETECTED]
    replicas = catalog.replicas(f"http://127.0.0.1:{mock_port}/mcp", "eu")
    mcp = {"default_price": f"{TOOL_NANO_USD / 1e9:.9f}", "approval": "any"}
    six = [{"name": f"r{n}", "region": "eu", "url": f"http://127.0.0.1:{mock_port}"} for n in range(6)]
    price = {"input": 0.1, "output": 0.4}
    balanced = catalog.priced_model("balanced", context=20_000_000, price=price, serving={"probe": False}, replicas=six)
    return {
        "tenants": [{"name": TENANT, "mcp": {"tools": ["tools/run"]}}],
        "guardrails": [{"name": "detectors", "rules": rules}],
        "models": [{"name": "tools", "dialect": "mcp", "replicas": replicas, "mcp": mcp}, balanced],
        "routes": [
            {"name": "cached", "targets": ["local"], "cache": {"ttl_s": 86_400}},
            {"name": "masked", "targets": ["local"], "guardrails": ["detectors"]},
        ],
    }


def body(kind: Kind, size: int) -> bytes:
    """A request of about `size` bytes."""
    if kind is Kind.TOOL:
        envelope = len(tool_call("")) - len(workloads.text(0).bodies("local")[0])
        return tool_call(workloads.text(size - envelope).requests[0]["messages"][0]["content"])
    if kind is Kind.MASKED:
        values = "".join(f" and {value}" for value in DETECTED.values())
        workload = workloads.text(size - len(values))
        workload.requests[0]["messages"][0]["content"] += values
        return workload.bodies("masked")[0]
    return workloads.text(size).bodies({Kind.PROXIED: "local", Kind.BALANCED: "balanced"}.get(kind, "cached"))[0]


def tool_call(text: str) -> bytes:
    """A call of the mock's tool."""
    meta = {"io.modelcontextprotocol/protocolVersion": "2026-07-28", "io.modelcontextprotocol/clientCapabilities": {}}
    params = {"name": MCP_HEADERS["mcp-name"], "arguments": {"text": text}, "_meta": meta}
    message = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
    return json.dumps(message, ensure_ascii=False, separators=(",", ":")).encode()


class FeatureBench:
    """Loads one edge process with every kind of request."""

    def __init__(self, portolan: Portolan, cores: Cores) -> None:
        self._portolan, self._mock = portolan, portolan.site.upstream
        self._completed: Counter[Kind] = Counter()
        system.pin(portolan.edge.pid, cores.one)
        portolan.mesh.apply(features(self._mock.port))
        wait_for("the edge to serve the tool", self._serves_tool)
        self._completed[Kind.TOOL] += 1

    def _serves_tool(self) -> bool:
        return wire.ANSWER.encode() in request(self._portolan.edge, KEY, "/mcp", tool_call(""), **MCP_HEADERS)[1]

    def check_masking(self, size: int) -> None:
        """The mock must get the prompt with exactly the example values replaced."""
        sent = expected = body(Kind.MASKED, size)
        for value in DETECTED.values():
            expected = expected.replace(value.encode(), MASK.encode())
        self._mock.control(digest=True)
        response = fetch(self._portolan.port, CHAT, sent, KEY)
        self._mock.control()
        is_masked = wire.digest(json.loads(expected)).encode() in response.body
        require(is_masked, f"the mock did not get the masked prompt: {response.body[:400]!r}")
        self._completed[Kind.MASKED] += 1

    def measure(self, kind: Kind, size: int, seconds: float) -> Sample:
        """One closed-loop load. The mock must get no hit, and every other request once."""
        mcp = "".join(f"{name}: {value}\r\n" for name, value in MCP_HEADERS.items())
        path, headers = ("/mcp", mcp) if kind is Kind.TOOL else (CHAT, "")
        pid = self._portolan.edge.pid
        with contextlib.closing(Load(self._portolan.port, path, [body(kind, size)], [KEY], headers)) as load:
            if kind is Kind.HIT:
                load.serials = itertools.repeat(0)
            load.connect(CONNECTIONS)
            load.closed_loop(0)
            warm, served, cpu_s, began = load.completed, self._mock.control(), system.cpu_s(pid), time.monotonic()
            load.closed_loop(seconds)
            took = time.monotonic() - began
            time.sleep(SETTLE_S)
            cpu_s, served, requests = system.cpu_s(pid) - cpu_s, self._mock.control() - served, load.completed - warm
        require(served == (0 if kind is Kind.HIT else requests), f"{kind.value}: the mock got {served} of {requests}")
        self._completed[kind] += load.completed
        return Sample(cpu_s * 1e6 / requests, requests / took)

    def check_billing(self, verdicts: Verdicts) -> None:
        """Every request must have a receipt, each tool call its price, and the strict budget the sum."""
        mesh, requests = self._portolan.mesh, self._completed.total()

        def total(field: str, model: str | None = None) -> int:
            rows = (row for row in mesh.query("usage") if row["key"] == "key-0")
            return sum(row[field] for row in rows if model in (None, row["model"]))

        def spent() -> int:
            return sum(each["spent"] for each in mesh.query("budgets")["budgets"] if each["budget"] == "key-0")

        with contextlib.suppress(TimeoutError):
            wait_for("all receipts", lambda: total("calls") >= requests and spent() == total("cost"), 120, 1)
        receipts, cost, of_tools, paid = total("calls"), total("cost"), total("cost", "tools"), spent()
        tools = self._completed[Kind.TOOL]
        verdicts.check("Every request has a receipt", receipts == requests, f"{receipts:,} for {requests:,}")
        verdicts.check("Tool calls cost their price", of_tools == tools * TOOL_NANO_USD, f"{of_tools:,} for {tools:,}")
        verdicts.check("The strict budget paid", paid == cost, f"{paid:,} of {cost:,} nano-dollars")


def run_rounds(bench: FeatureBench, rounds: int, seconds: float) -> Samples:
    """Every second round has the reverse order, so that a drift in the machine's speed favours no case."""
    samples: Samples = defaultdict(list)
    cases = list(itertools.product(SIZES, Kind))
    bench.measure(Kind.PROXIED, min(SIZES.values()), seconds)
    for number in range(rounds):
        progress(f"round {number + 1} of {rounds}")
        for size, kind in reversed(cases) if number % 2 else cases:
            samples[size, kind].append(bench.measure(kind, SIZES[size], seconds))
    return samples


def ratios(samples: Samples, size: str, kind: Kind) -> list[float]:
    """Each round's CPU time relative to that round's proxied request."""
    pairs = zip(samples[size, kind], samples[size, Kind.PROXIED], strict=True)
    return [own.cpu_us / proxied.cpu_us for own, proxied in pairs]


def with_noise(values: list[float], digits: int) -> str:
    """The median and half the range."""
    noise = f" ± {(max(values) - min(values)) / 2:.{digits}f}" if len(values) > 1 else ""
    return f"{statistics.median(values):,.{digits}f}{noise}"


def report(samples: Samples) -> None:
    """Prints the table and the figures that have targets."""
    print("\n| Request | Bytes | Edge CPU, µs | Ratio to proxied | Requests/s |\n|---|--:|--:|--:|--:|")
    for (size, kind), rounds in samples.items():
        cpu, ratio = with_noise([each.cpu_us for each in rounds], 1), with_noise(ratios(samples, size, kind), 2)
        rate = statistics.median(each.per_s for each in rounds)
        print(f"| {kind.value} | {len(body(kind, SIZES[size])):,} | {cpu} | {ratio} | {rate:,.0f} |")
    print()
    for size in SIZES:
        hit, tool = (statistics.median(ratios(samples, size, kind)) for kind in (Kind.HIT, Kind.TOOL))
        figure(f"CPU of a cache hit of {size}, relative to a proxied request", hit, "times", "<", 1)
        figure(f"CPU of a tool call of {size}, relative to a chat request", tool, "times", "<=", 1)
    balanced = statistics.median(ratios(samples, "100 KB", Kind.BALANCED))
    figure("CPU with affinity at 100 KB, relative to a proxied request", balanced, "times", "<=", 1.1)


def parse_arguments() -> argparse.Namespace:
    """The options, with their defaults."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("portolan", help="a release build")
    parser.add_argument("--quick", action="store_true", help="3 rounds of 0.5 s")
    parser.add_argument("--rounds", type=count(99), metavar="N", help="measurements per case (default: 41)")
    parser.add_argument("--seconds", type=positive, help="length of a measurement (default: 0.3)")
    options = parser.parse_args()
    if not (os.path.isfile(options.portolan) and os.access(options.portolan, os.X_OK)):
        parser.error(f"{options.portolan} is not an executable; build it with `cargo build --release -p portolan`")
    # A machine's speed drifts within seconds, so many short rounds give more precise ratios than a few long ones.
    options.rounds = options.rounds or (3 if options.quick else 41)
    options.seconds = options.seconds or (0.5 if options.quick else 0.3)
    return options


def main() -> None:
    """Measures and reports."""
    options, verdicts, machine = parse_arguments(), Verdicts(), system.Machine()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    try:
        cores = Cores.of_this_machine()
        with running_portolan(options.portolan, cores) as portolan:
            progress(f"{portolan.version()}: {portolan.check_enforcement()}")
            bench = FeatureBench(portolan, cores)
            for size in SIZES.values():
                bench.check_masking(size)
            report(run_rounds(bench, options.rounds, options.seconds))
            bench.check_billing(verdicts)
    except (MeasurementError, TimeoutError) as error:
        raise SystemExit(f"error: {error}") from None
    print(f"\nMedians of {options.rounds} rounds of {options.seconds:g} s; ± is half their range.")
    print(*(f"{name.replace('_', ' ')}: {value}" for name, value in machine.facts().items()), sep="\n")
    verdicts.finish()


if __name__ == "__main__":
    main()
