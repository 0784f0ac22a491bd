#!/usr/bin/env python3
"""Upgrades a mesh node by node under load, from one real executable to another, and finalizes the upgrade.

    tests/bench/upgrade.py path/to/old/portolan target/release/portolan

Clients play a load balancer: they leave out an edge while it is being replaced. They never retry.
The format level is raised to that of the new executable, unless both have the same.
The load also has tags, labels and shared limits, and stored objects are read after each step.
"""

import argparse
import itertools
import json
import signal
import threading
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from harness import catalog
from harness.checks import Verdicts, wait_for
from harness.cluster import Cluster
from harness.mesh import Node, request
from harness.model_server import ModelServer

SIZE = catalog.Size(models=3, tenants=3, keys=3)
MODELS = ("everywhere", "only-us", "hosted")
CLIENTS = 6
MIXED_S = 2
"""Time under load after each step."""
TAG = "job:upgrade"
PAUSED_KEY = "sk-upgrade-paused-00000000000000000"
FILE = b'{"custom_id": "a"}\n'


class Load:
    """Clients that call every edge in service, on the local, peer and relayed paths, streaming and not."""

    def __init__(self, mesh: Cluster, headers: dict[str, str]) -> None:
        self._headers = headers
        self.in_service = mesh.with_role("edge")
        self.results: dict[str, tuple[int, bytes]] = {}
        self._calling: dict[str, Node] = {}
        self._lock, self._stop = threading.Lock(), threading.Event()
        self._threads = [threading.Thread(target=self._call, args=(n,), daemon=True) for n in range(CLIENTS)]
        for thread in self._threads:
            thread.start()

    def _call(self, client: int) -> None:
        for turn in itertools.count():
            if self._stop.wait(0.05):
                return
            tag = f"{client}-{turn}"
            with self._lock:
                edge = self._calling[tag] = self.in_service[(client + turn // 6) % len(self.in_service)]
            body = catalog.chat(MODELS[turn % len(MODELS)], tag, stream=turn % 2 == 0, max_tokens=64)
            key = catalog.secret(client % SIZE.keys)
            self.results[tag] = request(edge, key, "/v1/chat/completions", body, **self._headers)
            with self._lock:
                del self._calling[tag]

    def _is_calling(self, edge: Node) -> bool:
        with self._lock:
            return edge in self._calling.values()

    def remove(self, edge: Node) -> None:
        """Takes an edge out of service, and waits for its requests."""
        with self._lock:
            self.in_service.remove(edge)
        wait_for(f"requests at {edge.name}", lambda: not self._is_calling(edge))

    def stop(self) -> None:
        """Ends the load once the requests in flight are answered."""
        self._stop.set()
        for thread in self._threads:
            thread.join()


class KeptState:
    """Settings and stored objects, which every mix of versions must keep."""

    def __init__(self, mesh: Cluster) -> None:
        self._mesh = mesh
        self._objects: list[tuple[Node, str, tuple[int, bytes]]] = []
        self.faults: list[str] = []
        limits = {"requests_per_min": 600_000, "concurrency": 1_000, "scope": "mesh"}
        tenants = [one | {"labels": {"team": "upgrade"}, "limits": limits} for one in catalog.tenants(SIZE)["tenants"]]
        paused = {"name": "paused", "tenant": "tenant-0", "app": "app", "secret": PAUSED_KEY, "paused": True}
        mesh.apply({"tenants": tenants, "keys": [paused]})
        wait_for("the paused key", lambda: all(map(self._is_paused, mesh.with_role("edge"))))

    def store_objects(self, load: Load) -> None:
        """Stores a response and a file at each edge. Every edge must find each response."""
        edges, key = self._mesh.with_role("edge"), catalog.secret(0)
        form = b'--B\r\ncontent-disposition: form-data; name="purpose"\r\n\r\nbatch\r\n--B\r\n'
        form += b'content-disposition: form-data; name="file"; filename="a.jsonl"\r\n\r\n' + FILE + b"\r\n--B--\r\n"
        for edge in edges:
            turn = {"model": "everywhere", "input": f"Ticket {edge.name}: say hello.", "max_output_tokens": 64}
            load.results[edge.name] = request(edge, key, "/v1/responses", turn, x_portolan_tags=TAG)
            path = f"/v1/responses/{json.loads(load.results[edge.name][1])['id']}"
            self._objects += [(reader, path, (200, request(edge, key, path)[1])) for reader in edges]
            file = json.loads(request(edge, key, "/v1/files", form, content_type="multipart/form-data; boundary=B")[1])
            self._objects.append((edge, f"/v1/files/{file['id']}/content", (200, FILE)))

    def check(self) -> None:
        """Reads the objects and tries the paused key."""
        for edge, path, expected in self._objects:
            if (found := request(edge, catalog.secret(0), path)) != expected:
                self.faults.append(f"{edge.name} {path}: {found[0]} {found[1][:200]!r}")
        self.faults += [
            f"{edge.name}: paused key" for edge in self._mesh.with_role("edge") if not self._is_paused(edge)
        ]

    def judge(self, verdicts: Verdicts) -> None:
        """Gives the verdicts, once central has every receipt."""
        verdicts.check("stored objects and a paused key hold after each step", not self.faults, self.faults)
        calls = [row for row in self._mesh.receipts() if row["values"]["kind"] == "call" and row["cost"] > 0]
        marked = [row for row in calls if TAG in row["tags"] and row["labels"] == {"team": "upgrade"}]
        verdicts.check("every receipt has its tag and label", marked == calls, f"{len(marked)} of {len(calls)}")

    @staticmethod
    def _is_paused(edge: Node) -> bool:
        return b"paused" in request(edge, PAUSED_KEY, "/v1/models")[1]


def replace(mesh: Cluster, load: Load, node: Node, binary: str) -> None:
    """Restarts one node from `binary`."""
    print(f"{node.name} -> {binary}", flush=True)
    if node.role == "edge":
        load.remove(node)
    mesh.stop(node, signal.SIGTERM)
    mesh.start(node, binary)
    if node.role == "edge":
        wait_for(node.name, lambda: request(node, catalog.secret(0), "/readyz")[0] == 200)
        load.in_service.append(node)
    else:
        wait_for(node.name, lambda: all(member["reachable"] for member in mesh.query("status")["members"]))
    time.sleep(MIXED_S)


def newest_level(binary: str) -> int:
    """The highest format level of an executable, which is that of a new mesh."""
    with Cluster(binary) as mesh:
        return int(mesh.query("status")["level"])


def upgrade(mesh: Cluster, load: Load, new: str, level: int, verdicts: Verdicts, check: Callable[[], None]) -> None:
    """Mixes both roles' versions, takes a node of each role back, and sets `level` after the last upgrade."""
    old, old_level = mesh.binary, mesh.query("status")["level"]
    steps = [("central-eu", new), ("edge-us", new), ("central-us", new), ("central-eu", old), ("edge-us", old)]
    steps += [("edge-eu", new), ("central-eu", new), ("central-ap", new), ("edge-us", new)]
    for added, (name, binary) in enumerate(steps, SIZE.keys):
        replace(mesh, load, mesh.nodes[name], binary)
        mesh.apply(catalog.keys(SIZE, range(added, added + 1)))
        check()
    if level > old_level:
        refusal = mesh.run("nodes", "level", str(level)).stderr.strip()
        verdicts.check("the level is refused while an edge is old", "edge-ap" in refusal, refusal)
    replace(mesh, load, mesh.nodes["edge-ap"], new)
    found = mesh.query("status")["level"]
    verdicts.check(f"new nodes alone leave the level at {old_level}", found == old_level, found)
    refusal = mesh.run("nodes", "level", str(level + 1)).stderr.strip()
    verdicts.check("an unknown level is refused", f"knows only level {level}" in refusal, refusal)
    mesh.operate("nodes", "level", str(level))
    time.sleep(3 * MIXED_S)
    check()
    found = mesh.query("status")["level"]
    verdicts.check(f"the mesh ends at level {level}", found == level, found)


def main() -> None:
    """Plays the upgrade."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("old", help="the release to start from")
    parser.add_argument("new", help="the build to upgrade to")
    arguments, verdicts = parser.parse_args(), Verdicts()
    old, new = (str(Path(binary).resolve()) for binary in (arguments.old, arguments.new))
    server = ModelServer(output_tokens=16, tokens_per_s=200)
    level = newest_level(new)
    with Cluster(old) as mesh:
        # The only edge of a region is away during its upgrade, so the peer-only model has a provider behind it.
        models = [
            catalog.priced_model("everywhere", replicas=catalog.replicas(server.url, "eu", "us", "ap")),
            catalog.priced_model("only-us", replicas=catalog.replicas(server.url, "us"), provider="vendor"),
            catalog.priced_model("hosted", provider="vendor"),
        ]
        vendor = {"name": "vendor", "base_url": server.url, "credential": "sk-made-up"}
        mesh.apply({"providers": [vendor], "models": models, **catalog.tenants(SIZE), **catalog.keys(SIZE, range(3))})
        edges = mesh.with_role("edge")
        wait_for("the catalog", lambda: all(request(edge, catalog.secret(0), "/v1/models")[0] == 200 for edge in edges))
        kept = KeptState(mesh)
        load = Load(mesh, {"x_portolan_tags": TAG})
        kept.store_objects(load)
        upgrade(mesh, load, new, level, verdicts, kept.check)
        load.stop()

        failed = [f"{status} {body[:200]!r}" for status, body in load.results.values() if status != 200]
        verdicts.check("no request fails", not failed, f"{len(failed)} of {len(load.results)} {Counter(failed) or ''}")
        answered = len(load.results) - len(failed)
        wait_for("the receipts", lambda: sum(row["cost"] > 0 for row in mesh.receipts()) >= answered, poll_s=1)
        billed = sum(row["cost"] for row in mesh.receipts() if row["values"]["kind"] == "call")
        counted = sum(works[-1].cost for tag, works in server.work.items() if tag in load.results)
        verdicts.check("receipts equal the server's count", billed == counted, f"{billed} and {counted} nano-dollars")
        kept.judge(verdicts)
        verdicts.check("the ledger balances", mesh.run("budgets", "ledger", "check").returncode == 0, "")
        verdicts.check("no node exits by itself", not mesh.exited_by_themselves(), mesh.exited_by_themselves())
        verdicts.finish()


if __name__ == "__main__":
    main()
