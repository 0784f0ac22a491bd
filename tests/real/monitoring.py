"""Scrapes `portolan up --traffic` with Prometheus, runs every query of the dashboards, kills a region, and waits for
Alertmanager to deliver and to resolve its alert. `monitoring.sh` installs the programs and runs this."""

import json
import math
import re
import subprocess
import sys
import time
import urllib.parse
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from harness.checks import Verdicts, wait_for
from harness.cluster import Cluster
from harness.mesh import request
from harness.processes import Process, free_port, isolated
from harness.web import Json, Request, Response, Server, fetch, is_ok

FILES = Path(__file__).resolve().parents[2] / "deploy/monitoring"
# Central declares only regions with replicas down, and `up` gives this one some.
LOST_REGION = "us"
# The alerts for a lost region, each with the label that names it.
REGION_ALERTS = {"PortolanRegionDown": "site", "PortolanRegionUnreachable": "region"}
# What Grafana puts in place of its own variables, and of a dashboard's when "All" is selected.
VARIABLES = {"$__rate_interval": "1m", "$__range": "1h"} | dict.fromkeys(
    ("$region", "$model", "$provider", "$tenant"), ".*"
)


class Receiver:
    """A webhook receiver that keeps each alert with the path that it was sent to."""

    def __init__(self) -> None:
        self.alerts: list[tuple[str, Json]] = []
        self.url = Server(self._receive).url

    def _receive(self, delivery: Request) -> Response:
        self.alerts.extend((delivery.path, alert) for alert in delivery.json()["alerts"])
        return Response()

    def find(self, name: str, status: str) -> list[tuple[str, Json]]:
        """The deliveries of one alert."""
        return [(at, one) for at, one in self.alerts if (one["labels"]["alertname"], one["status"]) == (name, status)]


def get(address: str, path: str, **parameters: str) -> Any:  # noqa: ANN401 - the shape depends on the path
    """The `data` of a response of Prometheus's API."""
    return fetch(f"http://{address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}").json()["data"]


def values(address: str, query: str) -> list[float]:
    """The finite values of an instant query."""
    samples = [float(series["value"][1]) for series in get(address, "query", query=query)["result"]]
    return [value for value in samples if math.isfinite(value)]


@contextmanager
def server(home: Path, program: str, config: str, *options: str) -> Iterator[str]:
    """Runs Prometheus or Alertmanager on a free port, without the user's environment. Yields its address."""
    address = f"127.0.0.1:{free_port()}"
    file = home / f"{program}.yml"
    file.write_text(config)
    command = [program, f"--config.file={file}", f"--web.listen-address={address}", *options]
    with Process(command, home / f"{program}.log", isolated(home)) as process:
        process.wait_until(program, lambda: is_ok(f"http://{address}/-/ready"))
        yield address


def dashboard_queries() -> Iterator[tuple[str, str]]:
    """The place and the text of each panel's and each variable's query."""
    for file in sorted((FILES / "dashboards").glob("*.json")):
        dashboard = json.loads(file.read_text())
        for variable in dashboard["templating"]["list"]:
            if found := re.fullmatch(r"label_values\((\w+), (\w+)\)", variable["query"]):
                yield f"{file.name}: ${variable['name']}", f'{found[1]}{{{found[2]}!=""}}'
        for panel in dashboard["panels"]:
            for target in panel["targets"]:
                yield f"{file.name}: {panel['title']}", re.sub(r"\$\w+", lambda it: VARIABLES[it[0]], target["expr"])


def check_healthy_mesh(cluster: Cluster, prometheus: str, verdicts: Verdicts) -> None:
    """Every node is scraped, every query has data, every rule evaluates, and no page has a lint error."""
    wait_for("all scrapes", lambda: sum(values(prometheus, "up")) == len(cluster.nodes), poll_s=1)
    # The series of failures begin with the first one.
    cluster.chat("demo-reasoner", "[demo:fail]")
    queries = list(dashboard_queries())
    empty, deadline = queries, time.monotonic() + 180
    while empty and time.monotonic() < deadline:
        time.sleep(5)
        empty = [(place, query) for place, query in empty if not values(prometheus, query)]
    verdicts.check(f"each of {len(queries)} dashboard queries returns data", not empty, f"empty: {empty}")

    rules = [rule for group in get(prometheus, "rules")["groups"] for rule in group["rules"]]
    broken = [(rule["name"], rule.get("lastError")) for rule in rules if rule["health"] != "ok"]
    verdicts.check(f"each of {len(rules)} rules evaluates", bool(rules) and not broken, f"broken: {broken}")
    # That failure may exceed the default error budget.
    urgent = 'ALERTS{severity="critical", alertname!="PortolanErrorBudgetBurnFast"}'
    active = get(prometheus, "query", query=urgent)["result"]
    verdicts.check("no other critical alert is pending on a healthy mesh", not active, active)

    for edge in cluster.with_role("edge"):
        page = request(edge, "", "/metrics")[1]
        lint = subprocess.run(
            ["promtool", "check", "metrics"],
            input=page,
            env=isolated(cluster.home),
            capture_output=True,
            check=False,
        )
        verdicts.check(f"promtool accepts the metrics of {edge.name}", lint.returncode == 0, lint.stderr.decode())


def check_lost_region(cluster: Cluster, receiver: Receiver, verdicts: Verdicts) -> None:
    """The alerts for a killed region reach the on-call receiver, and resolve after a restart."""
    lost = [node for node in cluster.nodes.values() if node.region == LOST_REGION]
    began = time.monotonic()
    for node in lost:
        cluster.stop(node)
    for name, label in REGION_ALERTS.items():
        wait_for(name, partial(receiver.find, name, "firing"), 180, 0.5)
        sent = [(at, one["labels"][label]) for at, one in receiver.find(name, "firing")]
        took = f"{sent} after {time.monotonic() - began:.0f} s"
        verdicts.check(f"Alertmanager delivers {name}", sent == [("/on-call", LOST_REGION)], took)
    for node in lost:
        cluster.start(node)
    for name, label in REGION_ALERTS.items():
        wait_for(f"the end of {name}", partial(receiver.find, name, "resolved"), 180, 0.5)
        resolved = [one["labels"][label] for _at, one in receiver.find(name, "resolved")]
        verdicts.check(f"{name} resolves when the region is back", resolved == [LOST_REGION], resolved)


def main() -> None:
    """Runs all checks with the executable that the first argument names."""
    verdicts, receiver = Verdicts(), Receiver()
    routes = (FILES / "alertmanager.yml").read_text()
    routes = routes.replace("https://hooks.example", receiver.url)
    # By default a resolution waits for five minutes.
    routes = routes.replace("route:\n", "route:\n  group_interval: 5s\n", 1)
    with Cluster(sys.argv[1], "--traffic") as cluster:
        home = cluster.home
        options = (f"--storage.path={home}/alerts", "--cluster.listen-address=")
        with server(home, "prometheus-alertmanager", routes, *options) as alertmanager:
            config = subprocess.check_output([FILES / "scrape-up.sh", cluster.data, alertmanager], text=True)
            with server(home, "prometheus", config, f"--storage.tsdb.path={home}/series") as prometheus:
                check_healthy_mesh(cluster, prometheus, verdicts)
                check_lost_region(cluster, receiver, verdicts)
        verdicts.finish()


if __name__ == "__main__":
    main()
