"""Central nodes with further settings, and what they tell of themselves."""

import json
import re
import signal
import subprocess
import tomllib
from collections.abc import Callable
from pathlib import Path

from .checks import wait_for
from .cluster import Cluster
from .mesh import Node
from .processes import free_port
from .web import Json, fetch


def settings(node: Node) -> Json:
    """The node's configuration file."""
    return tomllib.loads(Path(node.config).read_text())


def data_dir(node: Node) -> Path:
    """The node's data directory."""
    return Path(node.config).parent / str(settings(node)["data"])


def metric(node: Node, name: str) -> float:
    """The value of a metric without labels."""
    url = node.url or f"http://{settings(node)['metrics']['listen']}"
    found = re.search(rf"^{name} (\S+)$", fetch(f"{url}/metrics", timeout_s=10).text, re.MULTILINE)
    if not found:
        raise RuntimeError(f"{node.name} has no metric {name}")
    return float(found[1])


def query_at(cluster: Cluster, node: Node, *arguments: str) -> Json:
    """The output of an operator command that only this member may answer."""
    reach = [f"--admin={settings(node)['admin']['listen']}", f"--credentials={cluster.data}/credentials/operator"]
    return dict(json.loads(subprocess.check_output([cluster.binary, *arguments, *reach, "--json"], timeout=300)))


def leader(cluster: Cluster) -> Node:
    """Waits until central serves reads, and returns its leader."""
    wait_for("a leader", lambda: cluster.run("config", "history").returncode == 0, poll_s=0.5)
    return cluster.nodes[cluster.query("status")["leader"]]


def wait_for_members(cluster: Cluster) -> None:
    """Waits until central has a leader and all its members respond."""

    def is_whole() -> bool:
        status = cluster.query("status")
        return bool(status["leader"]) and all(member["reachable"] for member in status["members"])

    wait_for("all members to respond", is_whole, 120, 0.5, ignoring=RuntimeError)


def replace_leader(cluster: Cluster) -> None:
    """Kills the leader, and starts it again once another node leads."""
    old = leader(cluster)
    cluster.stop(old)
    wait_for("a new leader", lambda: cluster.query("status")["leader"] not in (None, old.name), ignoring=RuntimeError)
    cluster.start(old)
    wait_for_members(cluster)


def restart_members(cluster: Cluster, tables: str = "", prepare: Callable[[Node], object] | None = None) -> None:
    """Restarts each central node with metrics and more TOML tables, and calls `prepare` while it is stopped."""
    for node in cluster.with_role("central"):
        cluster.stop(node, signal.SIGTERM)
        with Path(node.config).open("a") as file:
            if "metrics" not in settings(node):
                file.write(f'\n[metrics]\nlisten = "127.0.0.1:{free_port()}"\n')
            file.write(f"\n{tables}\n")
        if prepare:
            prepare(node)
        cluster.start(node)
        wait_for_members(cluster)
    leader(cluster)


def reported_calls(cluster: Cluster) -> int | None:
    """The requests in the usage report; None if there is no complete report."""
    try:
        report = cluster.query("usage", "--by", "kind")
    except RuntimeError:
        return None
    return None if report["missing_entries"] else sum(row["calls"] for row in report["rows"])
