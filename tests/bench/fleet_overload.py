#!/usr/bin/env python3
"""Measures goodput at two and ten times the capacity of a model, and of an edge or a relay whose CPU is throttled.

One tenant sends at random times whatever the responses are, a quiet one sends once a second, and both give up after
5 s. At a throttled node, a second quiet tenant opens a connection for each request.
The case `files` runs an edge out of open files.
"""

import argparse
import multiprocessing
import os
import resource
import signal
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from harness import catalog
from harness.checks import Verdicts, wait_for
from harness.figures import figure
from harness.fleet import Fleet
from harness.load_clients import FLOOD, MAX_CONNECTIONS, QUIET, RECONNECTING, TIMEOUT_S, UNKNOWN, Clients
from harness.mesh import Node, request
from harness.model_server import ModelServer

SLOTS = 8
CPU_SHARE = float(os.environ.get("CPU_SHARE", "0.05"))
MIN_GOODPUT = 0.5
"""The share of its capacity that an edge keeps in a flood that it cannot even refuse."""


def start_fast_server() -> str:
    """Starts a model server that answers at once, and returns its URL."""
    return ModelServer(8, 8_000, slots=MAX_CONNECTIONS).url


def enforce_quota(pid: int) -> None:
    """Stops a process whenever it has used its share of the current 100 ms, as a container's CPU limit does."""
    clock = (~pid << 3) | 2  # What clock_getcpuclockid(3) returns on Linux.
    allowed, period_end = time.clock_gettime(clock), time.monotonic()
    while True:
        allowed, period_end = min(allowed, time.clock_gettime(clock)) + CPU_SHARE * 0.1, period_end + 0.1
        if time.clock_gettime(clock) < allowed:
            os.kill(pid, signal.SIGCONT)
        while time.clock_gettime(clock) < allowed and time.monotonic() < period_end:
            time.sleep(0.001)
        if time.clock_gettime(clock) >= allowed:
            os.kill(pid, signal.SIGSTOP)
        time.sleep(max(0, period_end - time.monotonic()))


@contextmanager
def throttled(node: Node) -> Iterator[None]:
    """Limits a node's CPU time."""
    enforcer = multiprocessing.get_context("spawn").Process(target=enforce_quota, args=(node.pid,), daemon=True)
    enforcer.start()
    try:
        yield
    finally:
        enforcer.kill()
        enforcer.join()
        os.kill(node.pid, signal.SIGCONT)


class Benchmark:
    """A mesh whose nodes have default settings, a slow model with few slots, and a fast one."""

    def __init__(self, fleet: Fleet, seconds: float) -> None:
        self.verdicts = Verdicts()
        self._fleet = fleet
        self._seconds = seconds
        self._slow = ModelServer(8, 8, slots=SLOTS)
        # In this process, the fast server would share the interpreter's lock with the clients.
        self._server_process = ProcessPoolExecutor(1, multiprocessing.get_context("spawn"))
        fast = self._server_process.submit(start_fast_server).result()
        size, replicas = catalog.Size(3, 3, 3), catalog.replicas(self._slow.url, "eu")
        models = [
            catalog.priced_model("slow", replicas=replicas),
            catalog.priced_model("wide", replicas=catalog.replicas(ModelServer(8, 8).url, "eu")),
            catalog.priced_model("fast", tokenizer="o200k_base", replicas=catalog.replicas(fast, "eu")),
            catalog.priced_model("hosted", provider="vendor"),
        ]
        vendor = {"name": "vendor", "base_url": fast, "credential": "sk-made-up", "region": "eu"}
        # Each open request holds about a dollar, so a smaller budget would refuse the flood before any queue does.
        keys = catalog.keys(size, range(3), usd=100_000)
        tenants = catalog.tenants(size)
        # Their residency leaves them one relay.
        tenants["tenants"] = [{**tenant, "residency": ["eu"]} for tenant in tenants["tenants"]]
        fleet.apply({**tenants, **keys, "providers": [vendor], "models": models})

    def _overload(self, name: str, clients: Clients, capacity: float, times: int, least: float = 0.9) -> None:
        name, goodput = f"{name}, {times} times", clients.open_loop(capacity * times, self._seconds)
        measured = f"of {capacity:.0f}/s; {dict(clients.statuses(FLOOD))}"
        figure(f"{name}: goodput", 100 * goodput / capacity, "%", ">=", 100 * least, measured)
        for key in clients.quiet:
            seen, slowest = clients.statuses(key), max(one.took for one in clients.results if one.key == key)
            served = f"{name}: quiet tenant served" + (" on new connections" if key == RECONNECTING else "")
            self.verdicts.check(served, set(seen) == {200}, f"{dict(seen)} in {slowest:.1f} s")

    def _cost(self, node: Node, clients: Clients, workers: int, key: int = FLOOD) -> tuple[float, float]:
        """Returns the answers a second that `workers` get, and the node's CPU seconds for each response."""
        before = node.cpu_s()
        rate = clients.closed_loop(workers, self._seconds / 2, key)
        return rate, (node.cpu_s() - before) / len(clients.results)

    @contextmanager
    def _keeping_session(self, name: str, edge: Node) -> Iterator[None]:
        log = Path(edge.log)
        before = len(log.read_text())
        yield
        lost = [line for line in log.read_text()[before:].splitlines() if "session with central ended" in line]
        self.verdicts.check(f"{name}: the edge keeps its session with central", not lost, lost[:1])

    def _edges(self, count: int) -> list[Node]:
        while len(self._fleet.edges()) < count:
            self._fleet.add_edge("eu")
        return self._fleet.edges()[:count]

    def model(self) -> None:
        """Overloads one replica through 1, 3 and 10 edges."""
        for count in (1, 3, 10):
            for times in (2, 10):
                self._overload(f"model, {count} edges", Clients(self._edges(count), "slow"), SLOTS, times)
        receipts = self._fleet.query("usage", "receipts", "--model", "slow")["receipts"]
        charged, reached = sum(one["cost"] > 0 for one in receipts), len(self._slow.work["load"])
        self.verdicts.check("shed requests are free", charged <= reached, f"{charged} charged, {reached} at the server")

    def cpu(self) -> None:
        """Overloads one edge with long prompts, whose tokens it counts, and with the cheapest requests.

        The goal is 90 % of the capacity that refusals leave. Their cost is that of the response to an unknown key.
        """
        edges = self._edges(1)
        Clients(edges, "fast").closed_loop(1, 2)
        for name, words, workers in (("CPU, 100 KB", 20_000, 16), ("CPU, 100 B", 0, 128)):
            with self._keeping_session(name, edges[0]), throttled(edges[0]):
                _rate, refusal = self._cost(edges[0], Clients(edges, "fast", words), workers, UNKNOWN)
                for times in (2, 10):
                    capacity, answer = self._cost(edges[0], Clients(edges, "fast", words), workers)
                    bound = max(0, (answer - times * refusal) / (answer - refusal))
                    print(f"NOTE {name}: {answer * 1e6:.0f} µs, refusal {refusal * 1e6:.0f} µs; bound {bound:.0%}")
                    clients = Clients(edges, "fast", words, (QUIET, RECONNECTING))
                    self._overload(name, clients, capacity, times, max(MIN_GOODPUT, 0.9 * bound))

    def relay(self) -> None:
        """Overloads the only central node that may relay the tenants' requests."""
        edges = self._edges(1)
        with self._keeping_session("relay", edges[0]), throttled(self._fleet.nodes["central-eu"]):
            for times in (2, 10):
                capacity = Clients(edges, "hosted").closed_loop(128, self._seconds / 2)
                self._overload("relay", Clients(edges, "hosted", 0, (QUIET, RECONNECTING)), capacity, times)

    def files(self) -> None:
        """Starts an edge with a low soft limit of open files, and then lowers its limit for good."""
        limits = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (256, limits[1]))
        edge = self._fleet.add_edge("eu")
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)
        raised = resource.prlimit(edge.pid, resource.RLIMIT_NOFILE)
        self.verdicts.check("an edge raises its limit of open files", raised[0] == raised[1], raised)
        resource.prlimit(edge.pid, resource.RLIMIT_NOFILE, (256, 256))
        clients = Clients([edge], "wide")
        clients.closed_loop(150, 0.5)
        wait_for("files to close", lambda: len(list(Path(f"/proc/{edge.pid}/fd").iterdir())) < 200)
        status, _body = request(edge, catalog.secret(QUIET), "/v1/chat/completions", catalog.chat("wide", "after"))
        seen = clients.statuses(FLOOD)
        self.verdicts.check("a lack of files does no lasting harm", seen[503] > 0 and status == 200, (seen, status))
        self._fleet.end_edge(edge, signal.SIGTERM)


def main() -> None:
    """Runs the chosen cases."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="the portolan executable")
    parser.add_argument("--case", action="append", choices=["files", "cpu", "relay", "model"], help="default: all")
    parser.add_argument("--seconds", type=int, default=25, help="duration of each load")
    options = parser.parse_args()
    if options.seconds <= TIMEOUT_S:
        parser.error(f"--seconds must be above {TIMEOUT_S}")
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with Fleet(options.binary) as fleet:
        benchmark = Benchmark(fleet, options.seconds)
        for case in (benchmark.files, benchmark.cpu, benchmark.relay, benchmark.model):
            if not options.case or case.__name__ in options.case:
                case()
    benchmark.verdicts.finish()


if __name__ == "__main__":
    main()
