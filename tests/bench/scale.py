#!/usr/bin/env python3
"""Measures what a large catalog costs: CPU for one more key, memory, and the restart of an edge.

tests/bench/scale.py target/release/portolan [usual|ten-times]
"""

import argparse
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from harness import catalog
from harness.checks import Verdicts, wait_for
from harness.cluster import Cluster
from harness.figures import figure
from harness.mesh import Node, request
from harness.model_server import ModelServer

# Size; memory of an edge and of a central node in MiB; restart in seconds.
TARGETS = {"usual": (catalog.USUAL, 150, 250, 1.0), "ten-times": (catalog.TEN_TIMES, 600, 1000, 5.0)}
KEY_CPU_MS = 20
ADDED_KEYS = 20
BUDGET_USD = 100
"""Under $20 an edge keeps credit for at most one hold of a dollar, so a key would hardly have any."""
ACTIVE_SHARE = 10
"""One key in this many makes a request before anything is measured, so that it has credit and usage."""


def call(edge: Node, key: int) -> int:
    """Status of one chat request with a numbered key."""
    return request(edge, catalog.secret(key), "/v1/chat/completions", catalog.chat(f"model-{key % 200}", "scale"))[0]


def knows(edge: Node, key: int) -> bool:
    """Whether the edge accepts a key. The request is refused right after authentication, so it costs little."""
    return request(edge, catalog.secret(key), "/v1/chat/completions", b"{}")[0] == 400


def add_keys(mesh: Cluster, size: catalog.Size) -> dict[str, float]:
    """Milliseconds of CPU per added key and budget at each node, less what the node uses in the same time when idle."""
    began, before = time.monotonic(), {name: node.cpu_s() for name, node in mesh.nodes.items()}
    for key in range(size.keys, size.keys + ADDED_KEYS):
        mesh.apply(catalog.keys(size, range(key, key + 1), BUDGET_USD))
        time.sleep(0.2)
    took, after = time.monotonic() - began, {name: node.cpu_s() for name, node in mesh.nodes.items()}
    time.sleep(took)
    idle = {name: node.cpu_s() - after[name] for name, node in mesh.nodes.items()}
    return {name: max(0, after[name] - before[name] - idle[name]) * 1000 / ADDED_KEYS for name in mesh.nodes}


def measure(binary: str, name: str, verdicts: Verdicts) -> None:
    """Runs one size."""
    size, edge_mib, central_mib, restart_s = TARGETS[name]
    server = ModelServer(output_tokens=8, tokens_per_s=8000)
    with Cluster(binary) as mesh:
        edge = mesh.nodes["edge-eu"]
        models = [
            catalog.priced_model(f"model-{n}", replicas=catalog.replicas(server.url, "eu")) for n in range(size.models)
        ]
        term, began = mesh.query("status")["term"], time.monotonic()
        mesh.apply({"models": models, **catalog.tenants(size), **catalog.keys(size, range(size.keys), BUDGET_USD)})
        wait_for("the catalog", lambda: all(knows(each, size.keys - 1) for each in mesh.with_role("edge")))
        print(f"{name}: {size} applied and served in {time.monotonic() - began:.1f} s")
        with ThreadPoolExecutor(32) as pool:
            statuses = Counter(pool.map(lambda key: call(edge, key), range(0, size.keys, ACTIVE_SHARE)))
        verdicts.check(f"{name}: every request is served", set(statuses) == {200}, dict(statuses))
        time.sleep(5)

        cpu = add_keys(mesh, size)
        verdicts.check(f"{name}: the last added key works", knows(edge, size.keys + ADDED_KEYS - 1), "")
        for role, limit in (("edge", edge_mib), ("central", central_mib)):
            nodes = mesh.with_role(role)
            most = max(cpu[node.name] for node in nodes)
            figure(f"{name}: {role} CPU for one more key", most, "ms", "<=", KEY_CPU_MS)
            now, peak = (max(node.memory_mib(field) for node in nodes) for field in ("VmRSS", "VmHWM"))
            figure(f"{name}: {role} memory", now, "MiB", "<=", limit, f"peak {peak} MiB")
        elections = mesh.query("status")["term"] - term
        verdicts.check(f"{name}: no election", elections == 0, elections)

        mesh.stop(edge)
        began = time.monotonic()
        mesh.start(edge)
        wait_for("the restarted edge", lambda: call(edge, 0) == 200, poll_s=0.02)
        took = time.monotonic() - began
        figure(f"{name}: a killed edge serves again", took, "s", "<=", restart_s)


def main() -> None:
    """Runs the chosen sizes."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("portolan", help="a release build")
    parser.add_argument("size", nargs="?", choices=TARGETS, help="default: both")
    arguments, verdicts = parser.parse_args(), Verdicts()
    for name in [arguments.size] if arguments.size else TARGETS:
        measure(arguments.portolan, name, verdicts)
    verdicts.finish()


if __name__ == "__main__":
    main()
