"""What must hold after a client has run. Each check yields a sentence for every fault that it finds."""

import json
import subprocess
from collections.abc import Iterator
from decimal import Decimal

from clients import Client
from imitations.script import Json, Script
from imitations.service import Service, Usage
from targets import Target

MIN_REPEATED_SHARE = 0.95


def completion(result: subprocess.CompletedProcess[str], script: Script, services: list[Service]) -> Iterator[str]:
    for service in services:
        yield from (f"{type(service).__name__} refused: {refusal}" for refusal in dict.fromkeys(service.refusals))
    if result.returncode != 0 or script.answer not in result.stdout:
        output = " ".join((result.stdout + result.stderr).split())
        yield f"the client exited with {result.returncode} and without the answer: {output[-400:]}"
    elif (turns := sum(len(service.turns) for service in services)) != len(script.steps) + 1:
        yield f"the model took {turns} turns for {len(script.steps)} tool calls and an answer"


def reasoning(
    service: Service, *, must_reason: bool, must_return: bool = True, last_turn: int | None = None
) -> Iterator[str]:
    """The model reasoned in every turn, and each request returned all of its earlier reasoning."""
    issued: set[str] = set()
    for number, turn in enumerate(service.turns[:last_turn], 1):
        if must_reason and not turn.usage.reasoning:
            yield f"request {number} to {type(service).__name__} had reasoning off"
        if must_return and (missing := issued - turn.returned_signatures):
            yield f"request {number} to {type(service).__name__} lacked the reasoning of {len(missing)} earlier turns"
        issued |= {turn.thought.signature} if turn.thought else set()


def isolation(issuer: Service, other: Service) -> Iterator[str]:
    """Neither the text nor the signature of a model's reasoning reaches another family."""
    sent = b"".join(request.content for request in other.requests).decode()
    for thought in (turn.thought for turn in issuer.turns if turn.thought):
        if thought.signature in sent or (thought.text and thought.text.partition(":")[0] in sent):
            yield f"reasoning of {type(issuer).__name__} reached {type(other).__name__}"
            return


def caching(client: Client, service: Service) -> Iterator[str]:
    for number, turn in enumerate(service.turns[1:], 2):
        if turn.repeated_share < MIN_REPEATED_SHARE:
            yield f"request {number} began with only {turn.repeated_share:.0%} of the previous prompt"
        if client.marks_cache and not turn.usage.cached:
            yield f"request {number} had no cache mark"


def paths(target: Target, service: Service) -> Iterator[str]:
    for path in {request.path for request in service.requests}:
        if not path.endswith(target.path_suffix):
            yield f"a request went to {path}, not to {target.path_suffix}"


def billing(receipts: list[Json], served: list[tuple[Json, Service]]) -> Iterator[str]:
    """Each turn has one receipt with the service's own token counts, and the budget was charged their price."""
    expected = [
        [model["name"], usage.input, usage.cached, usage.cache_write, usage.output, *[cost(model["price"], usage)] * 2]
        for model, service in served
        for usage in (turn.usage for turn in service.turns)
    ]
    found = [
        [
            receipt["values"]["model"],
            *(receipt[name] for name in ("input", "cached_input", "cache_write", "output", "cost")),
            sum(charge["amount"] for charge in receipt["charges"]),
        ]
        for receipt in receipts
    ]
    if found != expected:
        yield f"the receipts have {json.dumps(found)}, but the services counted {json.dumps(expected)}"
    if any(receipt["estimated"] for receipt in receipts):
        yield "a receipt is an estimate"


def cost(price: Json, usage: Usage) -> int:
    """In nano-dollars. Prices are dollars per million tokens."""
    tokens = {
        "input": usage.input - usage.cached - usage.cache_write,
        "cached_input": usage.cached,
        "cache_write": usage.cache_write,
        "output": usage.output,
    }
    return int(sum(Decimal(str(price[kind])) * 1000 * count for kind, count in tokens.items() if count))
