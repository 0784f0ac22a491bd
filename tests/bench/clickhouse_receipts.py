"""Runs the benchmark of receipts.py with ClickHouse as the store, on a server that it starts on the same machine.

sustained, distant, backlog  as in receipts.py, with the server's CPU time and the size of its tables
log                          the bytes that 5,000 and 50,000 receipts a second of the same keys add to the log
month                        reports over the totals of 100 million receipts

Reports read only totals, so `month` has the server generate those. `receipts.py --clickhouse URL report` delivers
every receipt instead.
"""

import argparse
import statistics
import time
from dataclasses import dataclass
from pathlib import Path

from harness import members
from harness.checks import Verdicts
from harness.clickhouse import ENGINES, ClickHouse
from harness.cluster import Cluster
from harness.figures import figure
from harness.mesh import Node
from receipts import Benchmark, Delivery, addresses_of

MONTH_RECEIPTS = 10**8
COMBINATIONS = 3_000
"""Of key and model, as in the load generator."""
CASES = ("sustained", "distant", "backlog", "log", "month")


@dataclass
class ClickHouseBenchmark(Benchmark):
    """The cases, with a server of its own."""

    server: ClickHouse

    def deliver(self, cluster: Cluster, addresses: list[str], count: int, rate: int, *more: str) -> Delivery:
        """Also prints what a receipt costs the leader and the server."""
        nodes = [members.leader(cluster), Node("server", "", self.server.process.pid, "", "", None)]
        before, total = [node.cpu_s() for node in nodes], count * len(addresses)
        done = super().deliver(cluster, addresses, count, rate, *more)
        leader, server = ((node.cpu_s() - cpu) / total * 1e6 for node, cpu in zip(nodes, before, strict=True))
        sizes = self.server.sql(
            f"SELECT table, round(sum(bytes_on_disk) / {total}) FROM system.parts "
            "WHERE active AND database LIKE 'bench%' GROUP BY table ORDER BY table"
        )
        print(f"  each: {leader:.1f} µs at the leader, {server:.1f} µs at the server; bytes in", *sizes.split())
        return done

    def log(self) -> None:
        """Ten times the requests in the same time."""
        added = []
        for rate in (5_000, 50_000):
            with self.mesh() as cluster:
                node, name = cluster.with_role("central")[0], "portolan_raft_applied_bytes_total"
                before = members.metric(node, name)
                self.deliver(cluster, addresses_of(cluster), rate // 3 * self.options.seconds, rate // 3)
                added.append(members.metric(node, name) - before)
        ratio = added[1] / added[0]
        figure("bytes of log for ten times the requests", ratio, "times", "<=", 2)

    def month(self) -> None:
        """Every key and model has usage in every hour."""
        with self.mesh() as cluster:
            self._generate_totals(members.settings(members.leader(cluster))["usage"]["clickhouse"]["database"])
            for by in ("tenant,model", "key"):
                times = []
                for _round in range(5):
                    began = time.monotonic()
                    rows = cluster.query("usage", "--by", by, "--since", "31d", "--limit", "10000")["rows"]
                    times.append(time.monotonic() - began)
                calls, median = sum(row["calls"] for row in rows), statistics.median(times)
                measured = f"{len(rows)} rows of {calls} requests in {median:.2f} s; the first time {times[0]:.2f} s"
                self.verdicts.check(f"a month by {by} has every request", calls == MONTH_RECEIPTS, measured)
                if by != "key":
                    figure(f"a month by {by}", median, "s", "<=", 1)

    def _generate_totals(self, database: str) -> None:
        table, rows = f"{database}.portolan_receipts_totals", 720 * COMBINATIONS
        insert = (
            f"INSERT INTO {table} (day, hour, place, grain, id, tenant, model, `key`, kind, calls, attempts, input, "
            "output, cost_nano) SELECT toDate(toUInt16(intDiv(h, 24))), h, {place}, {grain}, "
            "substring(hex(MD5(concat(toString(h), t, m, k))), 1, 24), t, m, k, 'call', c, c, c * 2100, c * 270, "
            "c * 10350000 FROM ({source})"
        )
        detail = (
            f"SELECT {int(time.time()) // 3600 - 720} + intDiv(number, {COMBINATIONS}) AS h, "
            f"number % {COMBINATIONS} AS n, concat('tenant-', toString(intDiv(n, 3) % 100)) AS t, "
            "concat('model-', toString((n + intDiv(n, 300)) % 20)) AS m, concat('key-', toString(intDiv(n, 3))) AS k, "
            f"{MONTH_RECEIPTS // rows} + (number < {MONTH_RECEIPTS % rows}) AS c FROM numbers({rows})"
        )
        self.server.sql(insert.format(place=1, grain=0, source=detail))
        # Each daily total also has two older versions, as it does until the server merges them.
        for place, grain, hours in ((1, 1, 1), (1, 2, 24), (2, 2, 24), (3, 2, 24)):
            summary = (
                f"SELECT intDiv(hour, {hours}) * {hours} AS h, tenant AS t, model AS m, '' AS k, sum(calls) AS c "
                f"FROM {table} WHERE grain = 0 GROUP BY h, t, m"
            )
            self.server.sql(insert.format(place=place, grain=grain, source=summary))


def main() -> None:
    """Runs the chosen cases."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("portolan", help="the executable")
    parser.add_argument("cases", nargs="*", metavar="CASE", help="the cases to run (all)")
    parser.add_argument("--load", help="the load generator (receipt-load beside the executable)")
    parser.add_argument("--engine", choices=ENGINES, default="debian", help="the server (debian)")
    parser.add_argument("--seconds", type=int, default=120, help="the length of a run at a fixed rate (120)")
    parser.add_argument("--rate", type=int, help="another rate than the required one")
    parser.add_argument("--receipts", type=int, help="another size of the backlog")
    parser.add_argument("--round-trip-ms", type=int, default=250, help="that of the distant edge (250)")
    options = parser.parse_args()
    options.load = options.load or str(Path(options.portolan).resolve().with_name("receipt-load"))
    if not set(options.cases) <= set(CASES) or not Path(options.load).is_file():
        parser.error(f"the cases are {', '.join(CASES)}, and they need {options.load}")
    with ClickHouse(options.engine) as server:
        options.clickhouse = server.url
        print("ClickHouse", server.sql("SELECT version()"))
        benchmark = ClickHouseBenchmark(options, Verdicts(), server)
        for name in options.cases or CASES:
            getattr(benchmark, name)()
    benchmark.verdicts.finish()


if __name__ == "__main__":
    main()
