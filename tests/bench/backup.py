#!/usr/bin/env python3
"""Backs up under load, destroys all of central, restores it and checks that no revoked key works.

The default size is 100,000 keys and a million receipts.

tests/bench/backup.py target/release/portolan [--keys N] [--receipts N]
"""

import argparse
import json
import os
import shutil
import sqlite3
import subprocess
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

from harness import catalog, members
from harness.checks import Verdicts, wait_for
from harness.cluster import Cluster
from harness.figures import figure
from harness.mesh import Node, request
from harness.model_server import ModelServer
from harness.web import Json

LIMIT_S = 60
ACTIVE_SHARE = 20
"""One key in this many makes a request first, so that it has credit and a receipt."""
PLACE_BITS = 20
"""A receipt's position is its log index, shifted by this many bits, plus its order in the entry."""
DEAD_KEYS = {1: "revoked before the backup", 2: "revoked after it", 3: "deleted after it", 4: "replaced after it"}
LOAD_THREADS = 4
LOAD_PAUSE_S = 0.02


def call(edge: Node, key: int) -> int:
    """Status of one chat request with a numbered key."""
    return request(edge, catalog.secret(key), "/v1/chat/completions", catalog.chat("model", "backup"))[0]


def copy_receipts(store: Path, total: int) -> None:
    """Fills a stopped node's usage store up to `total` with copies of its receipts, spread over its log entries."""
    with closing(sqlite3.connect(store)) as database, database:
        database.execute("PRAGMA synchronous = OFF")
        (entries,) = database.execute("SELECT head FROM meta").fetchone()
        cursor = database.execute("SELECT * FROM receipts")
        columns, real = [column[0] for column in cursor.description], cursor.fetchall()
        place, at, identifier = (columns.index(name) for name in ("place", "at", "request"))
        count = total - len(real)
        first_ms = min(row[at] for row in real) - count

        def copy(number: int) -> list[object]:
            row = list(real[number % len(real)])
            entry = 1 + number * entries // count
            row[place] = (entry << PLACE_BITS) + (1 << (PLACE_BITS - 1)) + number % (1 << (PLACE_BITS - 1))
            # Like real receipts, the copies ascend in time, and so do their request IDs.
            row[at] = first_ms + number
            row[identifier] = (first_ms + number).to_bytes(6) + os.urandom(10)
            return row

        insert = f"INSERT INTO receipts VALUES ({', '.join('?' * len(columns))})"
        database.executemany(insert, map(copy, range(count)))


def back_up(mesh: Cluster, file: Path, verdicts: Verdicts) -> Json:
    """Takes a backup while requests are made, and returns its summary."""
    edge, central = mesh.nodes["edge-eu"], mesh.nodes["central-eu"]

    def lost_sessions() -> int:
        return sum(Path(node.log).read_text().count("session with central ended") for node in mesh.with_role("edge"))

    term, sessions, memory = mesh.query("status")["term"], lost_sessions(), central.memory_mib()
    peak, began = memory, time.monotonic()
    with ThreadPoolExecutor(1 + LOAD_THREADS) as pool:
        running = pool.submit(mesh.query, "backup", str(file))

        def load() -> list[tuple[int, float]]:
            results = []
            while not running.done():
                sent = time.monotonic()
                results.append((call(edge, 0), time.monotonic() - sent))
                time.sleep(LOAD_PAUSE_S)
            return results

        loads = [pool.submit(load) for _ in range(LOAD_THREADS)]
        while not running.done():
            peak = max(peak, central.memory_mib())
            time.sleep(0.05)
        took = time.monotonic() - began
        summary: Json = running.result()
    results = [result for done in loads for result in done.result()]
    statuses, slowest = Counter(status for status, _ in results), max((took for _, took in results), default=0)
    figure("backup", took, "s", "<=", LIMIT_S, f"{summary['bytes'] / 2**20:.0f} MiB")
    served = f"{dict(statuses)}, the slowest in {slowest:.2f} s"
    verdicts.check("every request is served meanwhile", set(statuses) == {200}, served)
    interruptions = (mesh.query("status")["term"] - term, lost_sessions() - sessions)
    verdicts.check("no election and no lost session", interruptions == (0, 0), interruptions)
    print(f"memory of the node: {memory} MiB before, at most {peak} MiB during the backup")
    return summary


def restore(mesh: Cluster, file: Path) -> None:
    """Destroys all of central, restores one node and waits for the edges."""
    for node in mesh.with_role("central"):
        mesh.stop(node)
        shutil.rmtree(mesh.data / "data" / node.name)
    central, began = mesh.nodes["central-eu"], time.monotonic()
    command = [mesh.binary, "backup", "restore", str(file), "--config", central.config, "--json"]
    era = json.loads(subprocess.run(command, stdout=subprocess.PIPE, timeout=600, check=True).stdout)["era"]
    took = time.monotonic() - began
    figure("restore", took, "s", "<=", LIMIT_S)

    def is_recovered() -> bool:
        done = mesh.run("status", "--json")
        status = json.loads(done.stdout) if done.returncode == 0 else {}
        has_reported = status.get("era") == era and not status["awaited_edges"]
        return has_reported and all(edge["epoch"] == status["epoch"] for edge in status["edges"])

    began = time.monotonic()
    mesh.start(central)
    wait_for("the edges", is_recovered, 300, 0.5)
    print(f"every edge has reported and has the configuration {time.monotonic() - began:.1f} s after the start")


def end_keys(mesh: Cluster, size: catalog.Size) -> None:
    """Revokes, deletes and replaces one key each, and waits until every edge knows."""
    mesh.operate("keys", "revoke", "key-2")
    mesh.operate("config", "delete", "budget", "key-3")
    mesh.operate("config", "delete", "key", "key-3")
    (replaced,) = catalog.keys(size, range(4, 5))["keys"]
    mesh.apply({"keys": [{**replaced, "secret": catalog.secret(size.keys)}]})
    wait_for("the new secret", lambda: all(call(edge, size.keys) == 200 for edge in mesh.with_role("edge")))


def check_restored(mesh: Cluster, summary: Json, verdicts: Verdicts) -> None:
    """Checks the keys at every edge, the ledger and the receipts."""
    for key, history in {0: "valid", **DEAD_KEYS}.items():
        wanted, statuses = 401 if key in DEAD_KEYS else 200, [call(edge, key) for edge in mesh.with_role("edge")]
        verdicts.check(f"a key that was {history} gets {wanted}", set(statuses) == {wanted}, statuses)
    checked = mesh.run("budgets", "ledger", "check")
    verdicts.check("the ledger balances", checked.returncode == 0, f"exit code {checked.returncode}")
    with closing(sqlite3.connect(mesh.data / "data/central-eu/usage.db")) as database:
        (found,) = database.execute("SELECT count(*) FROM receipts").fetchone()
    verdicts.check("the restored node has the backup's receipts", found >= summary["receipts"], found)


def measure(binary: str, keys: int, receipts: int, verdicts: Verdicts) -> None:
    """Builds a mesh of the given size, backs it up and restores it."""
    size, server = catalog.Size(1, max(1, keys // 10), keys), ModelServer(output_tokens=8, tokens_per_s=8000)
    with Cluster(binary) as mesh:
        edge, central, file = mesh.nodes["edge-eu"], mesh.nodes["central-eu"], mesh.home / "portolan.backup"
        models = [catalog.priced_model("model", replicas=catalog.replicas(server.url, "eu"))]
        mesh.apply({"models": models, **catalog.tenants(size), **catalog.keys(size, range(keys))})
        wait_for("the catalog", lambda: call(edge, keys - 1) == 200)
        with ThreadPoolExecutor(32) as pool:
            list(pool.map(lambda key: call(edge, key), range(0, keys, ACTIVE_SHARE)))
        wait_for("a receipt", lambda: mesh.query("usage", "receipts", "--limit", "1")["receipts"])
        mesh.stop(central)
        began = time.monotonic()
        copy_receipts(mesh.data / "data" / central.name / "usage.db", receipts)
        print(f"loaded {receipts} receipts in {time.monotonic() - began:.1f} s")
        mesh.start(central)
        members.wait_for_members(mesh)
        time.sleep(5)

        mesh.operate("keys", "revoke", "key-1")
        summary = back_up(mesh, file, verdicts)
        found = (summary["keys"], summary["receipts"])
        verdicts.check("the backup has every key and receipt", found[0] >= keys and found[1] >= receipts, found)
        end_keys(mesh, size)
        restore(mesh, file)
        check_restored(mesh, summary, verdicts)


def main() -> None:
    """Runs the chosen size."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("portolan", help="a release build")
    parser.add_argument("--keys", type=int, default=100_000, help="keys, each with a budget; at least 5")
    parser.add_argument("--receipts", type=int, default=1_000_000)
    arguments, verdicts = parser.parse_args(), Verdicts()
    measure(arguments.portolan, arguments.keys, arguments.receipts, verdicts)
    verdicts.finish()


if __name__ == "__main__":
    main()
