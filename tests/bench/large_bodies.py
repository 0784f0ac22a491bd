#!/usr/bin/env python3
"""Measures the peak memory of plain `serve` while 1,000 clients of one tenant have each sent 1 MB.

    tests/bench/large_bodies.py target/release/portolan [CASE...]

The upstream answers only when all requests have arrived, so the gateway must keep every body for a retry.
The provider's requests cost about $10 of the budget's $20.
"""

import argparse
import asyncio
import json
import re
import resource
from collections import Counter
from contextlib import closing
from urllib.parse import urlsplit

from harness.async_web import AsyncServer, Responder, run
from harness.checks import Verdicts, wait_for
from harness.figures import figure
from harness.gateway import Gateway
from harness.model_apis import ChatAnswer
from harness.web import Request, Response

CLIENTS = 1_000
BODY_BYTES = 1_000_000
NEW_PER_S = 100
TIMEOUT_S = 120
MODELS = {"provider": "gpt-5-nano", "replica": "own"}
MAX_MB = 1_300
LINE = "The parcel left our warehouse on time, but the tracking page has no later entry. "
LINE_TOKENS = 17


class Crowd:
    """The clients and their upstream."""

    def __init__(self) -> None:
        self._missing = set(range(CLIENTS))
        self._all_arrived = asyncio.Event()

    def _count(self, number: int) -> None:
        """Notes that a request has reached the upstream, or never will."""
        self._missing.discard(number)
        if not self._missing:
            self._all_arrived.set()

    async def respond(self, request: Request, responder: Responder) -> None:
        """Serves a request of the upstream."""
        if request.method != "POST":
            responder.send(Response(200 if request.path == "/health" else 404))
            return
        answer = ChatAnswer("m", input=request.body.count(LINE.encode()) * LINE_TOKENS + 1, output=2)
        if ticket := re.search(rb"Ticket (\d+):", request.body):
            self._count(int(ticket[1]))
            await self._all_arrived.wait()
        responder.stream(answer.delta(" last"), *answer.closing())
        responder.end_stream()

    async def send_all(self, gateway: Gateway, model: str) -> Counter[str]:
        """Counts the clients' outcomes."""
        messages = [{"role": "user", "content": "Ticket NNNN: " + LINE * (BODY_BYTES // len(LINE))}]
        body = json.dumps({"model": model, "stream": True, "max_tokens": 64, "messages": messages})
        request = (
            f"POST /v1/chat/completions HTTP/1.1\r\nhost: edge\r\nconnection: close\r\ncontent-length: {len(body)}\r\n"
            f"content-type: application/json\r\nauthorization: Bearer {gateway.key}\r\n\r\n{body}"
        ).encode()
        return Counter(await asyncio.gather(*(self._send(gateway.url, request, n) for n in range(CLIENTS))))

    async def _send(self, url: str, request: bytes, number: int) -> str:
        await asyncio.sleep(number / NEW_PER_S)
        try:
            reader, writer = await asyncio.open_connection("127.0.0.1", urlsplit(url).port)
            with closing(writer):
                writer.write(request.replace(b"NNNN", b"%04d" % number, 1))
                response = await asyncio.wait_for(reader.read(), TIMEOUT_S)
        except OSError as error:
            return type(error).__name__
        finally:
            self._count(number)
        if b" last" in response and b"[DONE]" in response:
            return "complete"
        code = re.search(rb'"code": ?"(\w+)"', response)
        return code[1].decode() if code else "cut"


def run_case(binary: str, case: str, verdicts: Verdicts) -> None:
    """Measures a new gateway."""
    crowd = Crowd()
    server = AsyncServer(crowd.respond)
    with closing(server), Gateway(binary, variables={"OPENAI_BASE_URL": f"{server.url}/v1"}) as gateway:
        gateway.publish({"models": [{"name": "own", "replicas": [{"url": server.url}]}]})
        wait_for("a first response", lambda: gateway.chat(MODELS[case], stream=True).status == 200)
        node = gateway.nodes["serve"]
        idle_mib = node.memory_mib()
        outcomes = run(crowd.send_all(gateway, MODELS[case]))
        verdicts.check(f"{case}: every client is served", outcomes["complete"] == CLIENTS, dict(outcomes))
        peak_mb = node.memory_mib("VmHWM") * 2**20 // 10**6
        figure(f"peak memory with a {case}", peak_mb, "MB", "<=", MAX_MB, f"{idle_mib} MiB before")


def main() -> None:
    """Runs the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("cases", nargs="*", metavar="CASE", default=list(MODELS), help=", ".join(MODELS))
    options = parser.parse_args()
    if unknown := set(options.cases) - set(MODELS):
        parser.error(f"unknown case {', '.join(sorted(unknown))}; choose from {', '.join(MODELS)}")
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    verdicts = Verdicts()
    for case in options.cases:
        run_case(options.binary, case, verdicts)
    verdicts.finish()


if __name__ == "__main__":
    main()
