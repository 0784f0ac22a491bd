#!/usr/bin/env python3
"""Measures how fast central takes receipts from synthetic edges, and how fast it reports on them.

    cargo build --release -p portolan -p receipt-load
    tests/bench/receipts.py target/release/portolan [CASE...] [--clickhouse URL]

sustained  three edges at the required rate, with three members
distant    one edge at that rate, at a round trip of 250 ms
backlog    three edges that each have a backlog, as after an outage
report     a month's spend by tenant and model

With ClickHouse, each case makes and drops a database of its own. The CPU time of that server is not counted.
"""

import argparse
import contextlib
import select
import signal
import socket
import statistics
import subprocess
import threading
import time
import uuid
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from harness import catalog, members
from harness.checks import Verdicts, wait_for
from harness.clickhouse import post
from harness.cluster import Cluster
from harness.figures import figure

SIZE = catalog.Size(models=20, tenants=100, keys=1_000)
"""As in the load generator."""
AT_ONCE = 10**8
"""A rate at which all receipts exist from the start."""
MAX_BACKLOG_S = 3
MAX_MEMORY_GROWTH = 1.25


def delay_datagrams(target: str, round_trip_s: float) -> str:
    """Starts a relay for one client on loopback, and returns its address."""
    host, port = target.rsplit(":", 1)
    server, relay = (host, int(port)), socket.socket(type=socket.SOCK_DGRAM)
    relay.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8 << 20)
    relay.bind(("127.0.0.1", 0))

    def forward() -> None:
        queue: deque[tuple[float, bytes, tuple[str, int]]] = deque()
        client = server
        while True:
            if select.select([relay], [], [], max(0, queue[0][0] - time.monotonic()) if queue else None)[0]:
                packet, source = relay.recvfrom(65_536)
                client = client if source == server else source
                queue.append((time.monotonic() + round_trip_s / 2, packet, client if source == server else server))
            if queue and queue[0][0] <= time.monotonic():
                relay.sendto(*queue.popleft()[1:])

    threading.Thread(target=forward, daemon=True).start()
    return f"127.0.0.1:{relay.getsockname()[1]}"


@dataclass
class Delivery:
    """What happened while edges delivered their receipts."""

    progress: list[list[list[int]]]
    """For each edge and second: the milliseconds since its start, and the receipts made and acknowledged."""
    memory_mib: list[int]
    """For each second: the largest resident memory of a member."""


@dataclass
class Benchmark:
    """The cases, for one store."""

    options: argparse.Namespace
    verdicts: Verdicts

    def required(self, embedded: int, clickhouse: int) -> int:
        """The figure for this store."""
        return clickhouse if self.options.clickhouse else embedded

    def sql(self, statement: str) -> None:
        """Runs a statement at ClickHouse."""
        status, body = post(self.options.clickhouse, statement.encode())
        if status != 200:
            raise RuntimeError(f"{statement}: {body.decode()}")

    @contextlib.contextmanager
    def mesh(self) -> Iterator[Cluster]:
        """Three members, no edge, and a strict budget for each tenant."""
        with contextlib.ExitStack() as stack:
            database = f"bench_{uuid.uuid4().hex}"
            if self.options.clickhouse:
                self.sql(f"CREATE DATABASE {database}")
                stack.callback(self.sql, f"DROP DATABASE {database}")
            cluster = stack.enter_context(Cluster(self.options.portolan))
            for edge in cluster.with_role("edge"):
                cluster.stop(edge, signal.SIGTERM)
            if self.options.clickhouse:
                server = f'url = "{self.options.clickhouse}"\nuser = "default"\ndatabase = "{database}"'
                members.restart_members(cluster, f'[usage]\nstore = "clickhouse"\n[usage.clickhouse]\n{server}')
                wait_for(
                    "the switch", lambda: cluster.query("usage", "store", "status")["store"] == "clickhouse", 60, 1
                )
            else:
                limit = self.options.max_mib
                members.restart_members(cluster, f"[usage]\nmax_mib = {limit}" if limit else "")
            objects = catalog.tenants(SIZE) | catalog.keys(SIZE, range(SIZE.keys))
            monthly = {"unit": "usd", "window": "month", "limit": 10**7}
            objects["budgets"] = [{**tenant, "tenant": tenant["name"], **monthly} for tenant in objects["tenants"]]
            cluster.apply(objects)
            yield cluster

    def deliver(self, cluster: Cluster, addresses: list[str], count: int, rate: int, *more: str) -> Delivery:
        """Runs an edge for each address, with that count and rate each, and prints the costs of a receipt."""
        nodes, total = cluster.with_role("central"), count * len(addresses)
        cpu_before, memory = sum(node.cpu_s() for node in nodes), list[int]()
        log_before = members.metric(nodes[0], "portolan_raft_applied_bytes_total")
        edges, homes = [], [cluster.home / f"load-{number}" for number in range(len(addresses))]
        with contextlib.ExitStack() as stack:
            for home, address in zip(homes, addresses, strict=True):
                who = ["--role=edge", "--region=eu", f"--node={home.name}", f"--out={home}"]
                issue = [cluster.binary, "nodes", "pki", "issue", f"--dir={cluster.data}/pki", *who]
                subprocess.run(issue, check=True, capture_output=True)
                command = [self.options.load, "edge", str(home), address, str(count), str(rate), *more]
                edges.append(subprocess.Popen(command, stdout=stack.enter_context((home / "progress").open("w"))))
                stack.callback(edges[-1].kill)

            def are_done() -> bool:
                memory.append(max(node.memory_mib() for node in nodes))
                return all(edge.poll() is not None for edge in edges)

            wait_for("the receipts to be acknowledged", are_done, 60 + count / rate + total / 5_000, 1)
        if any(edge.returncode for edge in edges):
            raise SystemExit("error: a synthetic edge failed")
        acknowledged = time.monotonic()
        wait_for(f"a report of exactly {total} requests", lambda: members.reported_calls(cluster) == total, 300, 1)
        cpu_us = (sum(node.cpu_s() for node in nodes) - cpu_before) / len(nodes) / total * 1e6
        log = members.metric(nodes[0], "portolan_raft_applied_bytes_total") - log_before
        stored = members.metric(nodes[0], "portolan_usage_stored_bytes")
        print(f"{total} receipts, all reported {time.monotonic() - acknowledged:.1f} s after their acknowledgement")
        print(
            f"  each, on each member: {cpu_us:.1f} µs of CPU, {log / total:.1f} B of log, {stored / total:.0f} B stored"
        )
        print(f"  log {log / 2**20:.1f} MiB, store {stored / 2**20:.0f} MiB, memory at most {max(memory)} MiB")
        texts = [(home / "progress").read_text() for home in homes]
        return Delivery([[list(map(int, line.split())) for line in text.splitlines()] for text in texts], memory)

    def keep_up(self, cluster: Cluster, addresses: list[str], rate: int, what: str) -> Delivery:
        """Offers a rate, and reports the backlog in the second half of the run."""
        each = -(-rate // len(addresses))
        done = self.deliver(cluster, addresses, each * self.options.seconds, each)
        behind_s = max(made - acked for edge in done.progress for _, made, acked in edge[len(edge) // 2 :]) / each
        figure(f"backlog at {rate} receipts a second {what}", behind_s, "s", "<=", MAX_BACKLOG_S)
        return done

    def sustained(self) -> None:
        """One edge at each member."""
        with self.mesh() as cluster:
            rate = self.options.rate or self.required(8_000, 50_000)
            memory = self.keep_up(cluster, addresses_of(cluster), rate, "with three members").memory_mib
            third = len(memory) // 3
            middle, last = max(memory[:-third]), max(memory[-third:])
            measured = f"{middle} MiB after two thirds, {last} MiB in the last"
            figure("growth of memory", last / middle, "times", "<=", MAX_MEMORY_GROWTH, measured)

    def distant(self) -> None:
        """The edge is attached to a follower."""
        with self.mesh() as cluster:
            leading = members.settings(members.leader(cluster))["mesh"]["listen"]
            follower = next(address for address in addresses_of(cluster) if address != leading)
            relay = delay_datagrams(follower, self.options.round_trip_ms / 1000)
            rate = self.options.rate or self.required(8_000, 20_000)
            self.keep_up(cluster, [relay], rate, f"from one edge at {self.options.round_trip_ms} ms")

    def backlog(self) -> None:
        """The highest rate."""
        with self.mesh() as cluster:
            each = (self.options.receipts or 1_500_000) // 3
            done = self.deliver(cluster, addresses_of(cluster), each, AT_ONCE)
            rate = 3 * each * 1000 // max(edge[-1][0] for edge in done.progress)
            figure("a backlog drains", rate, "a second", ">=", self.required(8_000, 50_000))

    def report(self) -> None:
        """One member's embedded store is written directly, as if its receipts had arrived during the month."""
        count = self.options.receipts or self.required(10**7, 10**8)
        with self.mesh() as cluster:
            asked = cluster.with_role("central")[0]
            if self.options.clickhouse:
                self.deliver(cluster, addresses_of(cluster)[:1], count, AT_ONCE, "--month")
            else:
                filled, data = cluster.home / "usage.db", members.data_dir(asked)
                subprocess.run([self.options.load, "fill", filled, str(count)], check=True)
                print(f"{count} receipts and their totals take {filled.stat().st_size / count:.0f} B each")
                cluster.stop(asked, signal.SIGTERM)
                for old in data.glob("usage.db*"):
                    old.unlink()
                filled.rename(data / filled.name)
                cluster.start(asked)
                members.wait_for_members(cluster)
                members.leader(cluster)
            times, cpu_before = [], asked.cpu_s()
            for _round in range(5):
                began = time.monotonic()
                rows = members.query_at(cluster, asked, "usage", "--by=tenant,model", "--since=31d", "--limit=9999")[
                    "rows"
                ]
                times.append(time.monotonic() - began)
            print(f"a report takes {(asked.cpu_s() - cpu_before) / len(times):.2f} s of CPU at the member")
            calls, median = sum(row["calls"] for row in rows), statistics.median(times)
            measured = f"{len(rows)} rows of {calls} requests in {median:.2f} s; the first time {times[0]:.2f} s"
            self.verdicts.check("a month by tenant and model has every request", calls == count, measured)
            figure("a month by tenant and model", median, "s", "<=", 1)


def addresses_of(cluster: Cluster) -> list[str]:
    """The mesh address of each member."""
    return [members.settings(node)["mesh"]["listen"] for node in cluster.with_role("central")]


CASES = {case.__name__: case for case in (Benchmark.sustained, Benchmark.distant, Benchmark.backlog, Benchmark.report)}


def main() -> None:
    """Runs the chosen cases."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("portolan", help="the executable")
    parser.add_argument("cases", nargs="*", metavar="CASE", help="the cases to run (all)")
    parser.add_argument("--load", help="the load generator (receipt-load beside the executable)")
    parser.add_argument("--clickhouse", metavar="URL", help="a server without a password, to use as the store")
    parser.add_argument("--seconds", type=int, default=120, help="the length of a run at a fixed rate (120)")
    parser.add_argument("--rate", type=int, help="another rate than the required one")
    parser.add_argument("--receipts", type=int, help="another size of the backlog, or of the month")
    parser.add_argument("--round-trip-ms", type=int, default=250, help="that of the distant edge (250)")
    parser.add_argument("--max-mib", type=int, help="a limit of the embedded store, so that it prunes during the run")
    options = parser.parse_args()
    options.load = options.load or str(Path(options.portolan).resolve().with_name("receipt-load"))
    if not set(options.cases) <= set(CASES) or options.seconds < MAX_BACKLOG_S:
        parser.error(f"the cases are {', '.join(CASES)}, and last at least {MAX_BACKLOG_S} seconds")
    if not Path(options.load).is_file():
        parser.error(f"{options.load} does not exist; run `cargo build --release -p portolan -p receipt-load`")
    benchmark = Benchmark(options, Verdicts())
    for name in options.cases or CASES:
        CASES[name](benchmark)
    benchmark.verdicts.finish()


if __name__ == "__main__":
    main()
