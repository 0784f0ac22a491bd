#!/usr/bin/env python3
"""Fills the disk of every central node under load, kills the leader, frees the disks, and kills the next leader.

    tests/bench/full_disks.py target/release/portolan

Each request that the model server counted must be in every member's receipts exactly once, and a key must be revocable
in every phase. The disks are small tmpfs mounts in a mount namespace of the script's own, which needs `unshare`.
"""

import argparse
import contextlib
import itertools
import json
import os
import shutil
import subprocess
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus

from harness import catalog, members
from harness.checks import Verdicts, wait_for
from harness.cluster import Cluster
from harness.mesh import Node, request
from harness.model_server import ModelServer

SIZE = catalog.Size(models=1, tenants=4, keys=16)
CLIENTS = 6
"""Each has a key. The other keys are idle until they are revoked."""
DISK_MIB = 300
CHAT = "/v1/chat/completions"


class Trial:
    """The load, the faults and the checks."""

    def __init__(self, cluster: Cluster, phase_s: float) -> None:
        self.cluster, self.phase_s = cluster, phase_s
        self.server, self.verdicts = ModelServer(output_tokens=8, tokens_per_s=400), Verdicts()
        self.stop = threading.Event()
        self.idle_keys = iter(range(CLIENTS, SIZE.keys))
        model = catalog.priced_model("m", replicas=catalog.replicas(self.server.url, "eu", "us", "ap"))
        cluster.apply(catalog.tenants(SIZE) | catalog.keys(SIZE, range(SIZE.keys)) | {"models": [model]})

    def statuses(self, key: int) -> list[int]:
        """Makes one request at each edge."""
        body = catalog.chat("m", f"key-{key}")
        return [request(edge, catalog.secret(key), CHAT, body)[0] for edge in self.cluster.with_role("edge")]

    def run_client(self, key: int) -> Counter[int]:
        """Sends requests until the end."""
        seen = Counter[int]()
        while not self.stop.is_set():
            seen.update(self.statuses(key))
        return seen

    def phase(self, name: str) -> None:
        """Lets the load run. Then an idle key must get credit, and its revocation must reach every edge."""
        time.sleep(self.phase_s)
        members.leader(self.cluster)
        key = next(self.idle_keys)
        before, began = self.statuses(key), time.monotonic()
        self.cluster.operate("keys", "revoke", f"key-{key}")
        wait_for("the revocation", lambda: set(self.statuses(key)) == {HTTPStatus.UNAUTHORIZED}, 5)
        measured = f"{before}, then revoked in {time.monotonic() - began:.2f} s; {self.spooled()} receipts at the edges"
        self.verdicts.check(f"{name}: grants and revocations", set(before) == {HTTPStatus.OK}, measured)

    def spooled(self) -> int:
        """The receipts that central has not acknowledged."""
        return int(sum(members.metric(edge, "portolan_spool_pending") for edge in self.cluster.with_role("edge")))

    def kill_leader(self, name: str) -> None:
        """A phase without the leader, and one after its return."""
        leader = members.leader(self.cluster)
        self.cluster.stop(leader)
        self.phase(f"{name}, leader killed")
        self.cluster.start(leader)
        self.phase(f"{name}, all members back")

    def count_full_members(self) -> int:
        """The members whose usage store `doctor` reports."""
        findings = json.loads(self.cluster.run("doctor", "--json").stdout)["findings"]
        return sum("takes no receipts" in finding["message"] for finding in findings)

    def run_faults(self) -> None:
        """The phases in their order."""
        fillers = [members.data_dir(node) / "filler" for node in self.cluster.with_role("central")]
        self.phase("free disks")
        for filler in fillers:
            with filler.open("wb", buffering=0) as file, contextlib.suppress(OSError):
                for block in itertools.repeat(bytes(1 << 20), DISK_MIB + 1):
                    file.write(block)
        self.phase("full disks")
        wait_for("doctor to name each full member", lambda: self.count_full_members() == len(fillers), poll_s=1)
        served = len(self.server.all_work())
        self.kill_leader("full disks")
        served = len(self.server.all_work()) - served
        waiting = self.spooled()
        self.verdicts.check("receipts wait at the edges", waiting + CLIENTS >= served, f"{waiting}, of {served} new")
        for filler in fillers:
            filler.unlink()
        time.sleep(1)
        self.kill_leader("freed disks")

    def check_receipts(self) -> None:
        """Compares each member's receipts and totals with the model server's own count."""
        wait_for("the spools to drain", lambda: not self.spooled(), poll_s=0.5)
        work = self.server.all_work()
        expected = (len(work), sum(one.cost for one in work))
        for node in self.cluster.with_role("central"):
            only = ("--model", "m", "--outcome", "complete")
            receipts = members.query_at(self.cluster, node, "receipts", "--limit", "1000000", *only)["receipts"]
            [row] = members.query_at(self.cluster, node, "usage", "--by", "model", *only)["rows"]
            listed = (len({receipt["request"] for receipt in receipts}), sum(receipt["cost"] for receipt in receipts))
            is_exact = expected == listed == (row["calls"], row["cost"])
            measured = f"served {expected}, listed {listed}, reported {row['calls']}"
            self.verdicts.check(f"{node.name} has each request once", is_exact, measured)
        backup = self.cluster.run("backup", str(self.cluster.home / "backup"))
        self.verdicts.check("a backup succeeds", backup.returncode == 0, backup.stderr.strip() or "written")


def move_to_small_disk(node: Node, mounts: contextlib.ExitStack) -> None:
    """Mounts a tmpfs at a stopped node's data directory, with the same contents."""
    data = members.data_dir(node)
    old = data.rename(data.with_name("old"))
    data.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_MIB}m", "tmpfs", data], check=True)
    mounts.callback(lambda: subprocess.run(["umount", "--lazy", data], check=True))
    shutil.copytree(old, data, dirs_exist_ok=True)
    shutil.rmtree(old)


def main() -> None:
    """Enters the namespace, and runs the trial."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("portolan", help="the executable")
    parser.add_argument("--phase-s", type=float, default=30, help="the length of each of the six phases (30)")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.inside:
        user = ["--map-root-user"] if os.getuid() else []
        os.execvp("unshare", ["unshare", *user, "--mount", sys.executable, *sys.argv, "--inside"])
    with Cluster(options.portolan) as cluster, contextlib.ExitStack() as mounts:
        members.restart_members(cluster, prepare=lambda node: move_to_small_disk(node, mounts))
        trial = Trial(cluster, options.phase_s)
        wait_for("every edge to serve", lambda: set(trial.statuses(0)) == {HTTPStatus.OK}, poll_s=0.5)
        with ThreadPoolExecutor(CLIENTS) as pool:
            clients = [pool.submit(trial.run_client, key) for key in range(CLIENTS)]
            try:
                trial.run_faults()
            finally:
                trial.stop.set()
        seen = sum((client.result() for client in clients), Counter[int]())
        trial.verdicts.check("no request fails", set(seen) == {HTTPStatus.OK}, dict(seen))
        trial.check_receipts()
        exited = cluster.exited_by_themselves()
        trial.verdicts.check("no node exits by itself", not exited, exited)
        trial.verdicts.finish()


if __name__ == "__main__":
    main()
