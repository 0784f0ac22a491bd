"""Scripted model servers with a prefix cache. They sleep instead of computing, and answer as vLLM does."""

import asyncio
import json
import random
import re
import threading
import time
from collections import OrderedDict, defaultdict
from collections.abc import Coroutine
from dataclasses import dataclass
from typing import TypeVar

from harness.cluster import Json

from .workloads import CHARACTERS_PER_TOKEN, OUTPUT_TOKENS

BLOCK_TOKENS = 128
T = TypeVar("T")

_loop = asyncio.new_event_loop()
threading.Thread(target=_loop.run_forever, daemon=True).start()


def run(work: Coroutine[None, None, T]) -> T:
    """Runs `work` on the event loop that all servers and clients share."""
    return asyncio.run_coroutine_threadsafe(work, _loop).result()


@dataclass(frozen=True)
class Hardware:
    """The speed and the size of a server."""

    speed: float = 1
    """At 1, a prefill takes 30 ms plus 0.1 ms per uncached token, and an output token takes 20 ms."""
    slots: int = 8
    cache_tokens: int = 150_000
    prefills: int = 1
    """Prompts that it reads at once."""
    irregular: bool = False
    """Whether times vary at random, and grow with the whole context and with the requests that run."""


USUAL = Hardware()
HOSTED = Hardware(slots=1000, cache_tokens=10**8, prefills=1000)


class Server:
    """Listens on loopback. Each credential has a cache of its own, as at a provider."""

    def __init__(self, hardware: Hardware = USUAL, port: int = 0) -> None:
        self._hardware, self._rng = hardware, random.Random(0)
        self._caches: dict[str, OrderedDict[int, None]] = defaultdict(OrderedDict)
        self._slots = asyncio.Semaphore(hardware.slots)
        self._prefill_ends = [0.0] * hardware.prefills
        self._accepted = self._running = self._context = 0
        self._writers: set[asyncio.StreamWriter] = set()
        self._listener = run(asyncio.start_server(self._serve, "127.0.0.1", port, limit=2**20))
        self.port: int = self._listener.sockets[0].getsockname()[1]
        self.url = f"http://127.0.0.1:{self.port}"

    async def close(self) -> None:
        """Ends all connections, as a crash does."""
        self._listener.close()
        for writer in self._writers:
            writer.close()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writers.add(writer)
        try:
            while True:
                first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1").lower().splitlines()
                headers = {name: value.strip() for name, _, value in (line.partition(":") for line in lines)}
                body, path = await _read_body(reader, headers), first.split()[1]
                if path == "/v1/chat/completions":
                    await self._complete(json.loads(body), headers.get("authorization", ""), writer)
                else:
                    writer.write(self._page(path))
        except (OSError, IndexError, ValueError, asyncio.IncompleteReadError):
            self._writers.discard(writer)
            writer.close()

    def _page(self, path: str) -> bytes:
        match path:
            case "/health" | "/version":
                return _response('{"version": "0.11.0"}')
            case "/v1/models":
                return _response('{"object": "list", "data": [{"id": "m", "object": "model", "owned_by": "vllm"}]}')
            case "/metrics":
                return _response(
                    f"vllm:num_requests_running {self._running}\n"
                    f"vllm:num_requests_waiting {self._accepted - self._running}\n"
                    f"vllm:kv_cache_usage_perc {min(self._context / self._hardware.cache_tokens, 1)}\n",
                    "text/plain",
                )
        return _response("{}", status="404 Not Found")

    def _cache(self, account: str, prompt: str) -> int:
        """Caches the prompt's whole blocks, and returns the tokens that were there. Eviction is by last use."""
        cache, size, keys, key = self._caches[account], BLOCK_TOKENS * CHARACTERS_PER_TOKEN, [], 0
        for end in range(size, len(prompt) + 1, size):
            keys.append(key := hash((key, prompt[end - size : end])))
        found = next((n for n, key in enumerate(keys) if key not in cache), len(keys))
        for key in reversed(keys):
            cache[key] = cache.pop(key, None)
        while len(cache) * BLOCK_TOKENS > self._hardware.cache_tokens:
            cache.popitem(last=False)
        return found * BLOCK_TOKENS

    def _schedule_prefill(self, tokens: int, cached: int) -> float:
        """Returns the time of the first token."""
        seconds = (0.03 + (tokens - cached) / 10_000) / self._hardware.speed
        if self._hardware.irregular:
            seconds = (seconds + 0.02 * self._running + (tokens / 30_000) ** 2) * self._rng.lognormvariate(0, 0.5)
        self._prefill_ends.sort()
        self._prefill_ends[0] = max(self._prefill_ends[0], time.monotonic()) + seconds
        return self._prefill_ends[0]

    async def _complete(self, request: Json, account: str, writer: asyncio.StreamWriter) -> None:
        arrived, prompt = time.monotonic(), "".join(str(message["content"]) for message in request["messages"])
        tokens = len(prompt) // CHARACTERS_PER_TOKEN + 1
        output = min(request.get("max_tokens") or request.get("max_completion_tokens") or OUTPUT_TOKENS, OUTPUT_TOKENS)
        self._accepted += 1
        async with self._slots:
            self._running, self._context = self._running + 1, self._context + tokens
            cached = self._cache(account, prompt)
            first_token = self._schedule_prefill(tokens, cached)
            await asyncio.sleep(first_token - time.monotonic())
            message = {"role": "assistant", "content": f"<{self.port} {first_token - arrived:.4f} {tokens} {cached}>"}
            if request.get("stream"):
                head = b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\ntransfer-encoding: chunked\r\n\r\n"
                writer.write(head + _event(_completion({"delta": message, "finish_reason": None})))
            batch = 1 + self._running / 4 if self._hardware.irregular else 1
            await asyncio.sleep(output * 0.02 * batch / self._hardware.speed)
            self._running, self._context = self._running - 1, self._context - tokens
        self._accepted -= 1
        usage: Json = {"prompt_tokens": tokens, "completion_tokens": output, "total_tokens": tokens + output}
        usage["prompt_tokens_details"] = {"cached_tokens": cached}
        if request.get("stream"):
            last = _completion({"delta": {"content": " and" * (output - 1)}, "finish_reason": "stop"}, usage)
            writer.write(_event(last) + _event("[DONE]") + b"0\r\n\r\n")
        else:
            writer.write(_response(_completion({"message": message, "finish_reason": "stop"}, usage)))


FIRST_TOKEN = re.compile(rb"<(\d+) ([\d.]+) (\d+) (\d+)>")
"""An answer begins with the server's port, its time to first token, and its counts of all and of cached input."""


async def _read_body(reader: asyncio.StreamReader, headers: dict[str, str]) -> bytes:
    if "transfer-encoding" not in headers:
        return await reader.readexactly(int(headers.get("content-length", 0)))
    chunks: list[bytes] = []
    while not chunks or chunks[-1]:
        chunks.append(await reader.readexactly(int(await reader.readline(), 16)))
        await reader.readline()
    return b"".join(chunks)


def _completion(choice: Json, usage: Json | None = None) -> str:
    kind = "chat.completion.chunk" if "delta" in choice else "chat.completion"
    frame = {"id": "chatcmpl-1", "object": kind, "created": 1, "model": "m"}
    return json.dumps({**frame, "choices": [{"index": 0, **choice}], "usage": usage})


def _event(data: str) -> bytes:
    return f"{len(data) + 8:x}\r\ndata: {data}\n\n\r\n".encode()


def _response(body: str, kind: str = "application/json", status: str = "200 OK") -> bytes:
    return f"HTTP/1.1 {status}\r\ncontent-type: {kind}\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode()
