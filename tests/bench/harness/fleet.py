"""A mesh whose edges join with a token and have default settings, as an autoscaler's do, and a load balancer for it."""

import itertools
import random
import shutil
import signal
import socket
import subprocess
import threading
import time
import tomllib
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from .cluster import Cluster, Json, Node, request, wait_for

PORTS = range(10_000, 20_000)
"""Below the ports of `portolan up` and those that the kernel assigns."""


def free_port() -> int:
    """A port that is free for both TCP and UDP."""
    for port in random.sample(PORTS, 100):
        with socket.socket() as stream, socket.socket(type=socket.SOCK_DGRAM) as datagrams:
            try:
                stream.bind(("127.0.0.1", port))
                datagrams.bind(("127.0.0.1", port))
            except OSError:
                continue
            return port
    raise RuntimeError("found no free port")


def is_ready(edge: Node) -> bool:
    """Whether an edge passes its readiness check."""
    return request(edge, "", "/readyz")[0] == 200


class Fleet(Cluster):
    """Three central nodes, in `eu`, `us` and `ap`, and at first no edge."""

    def __init__(self, binary: str) -> None:
        super().__init__(binary)
        self._numbers = itertools.count(1)
        self._central: list[str] = []

    def __enter__(self) -> Self:
        super().__enter__()
        try:
            self.operate("pki", "delegate", "--dir", str(self.data / "pki"))
            for edge in self.with_role("edge"):
                self._central = tomllib.loads(Path(edge.config).read_text())["central"]
                self.stop(edge, signal.SIGTERM)
                del self.nodes[edge.name]
        except BaseException as error:
            self.__exit__(type(error), error, None)
            raise
        return self

    def edges(self, region: str | None = None) -> list[Node]:
        """The edges that the script has not ended, oldest first."""
        running = [node for node in list(self.nodes.values()) if node.role == "edge" and not node.stopped]
        return [edge for edge in running if region in (None, edge.name.split("-")[0])]

    def add_edge(self, region: str, settings: str = "", name: str | None = None) -> Node:
        """Joins and starts an edge, and waits until it is ready.

        `settings` is TOML for its file: top-level fields, then tables. `name` is that of an ended edge to replace.
        """
        name, token, port = name or f"{region}-{next(self._numbers)}", self.home / f"{region}.token", free_port()
        if not token.exists():
            token.write_text(self.query("tokens", "create", "--region", region, "--ttl", "1d")["token"])
        disk, log = self.home / name, self.home / f"{name}.log"
        disk.mkdir()
        join = ["join", f"--token-file={token}", f"--name={name}", f"--out={disk}/credentials", "--wait=60s"]
        with log.open("a") as out:
            seeds = (f"--central={address}" for address in self._central)
            subprocess.run([self.binary, *join, *seeds], stdout=out, stderr=out, check=True)
        (disk / "edge.toml").write_text(
            f'data = "{disk}/data"\ncentral = {self._central}\n{settings}\n'
            f'[mesh]\nlisten = "127.0.0.1:{port}"\ncredentials = "{disk}/credentials"\n'
            f'[[ingress]]\nlisten = "127.0.0.1:{port}"\n'
        )
        edge = Node(name, "edge", 0, str(disk / "edge.toml"), str(log), f"http://127.0.0.1:{port}")
        self.start(edge)
        self.nodes.pop(name, None)
        self.nodes[name] = edge
        wait_for(f"{name} to be ready; see {log}", lambda: is_ready(edge), poll_s=0.1)
        return edge

    def end_edge(self, edge: Node, how: signal.Signals) -> None:
        """Ends an edge with SIGTERM or SIGKILL, and deletes its disk."""
        self.stop(edge, how)
        shutil.rmtree(self.home / edge.name)


@dataclass
class Exchange:
    """One request as its client saw it. Times are those of `time.monotonic`."""

    edge: Node
    status: int
    body: bytes
    began: float
    ended: float


class LoadBalancer:
    """Probes readiness every second, and sends each request to a random ready edge of its region.

    It tries another edge only if the connection is refused, and never repeats a request.
    """

    def __init__(self, fleet: Fleet) -> None:
        self.requests: Counter[str] = Counter()
        """By edge."""
        self._fleet = fleet
        self._ready = fleet.edges()
        threading.Thread(target=self._probe, daemon=True).start()

    def _probe(self) -> None:
        while True:
            # An edge that was ended stays until a probe fails.
            known = {edge.url: edge for edge in self._ready + self._fleet.edges()}
            self._ready = [edge for edge in known.values() if is_ready(edge)]
            time.sleep(1)

    def request(self, region: str, key: str, path: str, body: Json | bytes | None = None, **headers: str) -> Exchange:
        """Makes a request as `cluster.request` does. With no ready edge, it tries the unready ones."""
        edges = [edge for edge in self._ready if edge.name.startswith(f"{region}-")]
        for edge in random.sample(edges, len(edges)) + self._fleet.edges(region):
            began = time.monotonic()
            status, answer = request(edge, key, path, body, **headers)
            if not answer.startswith(b"ConnectionRefusedError"):
                break
        self.requests[edge.name] += 1
        return Exchange(edge, status, answer, began, time.monotonic())
