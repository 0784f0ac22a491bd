#!/usr/bin/env python3
"""Measures whether one edge exports 5,000 spans a second without a drop, over TLS, to a collector that takes 100 ms.

tests/bench/traces.py target/release/portolan
"""

import argparse
import asyncio
import json
import os
import re
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlparse

from harness.checks import Verdicts, wait_for
from harness.cluster import Cluster
from harness.figures import figure
from harness.mesh import Node, request
from harness.processes import Process, free_port
from harness.web import Request, Response, Server, self_signed

# A request that a replica of the edge's own region serves has a server span, an attempt and a client span.
SPANS_PER_REQUEST = 3
CONNECTIONS = 64
COLLECTOR_DELAY_S = 0.1
KEY = "sk-bench-0123456789abcdef"
BODY = json.dumps({"model": "m", "max_tokens": 1, "messages": [{"role": "user", "content": "hi"}]})


def fields(message: bytes, number: int) -> Iterator[bytes]:
    """The fields with this number, of a protobuf message that has only length-delimited ones."""
    at = 0
    while at < len(message):
        tag, length, shift = message[at], 0, 0
        while True:
            at += 1
            length |= (message[at] & 0x7F) << shift
            shift += 7
            if message[at] < 0x80:
                break
        if tag >> 3 == number:
            yield message[at + 1 : at + 1 + length]
        at += 1 + length


class Collector:
    """An OTLP/HTTP server behind TLS that counts spans. Each batch needs a new connection."""

    def __init__(self, directory: Path) -> None:
        self.batches: list[int] = []
        self.certificate = directory / "cert.pem"
        self.url = Server(self._receive, tls=self_signed(self.certificate)).url

    def _receive(self, batch: Request) -> Response:
        scopes = [scope for resource in fields(batch.body, 1) for scope in fields(resource, 2)]
        self.batches.append(sum(1 for scope in scopes for _span in fields(scope, 2)))
        time.sleep(COLLECTOR_DELAY_S)
        return Response(headers={"connection": "close"})


async def send(edge: Node, total: int, per_s: float) -> int:
    """Sends `total` requests on a fixed schedule, and returns how many succeeded."""
    address, began, numbers = urlparse(edge.url or ""), time.monotonic(), iter(range(total))
    head = f"POST /v1/chat/completions HTTP/1.1\r\nhost: edge\r\nauthorization: Bearer {KEY}\r\n"
    message = f"{head}content-type: application/json\r\ncontent-length: {len(BODY)}\r\n\r\n{BODY}".encode()

    async def connection() -> int:
        reader, writer = await asyncio.open_connection(address.hostname, address.port)
        succeeded = 0
        for number in numbers:
            await asyncio.sleep(began + number / per_s - time.monotonic())
            writer.write(message)
            response = await reader.readuntil(b"\r\n\r\n")
            await reader.readexactly(int(response.split(b"content-length: ")[1].split(b"\r")[0]))
            succeeded += response.startswith(b"HTTP/1.1 200")
        writer.close()
        return succeeded

    return sum(await asyncio.gather(*(connection() for _ in range(CONNECTIONS))))


def counters(edge: Node) -> dict[str, int]:
    """The edge's counters of traces, by the last word of their names."""
    page = request(edge, KEY, "/metrics")[1].decode()
    return {
        name: int(value)
        for name, value in re.findall(r"^portolan_(?:spans|traces)_(\w+)_total (\d+)", page, re.MULTILINE)
    }


def measure(cluster: Cluster, collector: Collector, replica: str, spans_per_s: int, seconds: int) -> None:
    """Sends a twentieth more than the wanted rate, and checks that every span arrives."""
    model = {"name": "m", "context": 8192, "output_cap": 64, "price": {"input": 1, "output": 2}}
    cluster.apply(
        {
            "tenants": [{"name": "bench"}],
            "apps": [{"tenant": "bench", "name": "load"}],
            "keys": [{"name": "bench", "tenant": "bench", "app": "load", "secret": KEY}],
            "models": [model | {"replicas": [{"name": "a", "region": "eu", "url": replica}]}],
        }
    )
    edge, verdicts = cluster.nodes["edge-eu"], Verdicts()
    unsampled = f"00-{1:032x}-{1:016x}-00"
    path = "/v1/chat/completions"
    wait_for("the model", lambda: request(edge, KEY, path, BODY.encode(), traceparent=unsampled)[0] == 200)
    # The requests with which `up` checks the mesh are traced too, and leave within a second.
    time.sleep(2)
    before, per_s = sum(collector.batches), 1.05 * spans_per_s / SPANS_PER_REQUEST
    total, began, exported = round(per_s * seconds), time.monotonic(), counters(edge)["exported"]
    succeeded = asyncio.run(send(edge, total, per_s))
    took, spans = time.monotonic() - began, total * SPANS_PER_REQUEST

    def is_settled() -> bool:
        now = counters(edge)
        return now["exported"] - exported + now["dropped"] + now["skipped"] * SPANS_PER_REQUEST >= spans

    wait_for("the last export", is_settled, poll_s=0.1)
    lag, received, after = time.monotonic() - began - took, sum(collector.batches) - before, counters(edge)
    verdicts.check("every request succeeds", succeeded == total, f"{succeeded} of {total} in {took:.1f} s")
    figure("exported spans", received / took, "a second", ">=", spans_per_s)
    verdicts.check("the collector gets every span", received == spans, f"{received} of {spans}")
    verdicts.check("none is dropped or skipped", after["dropped"] + after["skipped"] == 0, after)
    figure("delay of the last span", lag, "s", "<", 2)
    verdicts.finish()


def main() -> None:
    """Starts a model server that responds at once, the collector and a mesh."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--spans-per-s", type=int, default=5_000)
    parser.add_argument("--seconds", type=int, default=30)
    arguments = parser.parse_args()
    listen = f"127.0.0.1:{free_port()}"
    command = [arguments.binary, "nodes", "demo", "--listen", listen, "--first-token-ms", "0", "--tokens-per-s", "0"]
    with tempfile.TemporaryDirectory() as directory:
        collector = Collector(Path(directory))
        os.environ["SSL_CERT_FILE"] = str(collector.certificate)
        with (
            Process(command, Path(directory, "demo.log")),
            Cluster(arguments.binary, "--traces", collector.url) as cluster,
        ):
            measure(cluster, collector, f"http://{listen}", arguments.spans_per_s, arguments.seconds)


if __name__ == "__main__":
    main()
