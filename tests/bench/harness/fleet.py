"""A mesh whose edges join with a token and have default settings, as an autoscaler's do, and a load balancer for it."""

import random
import signal
import threading
import time
from collections import Counter
from dataclasses import dataclass

from .cluster import Cluster
from .mesh import Node, request
from .web import Json


class Fleet(Cluster):
    """Three central nodes, in `eu`, `us` and `ap`, and at first no edge."""

    def _start(self) -> None:
        super()._start()
        self.operate("nodes", "pki", "delegate", "--dir", str(self.data / "pki"))
        for edge in self.edges():
            self.stop(edge, signal.SIGTERM)
            del self.nodes[edge.name]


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
            self._ready = [edge for edge in known.values() if edge.is_ready()]
            time.sleep(1)

    def request(self, region: str, key: str, path: str, body: Json | bytes | None = None, **headers: str) -> Exchange:
        """Makes a request as `mesh.request` does. With no ready edge, it tries the unready ones."""
        edges = [edge for edge in self._ready if edge.region == region]
        for edge in random.sample(edges, len(edges)) + self._fleet.edges(region):
            began = time.monotonic()
            status, answer = request(edge, key, path, body, **headers)
            if not answer.startswith(b"ConnectionRefusedError"):
                break
        self.requests[edge.name] += 1
        return Exchange(edge, status, answer, began, time.monotonic())
