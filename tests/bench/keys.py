#!/usr/bin/env python3
"""Mints 100,000 keys with budgets in one tenant, then measures mints, propagation to the edges and pages of the list.

tests/bench/keys.py target/release/portolan [--keys N]
"""

import argparse
import json
import socket
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from harness import catalog
from harness.checks import Verdicts, wait_for
from harness.cluster import Cluster
from harness.figures import figure
from harness.mesh import request
from harness.web import Json

MINTS_PER_S = 500
PROPAGATION_S = 1.0
PAGE_MS = 50
CONNECTIONS = 48
MEASURED_MINTS = 5_000
SAMPLES = 20
OWNER = {"tenant": "tenant-0", "app": "app"}


class AdminConnection:
    """One persistent connection to the admin API of a central node, with a token or the operator's certificate."""

    def __init__(self, mesh: Cluster, turn: int = 0, token: str = "") -> None:
        info = json.loads((mesh.data / "mesh.json").read_text())
        operator = Path(info["operator"])
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        # A node's certificate has the node's name, and no address.
        tls.check_hostname = False
        tls.load_verify_locations(operator / "ca.pem")
        address = info["admin"][turn % len(info["admin"])]
        self._headers = f"host: {address}\r\ncontent-type: application/json\r\n"
        if token:
            self._headers += f"authorization: Bearer {token}\r\n"
        else:
            tls.load_cert_chain(operator / "node.pem", operator / "node.key")
        host, port = address.rsplit(":", 1)
        self._socket = tls.wrap_socket(socket.create_connection((host, int(port)), timeout=60))
        self._reader = self._socket.makefile("rb")

    def call(self, path: str, body: Json | None = None) -> Json:
        """A request that must succeed: a POST if it has a body. `http.client` would take a tenth of the CPU."""
        method, raw = ("GET", "") if body is None else ("POST", json.dumps(body))
        request_head = f"{method} {path} HTTP/1.1\r\n{self._headers}content-length: {len(raw)}\r\n\r\n"
        self._socket.sendall((request_head + raw).encode())
        status, length = self._reader.readline(), 0
        while header := self._reader.readline().strip():
            if header.startswith(b"content-length:"):
                length = int(header.split(b":")[1])
        text = self._reader.read(length)
        if not status.startswith(b"HTTP/1.1 200"):
            raise RuntimeError(f"{method} {path}: {status!r} {text!r}")
        parsed: Json = json.loads(text)
        return parsed

    def mint(self, name: str) -> str:
        """Mints a key with a budget and a limit, and returns its secret."""
        terms = {"id": name, "budget": {"limit": "100"}, "limits": {"requests_per_min": 6_000}}
        return str(self.call("/v1/keys", {"name": name, **OWNER, **terms})["secret"])


def mint_all(mesh: Cluster, numbers: range, token: str = "") -> float:
    """Mints numbered keys through all central nodes, and returns the mints per second."""

    def mint_share(turn: int) -> None:
        admin = AdminConnection(mesh, turn, token)
        for number in numbers[turn::CONNECTIONS]:
            admin.mint(f"key-{number:07d}")

    began = time.monotonic()
    with ThreadPoolExecutor(CONNECTIONS) as pool:
        list(pool.map(mint_share, range(CONNECTIONS)))
    return len(numbers) / (time.monotonic() - began)


def all_edges_give(mesh: Cluster, secret: str, status: int) -> bool:
    """Whether every edge responds to the secret with this status."""
    return all(request(edge, secret, "/v1/models")[0] == status for edge in mesh.with_role("edge"))


def propagation(mesh: Cluster) -> tuple[float, float]:
    """The longest times in seconds from sending a mint, and a revocation, until every edge has it."""
    admin, works, stops = AdminConnection(mesh), 0.0, 0.0
    for sample in range(SAMPLES):
        began = time.monotonic()
        secret = admin.mint(f"sample-{sample}")
        wait_for("the new key", partial(all_edges_give, mesh, secret, 200), poll_s=0.005)
        minted = time.monotonic()
        admin.call(f"/v1/keys/sample-{sample}/revoke", {})
        wait_for("the revocation", partial(all_edges_give, mesh, secret, 401), poll_s=0.005)
        works, stops = max(works, minted - began), max(stops, time.monotonic() - minted)
    return works, stops


def page_ms(admin: AdminConnection, query: str, path: str = "/v1/keys") -> float:
    """The longest time in milliseconds for a page of the list."""
    times = []
    for _ in range(SAMPLES):
        began = time.monotonic()
        admin.call(f"{path}?{query}")
        times.append((time.monotonic() - began) * 1000)
    return max(times)


def measure(binary: str, keys: int, verdicts: Verdicts) -> None:
    """Fills a mesh with keys, and checks the requirements at that size."""
    with Cluster(binary) as mesh:
        mesh.apply(catalog.tenants(catalog.Size(0, 1, 0)))
        mesh.apply({"tenants": [{"name": OWNER["tenant"], "max_objects": 500_000}]})
        role = {"name": "portal", "role": "admin", "tenant": OWNER["tenant"]}
        token = str(AdminConnection(mesh).call("/v1/admin-tokens", role)["secret"])
        before = mesh.query("status")
        print(f"minted {keys} keys at {mint_all(mesh, range(keys)):.0f} a second", flush=True)
        count = min(keys, MEASURED_MINTS)
        for scope, credential, first in (("mesh", "", keys), ("tenant", token, keys + count)):
            rate = mint_all(mesh, range(first, first + count), credential)
            figure(f"mints by an admin of the {scope}", rate, "a second", ">=", MINTS_PER_S)
        for what, took in zip(("a new key works", "a revoked key stops"), propagation(mesh), strict=True):
            figure(f"{what} at every edge", took, "s", "<", PROPAGATION_S)
        admin = AdminConnection(mesh, token=token)
        admin.call("/v1/keys?limit=1")
        # The last filter matches nothing, so it passes over every key.
        for query in ("limit=100", f"cursor=key-{keys // 2:07d}", "tenant=tenant-0", "state=expired"):
            took = page_ms(admin, query)
            figure(f"a page with {query}", took, "ms", "<", PAGE_MS)
        for path in ("/v1/catalog/keys", "/v1/catalog/budgets"):
            for query in (f"cursor=key-{keys // 2:07d}", "prefix=sample-", "tenant=none"):
                took = page_ms(admin, query, path)
                figure(f"a page of {path}?{query}", took, "ms", "<", PAGE_MS)
        after = mesh.query("status")
        changes = (after["epoch"] - before["epoch"], after["term"] - before["term"])
        verdicts.check("no epoch and no election", changes == (0, 0), changes)


def main() -> None:
    """Runs the chosen size."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("portolan", help="a release build")
    parser.add_argument("--keys", type=int, default=100_000, help="keys to mint before anything is measured")
    arguments, verdicts = parser.parse_args(), Verdicts()
    measure(arguments.portolan, arguments.keys, verdicts)
    verdicts.finish()


if __name__ == "__main__":
    main()
