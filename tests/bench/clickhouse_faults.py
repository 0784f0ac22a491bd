"""Checks ClickHouse as the usage store of a real mesh, against what the model server counted.

faults      under load, kills a node between its insert and its commit, then the leader, and stops the server
migration   moves a history as a user who may not create tables, and kills the leader on the way
replicated  uses three replicas, each central node another, and loses one
restore     loses all of central, and restores a backup that is older than the tables
"""

import argparse
import itertools
import json
import shutil
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial

from harness import catalog
from harness.checks import Verdicts, wait_for
from harness.clickhouse import ENGINES, ClickHouse, Proxy, ZooKeeper, restart, use_clickhouse, wait_until_in_use
from harness.cluster import Cluster
from harness.figures import figure
from harness.mesh import Node, request
from harness.model_server import ModelServer, Work
from harness.web import Json

SIZE = catalog.Size(models=1, tenants=3, keys=40)
LOAD_KEYS = 6
"""The other keys are there to be revoked."""
TAGS = ("job:a", "it's\\", "') OR 1=1 --")
REPORTS = ("tenant,model", "key,hour", "tag", "tag:job,day", "user")


class Mesh:
    """A cluster with a model server that counts, and a consumer of the cursor."""

    def __init__(self, cluster: Cluster, verdicts: Verdicts) -> None:
        self.cluster, self.verdicts, self.upstream = cluster, verdicts, ModelServer(8, 8_000)
        self.edges, self.centrals = cluster.with_role("edge"), cluster.with_role("central")
        self.statuses: Counter[int] = Counter()
        self._exported: list[Json] = []
        self._numbers, self._spare_keys = itertools.count(), iter(range(LOAD_KEYS, SIZE.keys))
        model = catalog.priced_model("m", replicas=catalog.replicas(self.upstream.url, "eu", "us", "ap"))
        cluster.apply({"models": [model], **catalog.tenants(SIZE), **catalog.keys(SIZE, range(SIZE.keys))})
        wait_for("the keys", lambda: self._key_statuses(0) == {200})

    def _key_statuses(self, key: int) -> set[int]:
        return {request(edge, catalog.secret(key), "/v1/models")[0] for edge in self.edges}

    def chat(self) -> None:
        """Makes the next request."""
        number = next(self._numbers)
        edge, key = self.edges[number // 7 % len(self.edges)], catalog.secret(number % LOAD_KEYS)
        headers = {"x_portolan_tags": TAGS[number % len(TAGS)], "x_portolan_user": f"user-{number % 5}"}
        body = catalog.chat("m", str(number), max_tokens=100)
        self.statuses[request(edge, key, "/v1/chat/completions", body, **headers)[0]] += 1

    @contextmanager
    def load(self) -> Iterator[None]:
        """Makes up to ten requests a second."""
        done = threading.Event()

        def run() -> None:
            while not done.wait(0.1):
                self.chat()

        thread = threading.Thread(target=run)
        thread.start()
        try:
            yield
        finally:
            done.set()
            thread.join()

    def serve(self, requests: int) -> None:
        """Waits until the load has made so many more requests."""
        goal = self.statuses.total() + requests
        wait_for("requests", lambda: self.statuses.total() >= goal, 120)

    def revoke(self, when: str) -> None:
        """Revokes a key, and checks that every edge refuses it."""
        key, began = next(self._spare_keys), time.monotonic()
        wait_for("a revocation", lambda: self.cluster.run("keys", "revoke", f"key-{key}", "--yes").returncode == 0)
        wait_for("edges to refuse the key", lambda: self._key_statuses(key) == {401}, poll_s=0.1)
        took = time.monotonic() - began
        figure(f"a key is revoked {when}", took, "s", "<", 15)

    def leader(self) -> Node:
        """The present leader."""
        return self.cluster.nodes[self.cluster.query("status")["leader"]]

    def follow_cursor(self) -> None:
        """Reads the receipts after the saved cursor, if that is possible now."""
        done = self.cluster.run("usage", "export", "--cursor-file", str(self.cluster.home / "cursor"))
        self._exported += [json.loads(line)["receipt"] for line in done.stdout.splitlines()]

    def counted(self) -> list[Work]:
        """The clients' requests that reached the model server. The edges' own health checks have no tag."""
        return [one for tag, works in list(self.upstream.work.items()) if tag != "untagged" for one in works]

    def check_reports(self, when: str) -> None:
        """Compares every kind of report with the model server's bill."""
        work = self.counted()
        billed = (len(work), sum(one.cost for one in work))

        def reported(by: str) -> tuple[int, int]:
            done = self.cluster.run("usage", "--since", "3d", "--by", by, "--json")
            rows = json.loads(done.stdout)["rows"] if done.returncode == 0 else []
            return sum(row["calls"] for row in rows), sum(row["cost"] for row in rows)

        with suppress(TimeoutError):
            wait_for("the receipts", lambda: reported("tenant") >= billed, 90, 1)
        self.follow_cursor()
        found = {by: reported(by) for by in REPORTS}
        for name, rows in (("receipts", self.cluster.receipts()), ("cursor", self._exported)):
            found[name] = (len({row["request"] for row in rows}), sum(row["cost"] for row in rows))
        wrong = {name: sums for name, sums in found.items() if sums != billed}
        measured = f"upstream {billed}, reports that differ {wrong}, statuses {dict(self.statuses)}"
        self.verdicts.check(f"each request is reported once {when}", len(work) > 0 and not wrong, measured)

    def kill_after_insert(self, proxies: dict[str, Proxy], table: str) -> list[Node]:
        """Kills the next node whose insert into `table` succeeds, before its response. The list gets that node."""
        once, killed = threading.Lock(), []

        def kill(node: Node, statement: bytes) -> None:
            is_wanted = statement.startswith(f"INSERT INTO `default`.`portolan_receipts_{table}`".encode())
            if is_wanted and once.acquire(blocking=False):
                self.cluster.stop(node)
                killed.append(node)

        for node in self.centrals:
            proxies[node.name].before_response = partial(kill, node)
        return killed


def faults(mesh: Mesh, options: argparse.Namespace) -> None:
    """Kills nodes at the worst moments, and stops the server."""
    with ClickHouse(options.engine) as server:
        proxies = {node.name: Proxy(server.url) for node in mesh.centrals}
        with mesh.load():
            mesh.serve(20)
            mesh.follow_cursor()
            use_clickhouse(mesh.cluster, lambda node: proxies[node.name].url, more="export = true")
            wait_until_in_use(mesh.cluster)
            for table in ("inbox", "totals", "store"):
                killed = mesh.kill_after_insert(proxies, table)
                wait_for(f"an insert into {table}", killed.copy)
                mesh.revoke(f"after a node died between its insert into {table} and its commit")
                restart(mesh.cluster, killed[0])
                mesh.serve(30)
                mesh.follow_cursor()
            server.stop()
            outage(mesh, options.outage)
            server.start()
            wait_until_in_use(mesh.cluster)
            mesh.serve(50)
        mesh.check_reports(f"after an outage of {options.outage} s")
        requests = str(len(mesh.counted()))
        exported = "SELECT count() FROM portolan_receipts_once WHERE notEmpty(tags)"
        wait_for(f"{requests} rows of the export", lambda: server.sql(exported) == requests, 90, 1)


def outage(mesh: Mesh, seconds: int) -> None:
    """What happens while the server is stopped."""
    began = time.monotonic()
    end = began + seconds
    mesh.serve(30)
    report = mesh.cluster.run("usage", "--since", "1d")
    mesh.verdicts.check("reports name the outage", "ClickHouse" in report.stderr, report.stderr.strip()[:200])
    wait_for(
        "doctor to name the outage within a minute",
        lambda: "cannot be written to ClickHouse" in mesh.cluster.run("doctor").stdout,
        began + 60 - time.monotonic(),
        1,
    )
    leader = mesh.leader()
    mesh.cluster.stop(leader)
    mesh.revoke("without ClickHouse and the leader")
    restart(mesh.cluster, leader)
    while (left := end - time.monotonic()) > 0:
        time.sleep(min(left, seconds / 4))
        mesh.revoke("without ClickHouse")


def migration(mesh: Mesh, options: argparse.Namespace) -> None:
    """Moves a history into tables that an administrator creates."""
    cluster = mesh.cluster

    def answers() -> list[object]:
        return [cluster.receipts(), *(cluster.query("usage", "--since", "3d", "--by", by)["rows"] for by in REPORTS)]

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda _: mesh.chat(), range(options.history)))
    mesh.check_reports("by SQLite")
    before = answers()
    with ClickHouse("debian") as server:
        proxies = {node.name: Proxy(server.url) for node in mesh.centrals}
        use_clickhouse(cluster, lambda node: proxies[node.name].url, user="writer")
        refusal = cluster.run("usage", "store", "migrate").stderr.strip()
        mesh.verdicts.check("missing tables are explained", "usage store schema" in refusal, refusal)
        killed = mesh.kill_after_insert(proxies, "totals")
        schema = [
            cluster.binary,
            "usage",
            "store",
            "schema",
            "--config",
            mesh.centrals[0].config,
            "--server-version=18",
        ]
        for statement in subprocess.check_output(schema, text=True).split(";")[:-1]:
            server.sql(statement)
        done = cluster.run("usage", "store", "migrate")
        is_done = done.returncode == 0 and len(killed) == 1
        mesh.verdicts.check("the migration outlasts its leader", is_done, (done.stderr + done.stdout).strip())
        restart(cluster, killed[0])
        mesh.verdicts.check("the answers are those of SQLite", answers() == before, f"{len(before)} reports")
        with mesh.load():
            mesh.serve(30)
        mesh.check_reports("after the migration")


def replicated(mesh: Mesh, _options: argparse.Namespace) -> None:
    """Loses the replica that the leader writes to."""
    with ExitStack() as stack:
        keeper, servers = stack.enter_context(ZooKeeper()), {node.name: ClickHouse("debian") for node in mesh.centrals}
        for server in servers.values():
            server.replicate(keeper, list(servers.values()))
            stack.enter_context(server)
        proxies = {name: Proxy(server.url) for name, server in servers.items()}
        use_clickhouse(mesh.cluster, lambda node: proxies[node.name].url, more='cluster = "main"')
        wait_until_in_use(mesh.cluster)
        with mesh.load():
            mesh.serve(100)
            leader = mesh.leader().name
            servers.pop(leader).stop()
            proxies[leader].target = next(iter(servers.values())).url
            mesh.revoke("after the loss of a replica")
            mesh.serve(100)
        mesh.check_reports("after the loss of a replica")
        staged = [
            int(one.sql("SELECT count() FROM portolan_receipts_inbox WHERE edge != ''")) for one in servers.values()
        ]
        mesh.verdicts.check("receipts bypassed the log, to each replica", min(staged) > 0, staged)


def restore(mesh: Mesh, options: argparse.Namespace) -> None:
    """The restored log uses positions again that the tables already have."""
    cluster, file = mesh.cluster, str(mesh.cluster.home / "backup")
    with ClickHouse(options.engine) as server:
        use_clickhouse(cluster, lambda _node: server.url)
        wait_until_in_use(cluster)
        with mesh.load():
            mesh.serve(30)
            cluster.operate("backup", file)
            mesh.serve(60)
        mesh.check_reports("before the loss of central")
        # As a day later: the backup refers to rows that have left the inbox.
        server.sql("TRUNCATE TABLE portolan_receipts_inbox")
        for node in mesh.centrals:
            cluster.stop(node)
            shutil.rmtree(cluster.data / "data" / node.name)
        subprocess.check_output([cluster.binary, "backup", "restore", file, "--config", mesh.centrals[0].config])
        restart(cluster, mesh.centrals[0])
        wait_for("the edges", lambda: not cluster.query("status")["awaited_edges"], poll_s=1)
        with mesh.load():
            mesh.serve(40)
        mesh.check_reports("after the restore")


def main() -> None:
    """Runs one case."""
    cases = {case.__name__: case for case in (faults, migration, replicated, restore)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("portolan", help="the executable")
    parser.add_argument("case", choices=cases)
    parser.add_argument("--engine", choices=ENGINES, default="debian", help="the server of `faults` and `restore`")
    parser.add_argument("--outage", type=int, default=300, help="seconds for which `faults` stops it")
    parser.add_argument("--history", type=int, default=12_000, help="requests before `migration`")
    options, verdicts = parser.parse_args(), Verdicts()
    with Cluster(options.portolan) as cluster:
        cases[options.case](Mesh(cluster, verdicts), options)
        verdicts.finish()


if __name__ == "__main__":
    main()
