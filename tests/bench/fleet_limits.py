#!/usr/bin/env python3
"""Measures rate and concurrency limits at 1, 3 and 10 edges, under even load and with all load at one edge.

    tests/bench/fleet_limits.py target/release/portolan

The model server does the counting. Each kind of limit has a tenant, a key and a model of its own. The last rounds run
after an edge is destroyed, and without central.
"""

import argparse
import itertools
import random
import signal
import threading
import time
import uuid
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

from harness import catalog
from harness.checks import Verdicts
from harness.figures import figure
from harness.fleet import Fleet
from harness.mesh import Node, request
from harness.model_apis import ChatAnswer
from harness.web import Json, Request, Response, Server, json_response

RATE = 10
"""Requests a second. Clients offer three times as many."""
CALL_S = 0.25
TOKENS = 2_000
"""Of each response."""
WARM_UP_S = 2
"""Uses up a rate's burst."""


@dataclass(frozen=True)
class Case:
    """One limit."""

    tier: str
    setting: str
    limit: int

    @property
    def name(self) -> str:
        """Of its tenant, key and model."""
        return f"{self.tier}-{self.setting}-{self.limit}".replace("_", "-")


TIERS = ("key", "tenant", "model", "replica", "provider")
RATES = [Case(tier, "requests_per_s", RATE) for tier in TIERS]
SLOTS = [Case("key", "concurrency", 1), *(Case(tier, "concurrency", 4) for tier in TIERS[1:])]
TOKEN_RATE = Case("key", "tokens_per_min", 20 * TOKENS)


@dataclass
class Counts:
    """What the server saw of one model."""

    arrivals: list[float] = field(default_factory=list)
    running: int = 0
    peak: int = 0


SEEN: dict[str, Counts] = defaultdict(Counts)
SESSIONS: set[str] = set()
LOCK = threading.Lock()


def answer_chat(body: Json) -> Response:
    """Counts a request, and answers after `CALL_S`."""
    with LOCK:
        counts = SEEN[body["model"]]
        counts.arrivals.append(time.monotonic())
        counts.running += 1
        counts.peak = max(counts.peak, counts.running)
    time.sleep(CALL_S)
    with LOCK:
        counts.running -= 1
    answer = ChatAnswer(body["model"], input=10, output=TOKENS - 10, text="Hello.")
    if not body.get("stream"):
        return json_response(answer.whole())
    events = [*answer.opening(), answer.delta(answer.text), *answer.closing()]
    return Response(200, b"".join(events), {"content-type": "text/event-stream"})


def answer_mcp(body: Json, session: str) -> Response:
    """An MCP server whose one tool returns the id of its session."""
    if body["method"] == "initialize":
        SESSIONS.add(session := uuid.uuid4().hex)
    if session not in SESSIONS:
        return Response(404 if session else 400)
    if "id" not in body:
        return Response(202)
    results = {
        "initialize": {"protocolVersion": "2025-11-25", "capabilities": {"tools": {}}},
        "tools/list": {"tools": [{"name": "session", "inputSchema": {"type": "object"}}]},
        "tools/call": {"content": [{"type": "text", "text": session}]},
    }
    reply = {"jsonrpc": "2.0", "id": body["id"], "result": results.get(body["method"], {})}
    return json_response(reply, headers={"mcp-session-id": session})


def upstream(received: Request) -> Response:
    """Both servers."""
    if received.path.startswith("/mcp"):
        return answer_mcp(received.json(), received.headers.get("mcp-session-id", ""))
    return answer_chat(received.json())


def secret(name: str) -> str:
    """The secret of the key with this name."""
    return f"sk-{name}-{'0' * 32}"


def add_caller(config: Json, name: str, tenant: Json, key: Json) -> None:
    """Adds a tenant with an app and a key."""
    config["tenants"].append({"name": name, **tenant})
    config["apps"].append({"tenant": name, "name": "app"})
    config["keys"].append({"name": name, "tenant": name, "app": "app", "secret": secret(name), **key})


def configure(fleet: Fleet, url: str, rounds: int) -> None:
    """No limit has a scope. Each round has its own key for the token rate, which takes a minute to refill."""
    config: Json = defaultdict(list)
    for case in [*RATES, *SLOTS, TOKEN_RATE]:
        limits: Json = defaultdict(dict, {case.tier: {case.setting: case.limit}})
        add_caller(config, case.name, {"limits": limits["tenant"]}, {"limits": limits["key"]})
        served: Json = {"replicas": [{"name": "a", "region": "eu", "url": url, **limits["replica"]}]}
        if case.tier == "provider":
            keys = [{"name": "a", "credential": "sk-made-up", **limits["provider"]}]
            config["providers"].append({"name": case.name, "base_url": url, "keys": keys, "direct": ["eu"]})
            served = {"provider": case.name}
        # Probes would add to the server's counts.
        config["models"].append(
            catalog.priced_model(case.name, limits=limits["model"], serving={"probe": False}, **served)
        )
    for number in range(rounds):
        add_caller(config, f"tokens-{number}", {}, {"limits": {TOKEN_RATE.setting: TOKEN_RATE.limit}})
    add_caller(config, "agent", {"mcp": {"tools": ["*/*"]}}, {})
    tools = {"name": "tools", "dialect": "mcp", "mcp": {"approval": "any"}}
    config["models"].append({**tools, "replicas": catalog.replicas(f"{url}/mcp", "eu")})
    fleet.apply(config)


def chat(edge: Node, model: str, key: str | None = None, stream: bool = False) -> int:
    """The status of a request without `max_tokens`."""
    return request(edge, secret(key or model), "/v1/chat/completions", catalog.chat(model, "t", stream=stream))[0]


def measure_rates(edges: list[Node], seconds: float, label: str, verdicts: Verdicts) -> None:
    """Offers three times each rate."""
    start = time.monotonic()
    with ThreadPoolExecutor(128) as pool:
        for step in range(int((WARM_UP_S + seconds) * RATE * 3)):
            time.sleep(max(0, start + step / (RATE * 3) - time.monotonic()))
            for case in RATES:
                pool.submit(chat, edges[step % len(edges)], case.name)
    counts = {
        case.tier: sum(0 <= at - start - WARM_UP_S < seconds for at in SEEN[case.name].arrivals) for case in RATES
    }
    parts = {tier: round(count / seconds / RATE, 2) for tier, count in counts.items()}
    verdicts.check(f"{label}: no rate is over 10 % above its limit", max(parts.values()) <= 1.1, parts)
    figure(f"{label}: the lowest rate", min(parts.values()), "of its limit", ">=", 0.9)


def measure_tokens(edges: list[Node], key: str, label: str, verdicts: Verdicts) -> None:
    """Responses are twice as long as what is reserved for them. Counts the burst and the refill meanwhile."""
    start = time.monotonic()
    statuses = Counter(chat(edges[step % len(edges)], TOKEN_RATE.name, key) for step in range(40))
    part = statuses[200] * TOKENS / (TOKEN_RATE.limit * (1 + (time.monotonic() - start) / 60))
    verdicts.check(f"{label}: a token rate is at most 10 % above its limit", part <= 1.1, round(part, 2))
    figure(f"{label}: a token rate", part, "of its limit", ">=", 0.9)


def measure_slots(edges: list[Node], seconds: float, label: str, verdicts: Verdicts) -> None:
    """Three clients for each slot stream one request after another."""
    SEEN.clear()
    end = time.monotonic() + seconds

    def client(case: Case) -> Counter[int]:
        turns = itertools.takewhile(lambda _turn: time.monotonic() < end, itertools.count())
        return Counter(chat(random.choice(edges), case.name, stream=True) for _turn in turns)

    with ThreadPoolExecutor(128) as pool:
        statuses = sum(pool.map(client, [case for case in SLOTS for _ in range(case.limit * 3)]), Counter[int]())
    peaks = [SEEN[case.name].peak for case in SLOTS]
    verdicts.check(f"{label}: concurrency peaks at its limit", peaks == [case.limit for case in SLOTS], peaks)
    busy = {case: sum(min(CALL_S, max(0, end - at)) for at in SEEN[case.name].arrivals) for case in SLOTS}
    used = {case.tier: round(time_s / seconds / case.limit, 2) for case, time_s in busy.items()}
    figure(f"{label}: slots are in use", min(used.values()), "of the time", ">=", 0.9, used)
    statuses.update(chat(edge, SLOTS[0].name) for edge in edges)
    verdicts.check(f"{label}: no stream and no lone request is refused", set(statuses) == {200}, dict(statuses))


def check_mcp_session(edges: list[Node], verdicts: Verdicts) -> None:
    """A client without sessions has one session with the server, also after the server has lost it."""
    meta = {"io.modelcontextprotocol/protocolVersion": "2026-07-28", "io.modelcontextprotocol/clientCapabilities": {}}
    call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "session", "_meta": meta}}
    headers = {"mcp_protocol_version": "2026-07-28", "mcp_method": "tools/call", "mcp_name": "session"}
    headers["accept"] = "application/json, text/event-stream"
    for label in ("at first", "after its restart"):
        answers = {request(edge, secret("agent"), "/mcp/tools", call, **headers)[1] for edge in edges}
        is_one = len(answers) == 1 and all(b'"result"' in answer for answer in answers)
        verdicts.check(f"all edges use one session with an MCP server {label}", is_one, answers)
        SESSIONS.clear()


def main() -> None:
    """Runs every round, and exits with 1 if a requirement is missed."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--edges", type=int, nargs="+", default=[1, 3, 10], help="sizes of the fleet, ascending")
    parser.add_argument("--seconds", type=float, default=6, help="length of one measurement")
    arguments, verdicts, rounds = parser.parse_args(), Verdicts(), itertools.count()

    def measure(edges: list[Node], label: str) -> None:
        measure_tokens(edges, f"tokens-{next(rounds)}", label, verdicts)
        measure_rates(edges, arguments.seconds, label, verdicts)
        measure_slots(edges, arguments.seconds, label, verdicts)

    with Fleet(arguments.binary) as fleet:
        configure(fleet, Server(upstream).url, len(arguments.edges) * 2 + 2)
        for size in arguments.edges:
            while len(fleet.edges()) < size:
                fleet.add_edge("eu")
            measure(fleet.edges(), f"{size} edges, even load")
            if size > 1:
                measure(fleet.edges()[-1:], f"{size} edges, all load at one")
        check_mcp_session(fleet.edges(), verdicts)
        if len(fleet.edges()) > 2:
            fleet.end_edge(fleet.edges()[0], signal.SIGKILL)
            measure(fleet.edges(), "after an edge is destroyed")
        for node in fleet.with_role("central"):
            fleet.stop(node, signal.SIGKILL)
        measure(fleet.edges(), "without central")
        verdicts.finish()


if __name__ == "__main__":
    main()
