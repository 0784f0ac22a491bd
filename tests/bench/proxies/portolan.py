"""Portolan as a column of the table, and the evidence that its key, limits, budget, records and metrics are on."""

import contextlib
import json
import re
import signal
import time
from collections.abc import Sequence
from pathlib import Path
from urllib.parse import urlparse

from harness import catalog
from harness.checks import wait_for
from harness.mesh import Mesh
from harness.web import Json, Response

from . import system, workloads
from .gateways import Gateway, Site, fetch
from .system import Cores, require

CHAT = "/v1/chat/completions"
TENANT = "bench"
BUDGET_USD = 1_000_000
"""Millions of requests must fit."""
LIMITS = {"requests_per_s": 1_000_000, "tokens_per_min": 10**12, "concurrency": 60_000}
"""High enough to reject nothing, so that only the cost of checking them is measured."""
SERVED_BY = {"peer": "peer:us", "relay": "relay:"}
"""The models that are not served locally, and how `served_by` begins in their records."""
DETECTORS = ("email", "phone", "card", "iban", "secret")
RECORDS_KEPT = 500_000
"""An edge deletes its oldest record files, so longer loads cannot count their records."""


def _keys(numbers: Sequence[int], limits: Json = LIMITS, usd: float = BUDGET_USD) -> Json:
    keys = [{"name": f"key-{n}", "secret": catalog.secret(n), "limits": limits} for n in numbers]
    budget = {"unit": "usd", "window": "month", "limit": usd, "mode": "strict"}
    return {
        "keys": [{**key, "tenant": TENANT, "app": "app"} for key in keys],
        "budgets": [{"name": key["name"], "key": key["name"], **budget} for key in keys],
    }


def count_in_records(directory: Path, offsets: dict[str, int], text: bytes) -> int:
    """Occurrences of `text` in an edge's record files, after the offset for each file name."""
    count = 0
    for path in directory.glob("calls-*.jsonl"):
        # The edge deletes its oldest file when it starts a new one.
        with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
            file.seek(offsets.get(path.name, 0))
            count += file.read().count(text)
    return count


class Portolan(Gateway):
    """The edge `edge-eu` of a mesh that runs during the whole benchmark."""

    name = "Portolan"
    node_name = "edge-eu"
    default_model = "local"

    def __init__(self, site: Site, mesh: Mesh, cores: Cores) -> None:
        super().__init__(site)
        self.mesh, self.edge, self._cores = mesh, mesh.nodes[self.node_name], cores
        self.model = self.default_model
        """Selects the path of requests, and with it the nodes that are measured. Set it before `start`."""
        self.wrapper: Sequence[str] = ()
        """The command under which `start` runs the edge."""
        self.port = urlparse(self.edge.url or "").port or 0
        self._records = mesh.data / "records" / self.edge.name
        self._old_records: dict[str, int] = {}
        self._keys, self._served, self._unchecked_starts, self._first_request = 1, 0, 0, ""
        self._configure()
        self.mesh.apply({"tenants": [{"name": TENANT}], "apps": [{"tenant": TENANT, "name": "app"}], **_keys([0])})
        self._await_key(catalog.secret(0))

    def _configure(self) -> None:
        nodes = json.loads((self.mesh.data / "mesh.json").read_text())["nodes"]
        self.tls_port = urlparse(next(node["url"] for node in nodes if node["name"] == self.edge.name)).port or 0
        url = f"http://127.0.0.1:{self.site.upstream.port}"
        # The context admits 10 MB of text. Health checks would add requests to the mock's count.
        common = {"context": 20_000_000, "price": {"input": 0.1, "output": 0.4}}
        served = {**common, "serving": {"probe": False}}
        local = {**served, "replicas": catalog.replicas(url, "eu")}
        rules = [{"name": name, "detect": name, "action": "mask"} for name in DETECTORS]
        models = [
            catalog.priced_model("local", **local),
            catalog.priced_model("messages", **local, dialect="anthropic"),
            catalog.priced_model("responses", **local, dialect="responses"),
            catalog.priced_model("gemini", **local, dialect="gemini"),
            catalog.priced_model("counted", **local, tokenizer="o200k_base"),
            catalog.priced_model("peer", **served, replicas=catalog.replicas(url, "us")),
            catalog.priced_model("relay", **common, provider="mock"),
        ]
        self.mesh.apply(
            {
                "providers": [{"name": "mock", "base_url": url}],
                "models": models,
                "guardrails": [{"name": "masking", "rules": rules}],
                "routes": [{"name": "guarded", "targets": ["counted"], "guardrails": ["masking"]}],
            }
        )

    def select(self, model: str) -> str:
        """Sets `model` to the one that serves a case's model here, and returns it."""
        self.model = self.default_model if model == "local" else model
        return self.model

    def _await_key(self, key: str) -> None:
        wait_for("a new key to reach the edge", lambda: fetch(self.port, CHAT, b"{}", key).status == 400, 120)

    def version(self) -> str:
        return self.mesh.version()

    def start(self, cores: set[int], keys: Sequence[str]) -> None:
        self._unchecked_starts += 1
        for node in self.mesh.nodes.values():
            system.pin(node.pid, cores if node.pid in self.pids() else self._cores.background)
        if len(keys) > self._keys:
            self.mesh.apply(_keys(range(self._keys, len(keys))))
            self._await_key(keys[-1])
            self._keys = len(keys)
        self.mesh.stop(self.edge, signal.SIGTERM)
        with system.running_on(cores):
            self.mesh.start(self.edge, wrapper=self.wrapper)
        wait_for("the restarted edge", self._serves)
        wait_for("the first request to be counted", lambda: self._complete_calls() == 1)
        self._served += 1
        self._skip_old_records()

    def _skip_old_records(self) -> None:
        # The edge writes its records in batches.
        wait_for("the first record", lambda: self._new_records(self._first_request.encode()))
        self._old_records = {file.name: file.stat().st_size for file in self._records.glob("calls-*.jsonl")}

    def _serves(self) -> bool:
        try:
            response = fetch(self.port, CHAT, workloads.text(1000).bodies(self.model)[0], catalog.secret(0))
        except ConnectionError:
            return False
        self._first_request = response.headers.get("x-request-id", "")
        return response.status == 200

    def pids(self) -> list[int]:
        return self.all_pids() if self.model in SERVED_BY else [self.edge.pid]

    def all_pids(self) -> list[int]:
        """All edges and central nodes."""
        return [node.pid for node in self.mesh.nodes.values()]

    def inspect(self, response: Response) -> dict[str, float]:
        require(any("ratelimit" in name for name in response.headers), "a response shows no rate limit")
        require(float(response.headers.get("x-portolan-cost", 0)) > 0, "a response shows no cost")
        return {}

    def _metric(self, name: str, *labels: str) -> int:
        lines = re.findall(rf"^{name}(?:_total)?(\{{.*\}})? (\S+)$", self.edge.metrics(), re.MULTILINE)
        return sum(int(float(value)) for found, value in lines if all(label in found for label in labels))

    def _complete_calls(self) -> int:
        return self._metric("portolan_calls", 'outcome="complete"')

    def _new_records(self, text: bytes) -> int:
        """Occurrences of `text` in the records written since `start`."""
        return count_in_records(self._records, self._old_records, text)

    def check_requests(self, count: int) -> None:
        self._served += count
        self._unchecked_starts -= 1
        wait_for(f"the metrics to count {count} requests", lambda: self._complete_calls() == count + 1, 20, 0.2)
        require(self._metric("portolan_records_dropped") == 0, "the edge has dropped records")
        self._check_records(count)

    def _check_records(self, count: int) -> None:
        path = f'"served_by":"{SERVED_BY.get(self.model, "local")}'.encode()
        if count <= RECORDS_KEPT:
            wait_for(f"{count} records with {path.decode()}", lambda: self._new_records(path) == count, 20, 0.2)

    def check_enforcement(self) -> str:
        """Keys like the benchmark's, but with low limits, must be rejected; and so must an unknown key."""
        limited, poor, unknown = 1_000_001, 1_000_002, 1_000_003
        self.mesh.apply(_keys([limited], limits={"requests_per_min": 1}))
        self.mesh.apply(_keys([poor], usd=0.000001))
        self._await_key(catalog.secret(poor))
        body = workloads.text(1000).bodies(self.default_model)[0]
        statuses = [fetch(self.port, CHAT, body, catalog.secret(n)).status for n in (limited, limited, poor, unknown)]
        self._served += statuses.count(200)
        require(statuses[1:] == [429, 402, 401], f"expected 429, 402 and 401, but got {statuses[1:]}")
        return "429 over a rate limit, 402 over a strict budget, 401 for an unknown key"

    def _usage(self) -> list[Json]:
        return [row for row in self.mesh.query("usage") if row["tenant"] == TENANT]

    def unbilled(self, count: int) -> int:
        """Requests whose receipts have not reached central, when `count` were sent since `start`."""
        require(self._unchecked_starts == 1, "an earlier measurement failed, so the number of requests is unknown")
        return self._served + count - self._billed()

    def _billed(self) -> int:
        return sum(int(row["calls"]) for row in self._usage())

    def check_ledger(self) -> str:
        """Every request must have a receipt, and the first key's strict budget must have paid for that key's."""
        require(self._unchecked_starts == 0, "a measurement failed, so the number of requests is unknown")
        deadline = time.monotonic() + 120
        while True:
            rows = self._usage()
            calls, cost = sum(row["calls"] for row in rows), sum(row["cost"] for row in rows if row["key"] == "key-0")
            budget = next(each for each in self.mesh.query("budgets")["budgets"] if each["budget"] == "key-0")
            if (calls == self._served and budget["spent"] == cost) or time.monotonic() > deadline:
                break
            time.sleep(1)
        require(calls == self._served, f"{calls} receipts for {self._served} requests")
        require(not budget["soft"] and budget["spent"] == cost > 0, f"receipts of {cost} nano-dollars, but {budget}")
        require(self.mesh.query("budgets", "ledger", "check")["balanced"], "the ledger does not balance")
        return f"{calls:,} receipts for as many requests; the budget was charged their cost; the ledger balances"


class Serve(Portolan):
    """The quick start's one process, with central, a wildcard and built-in prices."""

    node_name = "serve"
    default_model = "gpt-4.1-mini"

    def _configure(self) -> None:
        """The first start has added the provider."""

    def _skip_old_records(self) -> None:
        """Plain `serve` writes no record files."""

    def _check_records(self, count: int) -> None:
        wait_for("every request to have a receipt", lambda: self._billed() == self._served, 120, 0.2)
