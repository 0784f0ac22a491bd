"""Machines that run `portolan serve`, with a provider, a model server in each region, a webhook and light traffic."""

import collections
import contextlib
import json
import signal
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path

from internet import RESOLVERS, SERVICES
from machines import CommandError, Machine
from network import Host, address_in, start_router

from harness.catalog import chat
from harness.checks import wait_for
from harness.web import Json, Request, Response, Server, fetch, json_response, self_signed

HOSTED = "gpt-5-mini"
OTHER_HOSTED = "gpt-5"
OWN = "llama"
KEYS = {name: f"sk-{name}-0123456789abcdefghijklmnopqrstuv" for name in ("web", "agent")}
WEBHOOK_SECRET = "whsec_" + "A" * 43 + "="
CLIENT_TIMEOUT_S = 20

Fault = Callable[[Request], Response | None]
"""Delays a request, or answers it in the server's place."""


def error(status: int, code: str, message: str) -> Response:
    """An error in OpenAI's format."""
    return json_response({"error": {"message": message, "type": code, "code": code}}, status)


class Upstream:
    """An OpenAI-compatible server that answers in 50 ms with as many tokens as a request allows."""

    def __init__(self, *models: str) -> None:
        self.models = list(models)
        self.fault: Fault | None = None

    def __call__(self, request: Request) -> Response:
        if self.fault and (response := self.fault(request)):
            return response
        if request.method == "GET":
            return json_response({"object": "list", "data": [{"id": name, "object": "model"} for name in self.models]})
        model = request.json()["model"]
        if model not in self.models:
            return error(404, "model_not_found", f"The model `{model}` does not exist.")
        time.sleep(0.05)
        tokens = request.json().get("max_completion_tokens") or request.json().get("max_tokens", 1)
        choice = {"index": 0, "message": {"role": "assistant", "content": "Hi"}, "finish_reason": "stop"}
        usage = {"prompt_tokens": 8, "completion_tokens": tokens, "total_tokens": 8 + tokens}
        return json_response(
            {"id": "c", "object": "chat.completion", "model": model, "choices": [choice], "usage": usage}
        )


class Webhook:
    """A receiver that deduplicates events by their id."""

    def __init__(self) -> None:
        self._events: dict[str, Json] = {}

    def __call__(self, request: Request) -> Response:
        self._events[request.headers["webhook-id"]] = request.json()
        return Response()

    def problems(self, change: str) -> list[Json]:
        """The problems that were reported as `opened` or `closed`."""
        return [event["data"] for event in list(self._events.values()) if event["type"] == f"problem.{change}"]


class Deployment:
    """Operators work at the machine in `eu`. The calling thread moves to the host of the outside services."""

    def __init__(self, regions: list[str], stack: contextlib.ExitStack) -> None:
        self.stack = stack
        hosts = {region: Host(address_in(region, 1)) for region in regions}
        outside = Host(SERVICES, *RESOLVERS.values())
        start_router([outside, *hosts.values()])
        stack.enter_context(outside.entered())
        certificate = Path("services.pem").resolve()
        tls = self_signed(certificate, f"IP:{SERVICES}")
        self.machines = {region: Machine(host, stack, SSL_CERT_FILE=str(certificate)) for region, host in hosts.items()}
        self.first = self.machines["eu"]
        self.options = dict.fromkeys(regions, "")
        self.variables: dict[str, str] = {}
        self.provider = Upstream(HOSTED, OTHER_HOSTED, "gpt-99")
        self.servers = {region: Upstream(OWN) for region in regions}
        self.webhook = Webhook()
        self.statuses: collections.Counter[int] = collections.Counter()
        self._provider_url = Server(self.provider, ("GET", "POST"), host=SERVICES, tls=tls).url
        self._webhook_url = Server(self.webhook, host=SERVICES, tls=tls).url
        for region, machine in self.machines.items():
            subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64g", "disk", machine.address], check=True)
            with machine.host.entered():
                Server(self.servers[region], ("GET", "POST"), host=machine.address, port=8000)

    def start(self) -> None:
        """Forms the mesh, and returns when it has served some traffic."""
        self.serve("eu", f"--region eu --advertise {self.first.address}")
        if others := list(self.machines)[1:]:
            for row in self.first.query(f"regions add {' '.join(others)}"):
                self.serve(row["region"], row["command"].removeprefix("portolan serve"))
            wait_for("three voters", lambda: self._voters() == len(self.machines), 120, 1, CommandError)
        self.apply(self._configuration())
        for region in self.machines:
            self._wait_until_serving(region)
        for region in list(self.machines)[:2]:
            self.send(OWN, region)
            self.send(HOSTED, region)
        self.send(OTHER_HOSTED)
        wait_for("ordinary traffic", lambda: self.statuses[200] >= 100, 120)

    def serve(self, region: str, options: str = "") -> None:
        """Starts the region's machine."""
        command = (
            f"portolan serve --data portolan-data --metrics-listen 127.0.0.1:9090 {self.options[region]} {options}"
        )
        self.machines[region].serve(command, **self.variables)

    def stop(self, region: str, how: signal.Signals = signal.SIGKILL) -> None:
        """Ends the process of the region's machine."""
        self.machines[region].process.stop(how)

    def file(self, region: str, name: str) -> Path:
        """A file in the machine's directory."""
        return Path(self.machines[region].address, name).resolve()

    def configure(self, role: str, settings: str) -> None:
        """Gives the first machine's `edge` or `central` further settings, before its start."""
        self.file("eu", f"{role}.toml").write_text(settings)
        self.options["eu"] += f" --{role}-config {role}.toml"

    def apply(self, objects: Json) -> None:
        """Applies objects of the configuration."""
        self.file("eu", "change.yaml").write_text(json.dumps(objects))
        self.first.run("portolan config apply -f change.yaml")

    def send(
        self, model: str, region: str = "eu", key: str = "web", tokens: int = 16, per_s: int = 1
    ) -> threading.Event:
        """Sends requests at a fixed rate, until the returned event is set."""
        ended = threading.Event()

        def request() -> None:
            status = self._request(model, key, tokens)
            self.statuses[status] += 1

        def repeat() -> None:
            while not ended.wait(1 / per_s):
                threading.Thread(target=request, daemon=True).start()

        with self.machines[region].host.entered():
            threading.Thread(target=repeat, daemon=True).start()
        self.stack.callback(ended.set)
        return ended

    @staticmethod
    def _request(model: str, key: str = "web", tokens: int = 16) -> int:
        body = chat(model, str(time.time()), max_tokens=tokens)
        try:
            return fetch(
                "http://127.0.0.1:8080/v1/chat/completions", body, KEYS[key], timeout_s=CLIENT_TIMEOUT_S
            ).status
        except OSError:
            return 0

    def _wait_until_serving(self, region: str) -> None:
        if "--tls-cert" not in self.options[region]:
            with self.machines[region].host.entered():
                wait_for(f"{region} to serve", lambda: self._request(OWN) == self._request(HOSTED) == 200, 60, 1)

    def _voters(self) -> int:
        return sum(member["voter"] for member in self.first.query("status")["members"])

    def _configuration(self) -> Json:
        replicas = [
            {"name": f"{region}-gpu", "region": region, "url": f"http://{machine.address}:8000"}
            for region, machine in self.machines.items()
        ]
        return {
            "providers": [
                {"name": "openai", "preset": "openai", "base_url": self._provider_url, "credential": "sk-mock"}
            ],
            "models": [
                *({"name": name, "provider": "openai"} for name in (HOSTED, OTHER_HOSTED, "openai/*")),
                {"name": OWN, "price": {"input": 0, "output": 0}, "replicas": replicas},
            ],
            "tenants": [{"name": "acme"}],
            "apps": [{"tenant": "acme", "name": "main"}],
            "keys": [
                {"name": name, "tenant": "acme", "app": "main", "secret": secret} for name, secret in KEYS.items()
            ],
            "budgets": [{"name": "monthly", "tenant": "acme", "unit": "usd", "window": "month", "limit": 500}],
            "integrations": [{"name": "on-call", "webhook": {"url": self._webhook_url, "secret": WEBHOOK_SECRET}}],
        }
