"""Runs the rows of table.py side by side, each in its own directory and namespaces. See incidents.sh."""

import argparse
import contextlib
import json
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from deployment import WEBHOOK_SECRET, Deployment, Webhook
from network import PREFIXES
from surfaces import Surfaces, kinds, logged
from table import GROUPS, INCIDENTS, Incident

from harness.checks import require, wait_for
from harness.clickhouse import restart
from harness.cluster import Cluster
from harness.link import ip
from harness.web import Json, Server

OPEN_WITHIN_S = 60
CLOSE_WITHIN_S = 360
"""A suspended key and a failed start are retried after a backoff."""
HEALTHY_S = 20 * 60


def expect(what: str, read: Callable[[], object], wanted: object, deadline: float) -> None:
    """Exits unless `read` returns `wanted` by the deadline."""
    while (seen := read()) != wanted:
        if time.monotonic() > deadline:
            raise SystemExit(f"FAIL {what}: expected {wanted}, saw {seen}")
        time.sleep(1)


def expect_everywhere(surfaces: Surfaces, change: str, expected: list[str], deadline: float) -> None:
    """Every surface has exactly the expected problems as `opened` or `closed`."""
    listed = expected if change == "opened" else []
    events = dict.fromkeys(("log", "webhook"), sorted(expected))
    expect("the list", lambda: kinds(surfaces.problems()), listed, deadline)
    expect("the gauge", surfaces.gauge, sorted(listed), deadline)
    expect(change, lambda: surfaces.events(change), events, deadline)
    expect("the lists", surfaces.lists, dict.fromkeys(("console", "status", "doctor"), listed), deadline)
    expect("nothing else has opened", lambda: surfaces.events("opened"), events, 0)


def check_wording(surfaces: Surfaces, problems: list[Json], incident: Incident) -> None:
    for problem in problems:
        text = " | ".join(problem.get(field) or "" for field in ("message", "effect", "detail", "fix", "command"))
        is_complete = all(problem[field] for field in ("since", "effect", "fix"))
        require(text, is_complete and re.search(incident.problems[problem["kind"]], text, re.DOTALL), incident.problems)
    # The figures in a message change between two readings.
    first = re.sub(r"[\d\s]", "", problems[0]["message"])
    for command in ("status", "doctor"):
        top = "".join(surfaces.printed(command).splitlines()[:5])
        require(f"`{command}` begins with the cause", first in re.sub(r"[\d\s]", "", top), top)


def run_incident(incident: Incident, stack: contextlib.ExitStack) -> None:
    mesh = Deployment(list(PREFIXES)[: incident.regions], stack)
    steps = incident.fault(mesh)
    next(steps)
    mesh.start()
    surfaces = Surfaces(mesh)
    stack.callback(
        lambda: Path("problems.json").write_text(json.dumps(surfaces.get("/v1/problems?history=true"), indent=1))
    )
    expect_everywhere(surfaces, "opened", [], 0)
    expected = list(incident.problems)

    next(steps)
    began = time.monotonic()
    expect_everywhere(surfaces, "opened", expected, began + OPEN_WITHIN_S)
    print(f"PASS open on every surface after {time.monotonic() - began:.0f} s")
    while time.monotonic() < began + OPEN_WITHIN_S:
        expect("the list is steady", lambda: kinds(surfaces.problems()), expected, 0)
        time.sleep(1)
    problems = surfaces.problems()
    check_wording(surfaces, problems, incident)
    for problem in problems:
        if problem.get("requests"):
            mesh.first.run(f"portolan requests list -- {shlex.quote(problem['requests'])}")
        if problem["command"]:
            mesh.first.run(problem["command"])

    next(steps, None)
    began = time.monotonic()
    expect_everywhere(surfaces, "closed", expected, began + CLOSE_WITHIN_S)
    closed = kinds(surfaces.get("/v1/problems?history=true")["closed"])
    require(
        f"closed after {time.monotonic() - began:.0f} s, and in the history", sorted(closed) == sorted(expected), closed
    )


def run_healthy(stack: contextlib.ExitStack) -> None:
    """The demo's traffic, with a restart of each node in its second half."""
    ip("link set lo up")
    # On a shared disk, other programs' writes would enter the forecast of free space.
    Path("disk").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64g", "disk", "disk"], check=True)
    tempfile.tempdir = str(Path("disk").resolve())
    cluster = stack.enter_context(Cluster(str(shutil.which("portolan")), "--traffic"))
    stack.callback(lambda: Path("nodes.log").write_text(cluster.logs()))
    # On a busy machine, unoptimized edges take 20 s to load their first configuration, which is rightly reported.
    wait_for("the start to end", lambda: not cluster.query("status")["problems"], poll_s=2)
    at_start = logged(cluster.logs(), "opened")
    require("at most slow edges before the traffic", set(at_start) <= {"edge_lagging"}, at_start)
    webhook = Webhook()
    cluster.apply(
        {"integrations": [{"name": "on-call", "webhook": {"url": Server(webhook).url, "secret": WEBHOOK_SECRET}}]}
    )

    def watch(seconds: float) -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            expect("a healthy mesh", lambda: cluster.query("status")["problems"], [], 0)
            time.sleep(5)

    watch(HEALTHY_S / 2)
    for node in cluster.with_role("central"):
        cluster.stop(node, signal.SIGTERM)
        restart(cluster, node)
    for node in cluster.edges():
        cluster.stop(node, signal.SIGTERM)
        cluster.start(node)
        wait_for(f"{node.name} to be ready", node.is_ready)
    watch(HEALTHY_S / 2)
    minutes = cluster.query("usage", "--by", "minute")["rows"]
    require("every minute has traffic", len(minutes) >= HEALTHY_S / 60, minutes)
    opened = logged(cluster.logs(), "opened") + kinds(webhook.problems("opened"))
    require("no problem in any log or at the webhook", opened == at_start, opened)


def run_apart(name: str) -> bool:
    """Runs a row in a process of its own, and prints its output when it has ended."""
    Path(name).mkdir()
    namespaces = ["--net", "--mount-proc", "--pid", "--kill-child"]
    command = ["unshare", *namespaces, sys.executable, "-u", __file__, "--here", name]
    done = subprocess.run(command, cwd=name, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    print(f"-- {name}\n{done.stdout}", end="")
    return done.returncode == 0


def main() -> None:
    known = [*GROUPS, *INCIDENTS, "healthy"]
    parser = argparse.ArgumentParser("incidents.sh")
    parser.add_argument("--jobs", type=int, default=4, help="rows at a time")
    parser.add_argument("--here", help=argparse.SUPPRESS)
    parser.add_argument("names", nargs="*", default=list(GROUPS), help=", ".join(known))
    arguments = parser.parse_args()
    if unknown := set(arguments.names) - set(known):
        parser.error(f"no such row or group: {', '.join(unknown)}")
    # The first process of a namespace ignores a signal that it has no handler for.
    signal.signal(signal.SIGTERM, (lambda *_: sys.exit(143)) if arguments.here else signal.SIG_DFL)
    with contextlib.ExitStack() as stack:
        if arguments.here == "healthy":
            run_healthy(stack)
        elif arguments.here:
            run_incident(INCIDENTS[arguments.here], stack)
        else:
            rows = dict.fromkeys(row for name in arguments.names for row in GROUPS.get(name, [name]))
            passed = stack.enter_context(ThreadPoolExecutor(arguments.jobs)).map(run_apart, rows)
            failed = [row for row, has_passed in zip(rows, passed, strict=True) if not has_passed]
            require(f"{len(rows)} rows", not failed, " ".join(failed))


if __name__ == "__main__":
    main()
