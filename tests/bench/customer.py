#!/usr/bin/env python3
"""A customer's load on a four-region mesh with WAN delay, judged by the model server's and the clients' own counts.

    env -i PYTHON tests/bench/customer.py target/release/portolan

PYTHON needs the packages of tests/bench/requirements.txt. In the first phase 5 % of the clients disconnect, keys are
added, and the leader and one edge are killed once each. In the second, all of central is down.
"""

import argparse
import itertools
import random
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from harness import catalog
from harness.checks import Verdicts, wait_for
from harness.clients import Behaviour, Call, Clients
from harness.cluster import Cluster
from harness.mesh import Node, request
from harness.model_server import ModelServer
from harness.web import Json

REGIONS = ("eu", "us", "ap", "sa")
SIZE = catalog.USUAL
ACTIVE_KEYS = 200
"""These keys make half of all requests, each at its own region's edge; the other half is spread over all keys."""
OUTPUT_TOKENS, TOKENS_PER_S = 64, 40
BEHAVIOURS = {
    Behaviour.WHOLE: 25,
    Behaviour.STREAM: 65,
    Behaviour.LEAVE_AT_FINISH: 5,
    Behaviour.LEAVE_MIDWAY: 3,
    Behaviour.LEAVE_EARLY: 2,
}
PLACES = ("everywhere", "one-region", "direct", "relayed")
RESTART_AFTER_S = 5
BUDGET_USD = 100
"""Under $20 an edge keeps credit for at most one hold of a dollar, too little to serve a key without central."""


def build_catalog(url: str) -> Json:
    """Models in both APIs: at replicas in every region or in one, and at providers, called directly or relayed."""
    providers = [
        {"name": f"{place}-{api}", "dialect": api, "base_url": url, "credential": "sk-made-up"}
        | ({"direct": list(REGIONS)} if place == "direct" else {})
        for place in PLACES[2:]
        for api in ("openai", "anthropic")
    ]
    models = []
    for number in range(SIZE.models):
        place, api = PLACES[number % 4], "anthropic" if number // 4 % 2 else "openai"
        regions = REGIONS if place == "everywhere" else (REGIONS[number // 8 % 3],)
        hosted = place in PLACES[2:]
        served: Json = {"provider": f"{place}-{api}"} if hosted else {"replicas": catalog.replicas(url, *regions)}
        models.append(catalog.priced_model(f"model-{number}", dialect=api, **served))
    keys = catalog.keys(SIZE, range(SIZE.keys), BUDGET_USD)
    return {"providers": providers, "models": models, **catalog.tenants(SIZE), **keys}


class Load:
    """Starts requests at a fixed rate, whatever becomes of them."""

    def __init__(self, mesh: Cluster, rate: float) -> None:
        self._edges = [mesh.nodes[f"edge-{region}"] for region in REGIONS]
        self._clients = Clients(self._edges, early_timeout_s=0.15)
        self._rate, self._random, self._numbers = rate, random.Random(1), itertools.count()
        self.added: list[int] = []
        self.away: Node | None = None
        """An edge that DNS no longer hands out."""

    def _call(self, key: int, model: int) -> Call:
        edge = self._edges[key % len(REGIONS)]
        behaviour = self._random.choices(list(BEHAVIOURS), list(BEHAVIOURS.values()))[0]
        tag, anthropic, paragraphs = str(next(self._numbers)), self._random.random() < 0.5, self._random.randint(2, 20)
        return Call(tag, key, edge, f"model-{model}", anthropic, behaviour, paragraphs)

    def _make(self, call: Call) -> None:
        """Resolves the edge only now, because on a busy machine a request may have waited for a thread."""
        if call.edge is self.away:
            call.edge = self._edges[0]
        self._clients.make(call)

    def any_tenant(self) -> Call:
        """A request of an active key, a key that was just added, or any key, to any model."""
        key = self._random.randrange(ACTIVE_KEYS if self._random.random() < 0.5 else SIZE.keys)
        return self._call(self.added.pop() if self.added else key, self._random.randrange(SIZE.models))

    def without_central(self, keys: list[int]) -> Call:
        """A request of one of `keys` to a model that needs no relay."""
        model = self._random.choice([n for n in range(SIZE.models) if PLACES[n % 4] != "relayed"])
        return self._call(self._random.choice(keys), model)

    def run(self, seconds: float, draw: Callable[[], Call]) -> list[Call]:
        """Returns when every request has ended."""
        calls, began = [], time.monotonic()
        with ThreadPoolExecutor(400) as pool:
            for number in range(int(seconds * self._rate)):
                time.sleep(max(0, began + number / self._rate - time.monotonic()))
                calls.append(draw())
                pool.submit(self._make, calls[-1])
        return calls


def add_keys(mesh: Cluster, load: Load, stop: threading.Event) -> None:
    """Adds a key and its budget every five seconds; each is used five seconds later."""
    for key in itertools.count(SIZE.keys):
        try:
            mesh.apply(catalog.keys(SIZE, range(key, key + 1), BUDGET_USD))
        except RuntimeError as error:
            print(f"adding a key failed: {error}")
            continue
        if stop.wait(5):
            return
        if load.away is None:
            load.added.append(key)


def kill_nodes(mesh: Cluster, load: Load, seconds: float, edge_down: list[float]) -> None:
    """Kills the leader after a third of the time, and the edge that has no model of its own after two thirds."""
    time.sleep(seconds / 3)
    leader = mesh.nodes[mesh.query("status")["leader"]]
    print(f"killing the leader, {leader.name}", flush=True)
    mesh.stop(leader)
    time.sleep(RESTART_AFTER_S)
    mesh.start(leader)
    time.sleep(max(0, seconds / 3 - RESTART_AFTER_S))
    edge = load.away = mesh.nodes["edge-sa"]
    print(f"killing {edge.name}", flush=True)
    edge_down.append(time.time())
    mesh.stop(edge)
    edge_down.append(time.time())
    time.sleep(RESTART_AFTER_S)
    mesh.start(edge)
    wait_for("the restarted edge", edge.is_ready)
    load.away = None


def judge_service(phase: str, calls: list[Call], verdicts: Verdicts) -> None:
    """No request may get an error status."""
    refused = [call for call in calls if call.result not in ("complete", "left", "broken")]
    for call in refused[:3]:
        print(f"  {call.edge.name}: {call.result}")
    results, edges = Counter(call.result.split()[0] for call in calls), Counter(call.edge.name for call in refused)
    verdicts.check(f"{phase}: no funded request is refused", not refused, f"{dict(results)} {dict(edges) or ''}")


def judge_bills(mesh: Cluster, server: ModelServer, calls: list[Call], verdicts: Verdicts) -> None:
    """Compares receipts and budgets with the model server's own count."""
    complete = [call for call in calls if call.result == "complete"]
    wanted = {call.request_id for call in complete}
    try:
        wait_for("the receipts", lambda: wanted <= {row["request"] for row in mesh.receipts()}, 30, poll_s=2)
    except TimeoutError as error:
        print(error)
    receipts = mesh.receipts()
    costs = {row["request"]: row["cost"] for row in receipts if row["values"]["kind"] == "call"}
    wrong = [call for call in complete if costs.get(call.request_id) != server.work[call.tag][-1].cost]
    for call in wrong[:5]:
        print(f"  {call.request_id} {call.behaviour.value}: {costs.get(call.request_id)} for {server.work[call.tag]}")
    verdicts.check("every complete request is billed exactly", not wrong, f"{len(wrong)} of {len(complete)} differ")
    # Requests without a tag are the mesh's health probes of its own replicas, which no tenant made.
    print(f"  {len(server.work['untagged'])} health probes")
    counted = sum(work.cost for call in calls for work in server.work[call.tag])
    spent = sum(row["spent"] for row in mesh.query("budgets")["budgets"] if row["budget"].startswith("key-"))
    figures = f"${spent / 1e9:.4f} for ${counted / 1e9:.4f}, {(spent / counted - 1) * 100:+.3f} %"
    verdicts.check("budgets are charged within 1 % of the server's count", abs(spent / counted - 1) <= 0.01, figures)
    verdicts.check("the ledger balances", mesh.run("budgets", "ledger", "check").returncode == 0, "")


def with_failures(mesh: Cluster, load: Load, seconds: float, verdicts: Verdicts) -> list[Call]:
    """The first phase."""
    stop, edge_down = threading.Event(), list[float]()
    threads = [
        threading.Thread(target=add_keys, args=(mesh, load, stop)),
        threading.Thread(target=kill_nodes, args=(mesh, load, seconds, edge_down)),
    ]
    for thread in threads:
        thread.start()
    calls = load.run(seconds, load.any_tenant)
    stop.set()
    for thread in threads:
        thread.join()
    judge_service("with failures", calls, verdicts)
    broken = [call for call in calls if call.result == "broken"]
    at_edge = [c for c in broken if c.edge.name == "edge-sa" and c.began <= edge_down[1] and c.ended >= edge_down[0]]
    # A stream that the leader was relaying when it was killed cannot go on either.
    relayed = [c for c in broken if c not in at_edge and PLACES[int(c.model.split("-")[1]) % 4] == "relayed"]
    for call in [c for c in broken if c not in at_edge and c not in relayed][:5]:
        print(f"  {call.edge.name}, {call.model}: began {call.began - edge_down[0]:+.1f} s from the edge's kill")
    figures = f"{len(at_edge)} at the killed edge, {len(relayed)} relayed, {len(broken)} in all"
    verdicts.check("only requests through a killed node break", len(at_edge) + len(relayed) == len(broken), figures)
    return calls


def without_central(mesh: Cluster, load: Load, seconds: float, earlier: list[Call], verdicts: Verdicts) -> list[Call]:
    """The second phase: every key that its own region's edge served before calls there again."""
    home = [call for call in earlier if call.edge.name == f"edge-{REGIONS[call.key % len(REGIONS)]}"]
    keys = [call.key for call in home if call.result == "complete"]
    print(f"killing all of central; {len(set(keys))} keys were active", flush=True)
    for node in mesh.with_role("central"):
        mesh.stop(node)
    calls = load.run(seconds, lambda: load.without_central(keys))
    judge_service("without central", calls, verdicts)
    verdicts.check("without central: no request breaks", all(call.result != "broken" for call in calls), "")
    for node in mesh.with_role("central"):
        mesh.start(node)
    wait_for("central", lambda: mesh.run("config", "history").returncode == 0, poll_s=1)
    return calls


def main() -> None:
    """Runs both phases."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("portolan", help="a release build")
    parser.add_argument("--seconds", type=float, default=600, help="length of each phase (default: 600)")
    parser.add_argument("--rate", type=float, default=20, help="requests per second (default: 20)")
    arguments, verdicts = parser.parse_args(), Verdicts()
    server = ModelServer(OUTPUT_TOKENS, TOKENS_PER_S)
    with Cluster(arguments.portolan, "--regions", ",".join(REGIONS), "--wan") as mesh:
        mesh.apply(build_catalog(server.url))
        key, edges = catalog.secret(SIZE.keys - 1), mesh.with_role("edge")
        wait_for("the catalog", lambda: all(request(edge, key, "/v1/models")[0] == 200 for edge in edges), poll_s=0.5)
        load = Load(mesh, arguments.rate)
        calls = with_failures(mesh, load, arguments.seconds, verdicts)
        time.sleep(5)
        judge_bills(mesh, server, calls, verdicts)
        calls += without_central(mesh, load, arguments.seconds, calls, verdicts)
        judge_bills(mesh, server, calls, verdicts)
        verdicts.check("no node exits by itself", not mesh.exited_by_themselves(), mesh.exited_by_themselves())
        verdicts.finish()


if __name__ == "__main__":
    main()
