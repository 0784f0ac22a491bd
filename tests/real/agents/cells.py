"""Runs one cell of the matrix: a client against the targets of a route."""

import json
from contextlib import ExitStack
from dataclasses import dataclass, replace
from itertools import permutations
from pathlib import Path

import checks
import masking
import tasks
from clients import CLIENTS
from imitations.server import serving
from imitations.service import Service
from routes import Routes
from targets import TARGETS

TURNS_BEFORE_FAILOVER = 2
# This client discards `reasoning_content`, and the gateway adds no copy to a response that passes through.
LOSES_REASONING = {("langchain-chat", "deepseek")}


@dataclass(frozen=True)
class Cell:
    """With two targets, the first becomes overloaded within the tool loop. With none, there is no gateway."""

    client: str
    targets: tuple[str, ...]
    is_masked: bool = False

    def __str__(self) -> str:
        return f"{self.client}/{'+'.join(self.targets) or 'direct'}{'/masked' if self.is_masked else ''}"


def run_direct(cell: Cell, directory: Path) -> list[str]:
    """Shows that the imitation accepts what the client sends to the real service, and that the client can read it."""
    client = CLIENTS[cell.client]
    imitation, model = client.native
    script = tasks.script_for(directory / "work", client.reader)
    service = imitation(model, script)
    with serving(service) as url:
        result = client.run(directory, url, service.credential, model)
    save_requests(directory, [service])
    faults = list(checks.completion(result, script, [service]))
    return faults or [*checks.reasoning(service, must_reason=True), *checks.caching(client, service)]


def run_through(routes: Routes, cell: Cell, number: int, directory: Path) -> list[str]:
    client, targets = CLIENTS[cell.client], [TARGETS[name] for name in cell.targets]
    editing = masking.script_for(directory / "work", cell.client) if cell.is_masked else None
    script = editing or tasks.script_for(directory / "work", client.reader)
    if editing:
        client = replace(client, command=[*client.command, *client.edit_options], prompt=masking.PROMPT)
    services = [target.imitation(target.model()["upstream_model"], script) for target in targets]
    if len(services) > 1:
        services[0].turn_limit = TURNS_BEFORE_FAILOVER
    route = f"{client.model_prefix}-cell{number}"
    edges = routes.mesh.edge_urls()
    with ExitStack() as servers:
        providers, models = [], []
        for name, target, service in zip(cell.targets, targets, services, strict=True):
            url = servers.enter_context(serving(service))
            provider, model = target.configuration(f"{name}-{number}", url, service.credential)
            providers.append(provider)
            models.append(model)
        key = routes.add_key(f"cell{number}")
        routes.add(route, providers, models, is_masked=cell.is_masked)
        result = client.run(directory, edges[number % len(edges)], key, route)
    save_requests(directory, services)

    faults = list(checks.completion(result, script, services))
    if faults:
        return faults
    if editing:
        faults += editing.faults(services)
    if len(services[0].turns) < TURNS_BEFORE_FAILOVER:
        faults.append("the route left its first target too early")
    for name, target, service in zip(cell.targets, targets, services, strict=True):
        must_reason = service is services[0] or not target.has_thinking_budget
        must_return = (cell.client, name) not in LOSES_REASONING
        # Reasoning with an address does not return to the model.
        last_turn = masking.INVENTING_TURN if editing else None
        faults += checks.reasoning(service, must_reason=must_reason, must_return=must_return, last_turn=last_turn)
        faults += [*checks.caching(client, service), *checks.paths(target, service)]
    for issuer, other in permutations(services, 2):
        faults += checks.isolation(issuer, other)
    receipts = routes.receipts(route, len(script.steps) + 1)
    priced = [{"price": target.list_price, **model} for target, model in zip(targets, models, strict=True)]
    return [*faults, *checks.billing(receipts, list(zip(priced, services, strict=True)))]


def save_requests(directory: Path, services: list[Service]) -> None:
    for service in services:
        for number, request in enumerate(service.requests, 1):
            head = json.dumps({"target": request.target, "headers": request.headers}).encode()
            (directory / f"{type(service).__name__}-{number}.jsonl").write_bytes(head + b"\n" + request.content)
