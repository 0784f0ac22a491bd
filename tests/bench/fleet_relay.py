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
import socket
import time
from collections import Counter
from collections.abc import MutableSequence
from typing import cast
from urllib.parse import urlsplit

from harness import catalog
from harness.cluster import Json, Node, Verdicts, request, wait_for
from harness.fleet import Fleet

SIZE = catalog.Size(models=1, tenants=10, keys=10)
NEW_PER_S = 250
TOKEN_S = 5
ALL_OPEN_S = 20
PAUSE_S = 2
REQUESTS, OPEN, PEAK = range(3)
"""Positions of the provider's counters."""


def event(delta: Json, finish: str | None = None, **more: object) -> bytes:
    """One event of a chat stream."""
    choice = {"index": 0, "delta": delta, "finish_reason": finish}
    chunk = {"id": "c", "object": "chat.completion.chunk", "model": "m", "choices": [choice], **more}
    return f"data: {json.dumps(chunk)}\n\n".encode()


async def provide(listener: socket.socket, tokens: int, counts: MutableSequence[int]) -> None:
    """Answers each chat request with a stream of `tokens`."""
    token = event({"content": "tick "})
    usage = {"prompt_tokens": 12, "completion_tokens": tokens, "total_tokens": 12 + tokens}

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            length = re.search(rb"content-length: (\d+)", await reader.readuntil(b"\r\n\r\n"), re.IGNORECASE)
            if not length or b"Ticket" not in await reader.readexactly(int(length[1])):
                return
            counts[REQUESTS] += 1
            counts[OPEN] += 1
            counts[PEAK] = max(counts[PEAK], counts[OPEN])
            try:
                writer.write(b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\nconnection: close\r\n\r\n")
                for _ in range(tokens):
                    writer.write(token)
                    await writer.drain()
                    await asyncio.sleep(TOKEN_S)
                writer.write(event({}, "stop", usage=usage) + b"data: [DONE]\n\n")
            finally:
                counts[OPEN] -= 1
        except (asyncio.IncompleteReadError, ConnectionError):
            pass
        finally:
            writer.close()

    await (await asyncio.start_server(respond, sock=listener, backlog=4096)).serve_forever()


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
    objects = {**catalog.tenants(SIZE), **catalog.keys(SIZE, range(SIZE.keys))}
    for tenant in objects["tenants"]:
        tenant["residency"] = ["eu"]
    for budget in objects["budgets"]:
        budget["limit"] = 100_000
    fleet.apply({"providers": [vendor], "models": [catalog.model("hosted", provider="vendor")], **objects})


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
    listener, processes = socket.create_server(("127.0.0.1", 0)), multiprocessing.get_context("fork")
    counts = cast("MutableSequence[int]", processes.RawArray("i", 3))
    processes.Process(target=lambda: asyncio.run(provide(listener, tokens, counts)), daemon=True).start()
    with Fleet(arguments.binary) as fleet:
        configure(fleet, listener.getsockname()[1])
        edge, relay = fleet.add_edge("eu"), fleet.nodes["central-eu"]
        wait_for("the model", lambda: b"hosted" in request(edge, catalog.secret(0), "/v1/models")[1])
        began = time.monotonic()
        outcomes, files = asyncio.run(run(edge, relay, streams, tokens))
        print(f"{fleet.version()}: {streams} streams of {tokens} tokens in {time.monotonic() - began:.0f} s")
        for node in (relay, edge):
            print(f"{node.name}: {node.cpu_s():.1f} s of CPU, at most {node.memory_mib('VmHWM')} MiB")
        verdicts.check("every stream is complete", outcomes["complete"] == streams, dict(outcomes))
        verdicts.check("all are open at the provider at once", counts[PEAK] == streams, counts[PEAK])
        verdicts.check("the provider gets each once", counts[REQUESTS] == streams, counts[REQUESTS])
        verdicts.check("one relay carries them", files >= streams, f"{files} open files")
        verdicts.finish()


if __name__ == "__main__":
    main()
