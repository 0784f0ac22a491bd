"""Replays a workload through a gateway, and summarizes what the clients and the servers measured."""

import asyncio
import itertools
import math
import statistics
import time
from collections.abc import Iterable
from dataclasses import dataclass
from urllib.parse import urlparse

from .servers import FIRST_TOKEN
from .workloads import Turn, Workload, encode

KEY = "sk-bench-0123456789abcdef0123456789"
TIMEOUT_S = 90


@dataclass(frozen=True)
class Answer:
    """One request's times to first token, and its server's counts."""

    server: int
    client_s: float
    server_s: float
    input: int
    cached: int


async def ask(url: str, model: str, turn: Turn) -> Answer | None:
    """Sends one streamed request. Returns None if it fails."""
    messages = ",".join(map(encode, turn.prompt))
    options = '"stream":true,"stream_options":{"include_usage":true},"max_tokens":1000'
    body = f'{{"model":"{model}","messages":[{messages}],{options}}}'
    head = f"host: bench\r\nauthorization: Bearer {KEY}\r\ncontent-type: application/json\r\nconnection: close"
    began, writer = time.monotonic(), None
    try:
        async with asyncio.timeout(TIMEOUT_S):
            reader, writer = await asyncio.open_connection("127.0.0.1", urlparse(url).port)
            sent = f"POST /v1/chat/completions HTTP/1.1\r\n{head}\r\ncontent-length: {len(body)}\r\n\r\n{body}"
            writer.write(sent.encode())
            first = FIRST_TOKEN.search(await reader.readuntil(b">"))
            waited = time.monotonic() - began
            await reader.readuntil(b"[DONE]")
            await reader.readuntil(b"0\r\n\r\n")
    except (OSError, asyncio.IncompleteReadError):
        return None
    finally:
        if writer:
            writer.close()
    return Answer(int(first[1]), waited, float(first[2]), int(first[3]), int(first[4])) if first else None


async def replay(workload: Workload, urls: list[str], model: str) -> list[Answer | None]:
    """Runs all conversations at once, and sends their requests to `urls` in turn. Answers are in workload order."""
    rotation = itertools.cycle(urls)

    async def converse(turns: list[Turn]) -> list[Answer | None]:
        answers = []
        for turn in turns:
            await asyncio.sleep(turn.pause_s)
            answers.append(await ask(next(rotation), model, turn))
        return answers

    return list(itertools.chain(*await asyncio.gather(*map(converse, workload))))


class Figure:
    """The mean of one value per seed. Its noise is two standard errors, and 0 with one seed."""

    def __init__(self, values: Iterable[float]) -> None:
        self.values = list(values)
        self.mean = statistics.fmean(self.values)
        self.noise = 2 * statistics.stdev(self.values) / math.sqrt(len(self.values)) if self.values[1:] else 0

    def __sub__(self, other: "Figure") -> "Figure":
        return Figure(ours - theirs for ours, theirs in zip(self.values, other.values, strict=True))

    def __format__(self, spec: str) -> str:
        return f"{self.mean:{spec}} ±{self.noise:{spec.lstrip('+')}}"


class Summary:
    """The figures of one gateway over all seeds."""

    def __init__(self, runs: list[list[Answer | None]], at_server: bool) -> None:
        served = [[answer for answer in run if answer] for run in runs]
        if not all(served):
            raise RuntimeError("a replay got no answer")
        times = [sorted(one.server_s if at_server else one.client_s for one in run) for run in served]
        self.failed = sum(run.count(None) for run in runs)
        self.cached = Figure(100 * sum(one.cached for one in run) / sum(one.input for one in run) for run in served)
        self.p50 = Figure(run[len(run) // 2] for run in times)
        self.p95 = Figure(run[len(run) * 95 // 100] for run in times)

    def __str__(self) -> str:
        return f"cached {self.cached:.1f} %   p50 {self.p50:.3f} s   p95 {self.p95:.3f} s   {self.failed} failed"
