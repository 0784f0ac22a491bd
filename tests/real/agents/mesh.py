"""A mesh started with `portolan up`, and the operator's commands for it."""

import json
import secrets
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.error import HTTPError

import pages
from imitations.script import Json

TIMEOUT_S = 60


class MeshError(Exception):
    pass


def wait_until(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            raise MeshError(f"waited {TIMEOUT_S} s for {what}")
        time.sleep(0.3)


class Mesh:
    def __init__(self, portolan: str, data: Path) -> None:
        self.portolan, self.data = portolan, data
        self.key = f"sk-{secrets.token_hex(16)}"
        self.nodes: list[Json] = json.loads((data / "mesh.json").read_text())["nodes"]
        self.edges: list[str] = [node["plain"] for node in self.nodes if node["role"] == "edge"]
        self._applying = threading.Lock()
        shared: dict[str, list[Json]] = {
            "tenants": [{"name": "acme"}],
            "apps": [{"tenant": "acme", "name": "agents"}],
            "keys": [{"name": "acme-agents", "tenant": "acme", "app": "agents", "secret": self.key}],
            "budgets": [{"name": "acme-month", "tenant": "acme", "unit": "usd", "window": "month", "limit": 5000}],
        }
        self._route = pages.mesh_configuration("clients.md", "Coding agents")["routes"][0]
        self._apply(shared)

    def add_key(self, name: str) -> str:
        """Returns the secret of a further key."""
        secret = f"sk-{secrets.token_hex(16)}"
        self._apply({"keys": [{"name": name, "tenant": "acme", "app": "agents", "secret": secret}]})
        return secret

    def guard_routes(self) -> None:
        """Routes that are added from now on mask with every built-in detector, and add a system prompt."""
        detectors = ("email", "phone", "card", "iban", "secret")
        guardrail = {"name": "pii", "rules": [{"name": name, "detect": name, "action": "mask"} for name in detectors]}
        prompt = {"name": "house", "current": 1, "versions": {"1": "Follow the house rules."}}
        self._apply({"guardrails": [guardrail], "prompts": [prompt]})
        self._route |= {"guardrails": ["pii"], "prompts": ["house"]}

    def add_route(self, name: str, providers: list[Json], models: list[Json], edge: str, *, is_masked: bool) -> None:
        """Returns when the edge serves the route. With `is_masked`, that has the first guardrail of the guide."""
        route = self._route | {"name": name, "targets": [model["name"] for model in models]}
        if is_masked:
            guardrail = pages.mesh_configuration("guardrails.md", "Mask personal data and secrets")["guardrails"][0]
            self._apply({"guardrails": [guardrail | {"name": "reversible"}]})
            route["guardrails"] = ["reversible"]
        self._apply({"providers": providers, "models": models, "routes": [route]})
        wait_until(lambda: self._is_listed(edge, name), f"the route {name}")

    def receipts(self, route: str, count: int) -> list[Json]:
        """The receipts of the route's calls in order, once there are at least `count`."""
        found: list[Json] = []

        def have_arrived() -> bool:
            output = self._operate("receipts", "--json", "--partial", "--kind", "call", "--requested-model", route)
            found[:] = json.loads(output)["receipts"]
            return len(found) >= count

        wait_until(have_arrived, f"{count} receipts")
        return sorted(found, key=lambda receipt: receipt["request"])

    def _apply(self, configuration: dict[str, list[Json]]) -> None:
        with self._applying:
            file = self.data / "applied.yaml"
            file.write_text(json.dumps(configuration))
            self._operate("apply", "-f", str(file))

    def _operate(self, *arguments: str) -> str:
        command = [self.portolan, *arguments, "--mesh", str(self.data)]
        result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
        if result.returncode != 0:
            raise MeshError(f"portolan {arguments[0]}: {result.stderr.strip()}")
        return result.stdout

    def _is_listed(self, edge: str, name: str) -> bool:
        request = urllib.request.Request(f"{edge}/v1/models/{name}", headers={"authorization": f"Bearer {self.key}"})
        try:
            urllib.request.urlopen(request, timeout=TIMEOUT_S).close()
        except HTTPError:
            return False
        return True


@contextmanager
def running(portolan: str, directory: Path, *options: str) -> Iterator[Mesh]:
    log, data = directory / "up.log", directory / "mesh"
    with log.open("w") as output:
        command = [portolan, "up", "--port", "0", "--data", str(data), *options]
        process = subprocess.Popen(command, stdout=output, stderr=output)
    try:
        wait_until(lambda: "Ctrl-C" in log.read_text() or process.poll() is not None, "the mesh to start")
        if process.poll() is not None:
            raise MeshError(f"portolan up: {log.read_text()}")
        yield Mesh(portolan, data)
    finally:
        process.terminate()
        process.wait()
