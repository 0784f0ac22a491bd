#!/usr/bin/env python3
"""Holds 10,000 streams open through one edge and one relaying central node, both with default limits.

    tests/bench/fleet_relay.py target/release/portolan

Each stream has a strict budget and gets a token every 5 s. The relay is paused while all are open. Clients and the
provider do the counting. The hard limit of open files must exceed the number of streams.
"""

import argparse
import asyncio
import json
import multiprocessing
import os
import re
import resource
import signal
import time
from collections import Counter
from collections.abc import MutableSequence
from typing import cast
from urllib.parse import urlsplit

from harness import catalog
from harness.async_web import AsyncServer, Responder
from harness.checks import Verdicts
from harness.figures import figure
from harness.fleet import Fleet
from harness.mesh import Node
from harness.model_apis import ChatAnswer
from harness.processes import free_port
from harness.web import Request, Response

SIZE = catalog.Size(models=1, tenants=10, keys=10)
NEW_PER_S = 250
TOKEN_S = 5
ALL_OPEN_S = 20
PAUSE_S = 2
REQUESTS, OPEN, PEAK = range(3)
"""Positions of the provider's counters."""


def provide(port: int, tokens: int, counts: MutableSequence[int]) -> None:
    """Answers each chat request with a stream of `tokens`, until its process is ended."""
    answer = ChatAnswer("m", input=12, output=tokens)
    token = answer.delta("tick ")

    async def respond(received: Request, responder: Responder) -> None:
        if b"Ticket" not in received.body:
            responder.send(Response(404))
            return
        counts[REQUESTS] += 1
        counts[OPEN] += 1
        counts[PEAK] = max(counts[PEAK], counts[OPEN])
        try:
            for _ in range(tokens):
                responder.stream(token)
                await asyncio.sleep(TOKEN_S)
            responder.stream(b"".join(answer.closing()))
            responder.end_stream()
        finally:
            counts[OPEN] -= 1

    AsyncServer(respond, port)
    signal.pause()


async def stream(edge: Node, number: int, tokens: int) -> str:
    """Makes one request at its turn, and describes the outcome."""
    await asyncio.sleep(number / NEW_PER_S)
    body = json.dumps(catalog.chat("hosted", str(number), stream=True))
    head = (
        f"POST /v1/chat/completions HTTP/1.1\r\nhost: edge\r\nconnection: close\r\ncontent-length: {len(body)}\r\n"
        f"content-type: application/json\r\nauthorization: Bearer {catalog.secret(number % SIZE.keys)}\r\n\r\n"
    )
    try:
        reader, writer = await asyncio.open_connection("127.0.0.1", urlsplit(edge.url or "").port)
        writer.write((head + body).encode())
        response = await asyncio.wait_for(reader.read(), tokens * TOKEN_S + 60)
        writer.close()
    except OSError as error:
        return type(error).__name__
    if response.count(b"tick ") == tokens and b"[DONE]" in response:
        return "complete"
    code = re.search(rb'"code": ?"(\w+)"', response)
    return code[1].decode() if code else "cut"


async def run(edge: Node, relay: Node, streams: int, tokens: int) -> tuple[Counter[str], int]:
    """Returns the outcomes, and the relay's open files while all streams run."""
    clients = asyncio.gather(*(stream(edge, number, tokens) for number in range(streams)))
    await asyncio.sleep(tokens * TOKEN_S - ALL_OPEN_S / 2)
    files = sum(1 for _ in os.scandir(f"/proc/{relay.pid}/fd"))
    os.kill(relay.pid, signal.SIGSTOP)
    try:
        await asyncio.sleep(PAUSE_S)
    finally:
        os.kill(relay.pid, signal.SIGCONT)
    return Counter(await clients), files


def configure(fleet: Fleet, port: int) -> None:
    """Applies one provider's model. The tenants' residency leaves them one relay."""
    vendor = {"name": "vendor", "base_url": f"http://127.0.0.1:{port}", "credential": "sk-made-up", "region": "eu"}
    # Each stream holds about a dollar while it is open, so a smaller budget would refuse most of them.
    objects = {**catalog.tenants(SIZE), **catalog.keys(SIZE, range(SIZE.keys), usd=100_000)}
    for tenant in objects["tenants"]:
        tenant["residency"] = ["eu"]
    fleet.apply({"providers": [vendor], "models": [catalog.priced_model("hosted", provider="vendor")], **objects})


def main() -> None:
    """Runs the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("--streams", type=int, default=10_000)
    arguments = parser.parse_args()
    streams, most_files = arguments.streams, resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if not 0 < streams < most_files - 1_000:
        parser.error(f"--streams must be positive, and 1,000 below the hard limit of open files ({most_files})")
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    tokens, verdicts = (streams // NEW_PER_S + ALL_OPEN_S) // TOKEN_S, Verdicts()
    port = free_port()
    processes = multiprocessing.get_context("fork")
    counts = cast("MutableSequence[int]", processes.RawArray("i", 3))
    processes.Process(target=provide, args=(port, tokens, counts), daemon=True).start()
    with Fleet(arguments.binary) as fleet:
        configure(fleet, port)
        edge, relay = fleet.add_edge("eu"), fleet.nodes["central-eu"]
        fleet.wait_for_configuration()
        began = time.monotonic()
        outcomes, files = asyncio.run(run(edge, relay, streams, tokens))
        print(f"{fleet.version()}: {streams} streams of {tokens} tokens in {time.monotonic() - began:.0f} s")
        for node in (relay, edge):
            print(f"{node.name}: {node.cpu_s():.1f} s of CPU, at most {node.memory_mib('VmHWM')} MiB")
        verdicts.check("every stream is complete", outcomes["complete"] == streams, dict(outcomes))
        figure("open at the provider at once", counts[PEAK], "streams", ">=", streams)
        verdicts.check("the provider gets each once", counts[REQUESTS] == streams, counts[REQUESTS])
        verdicts.check("one relay carries them", files >= streams, f"{files} open files")
        verdicts.finish()


if __name__ == "__main__":
    main()
