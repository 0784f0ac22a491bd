"""The agents' tenant in a mesh, and a route of the guide for each of their runs."""

import secrets
import threading

import pages
from harness.checks import wait_for
from harness.mesh import Mesh
from harness.web import Json

BUDGET_USD = 5


class Routes:
    def __init__(self, mesh: Mesh) -> None:
        self.mesh = mesh
        self._applying = threading.Lock()
        self._route = pages.mesh_configuration("clients.md", "Coding agents")["routes"][0]
        mesh.apply({"tenants": [{"name": "acme"}], "apps": [{"tenant": "acme", "name": "agents"}]})

    def add_key(self, name: str) -> str:
        """Returns the secret of a further key, which has a budget of its own."""
        secret = f"sk-{secrets.token_hex(16)}"
        key = {"name": name, "tenant": "acme", "app": "agents", "secret": secret}
        budget = {"name": name, "key": name, "unit": "usd", "window": "month", "limit": BUDGET_USD}
        with self._applying:
            self.mesh.apply({"keys": [key], "budgets": [budget]})
        return secret

    def guard(self) -> None:
        """Routes that are added from now on mask with every built-in detector, and add a system prompt."""
        detectors = ("email", "phone", "card", "iban", "secret")
        guardrail = {"name": "pii", "rules": [{"name": name, "detect": name, "action": "mask"} for name in detectors]}
        prompt = {"name": "house", "current": 1, "versions": {"1": "Follow the house rules."}}
        self.mesh.apply({"guardrails": [guardrail], "prompts": [prompt]})
        self._route |= {"guardrails": ["pii"], "prompts": ["house"]}

    def add(self, name: str, providers: list[Json], models: list[Json], *, is_masked: bool = False) -> None:
        """Returns when every edge serves the route. With `is_masked`, that has the first guardrail of the guide."""
        route = self._route | {"name": name, "targets": [model["name"] for model in models]}
        objects = {"providers": providers, "models": models, "routes": [route]}
        if is_masked:
            guardrail = pages.mesh_configuration("guardrails.md", "Mask personal data and secrets")["guardrails"][0]
            objects["guardrails"] = [guardrail | {"name": "reversible"}]
            route["guardrails"] = ["reversible"]
        with self._applying:
            self.mesh.publish(objects)

    def receipts(self, route: str, count: int) -> list[Json]:
        """The receipts of the route's calls in order, once there are at least `count`."""
        filters = ("--partial", "--kind", "call", "--requested-model", route)
        wait_for(f"{count} receipts", lambda: len(self.mesh.receipts(*filters)) >= count, poll_s=0.3)
        return sorted(self.mesh.receipts(*filters), key=lambda receipt: receipt["request"])
