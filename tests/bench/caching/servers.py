"""Scripted model servers with a prefix cache. They sleep instead of computing, and answer as vLLM does."""

import asyncio
import random
import re
import time
from collections import OrderedDict, defaultdict
from dataclasses import dataclass

from harness.async_web import AsyncServer, Responder
from harness.web import Json, Request, Response, event, json_response

from .workloads import CHARACTERS_PER_TOKEN, OUTPUT_TOKENS

BLOCK_TOKENS = 128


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


class Server(AsyncServer):
    """Listens on loopback. Each credential has a cache of its own, as at a provider."""

    def __init__(self, hardware: Hardware = USUAL, port: int = 0) -> None:
        self._hardware, self._rng = hardware, random.Random(0)
        self._caches: dict[str, OrderedDict[int, None]] = defaultdict(OrderedDict)
        self._slots = asyncio.Semaphore(hardware.slots)
        self._prefill_ends = [0.0] * hardware.prefills
        self._accepted = self._running = self._context = 0
        super().__init__(self._serve, port)

    async def _serve(self, request: Request, responder: Responder) -> None:
        if request.path == "/v1/chat/completions":
            # The slot and the counters are released at the usual time, even if the client has left.
            await asyncio.shield(self._complete(request.json(), request.headers.get("authorization", ""), responder))
        else:
            responder.send(self._page(request.path))

    def _page(self, path: str) -> Response:
        match path:
            case "/health" | "/version":
                return json_response({"version": "0.11.0"})
            case "/v1/models":
                return json_response({"object": "list", "data": [{"id": "m", "object": "model", "owned_by": "vllm"}]})
            case "/metrics":
                gauges = (
                    f"vllm:num_requests_running {self._running}\n"
                    f"vllm:num_requests_waiting {self._accepted - self._running}\n"
                    f"vllm:kv_cache_usage_perc {min(self._context / self._hardware.cache_tokens, 1)}\n"
                )
                return Response(200, gauges.encode(), {"content-type": "text/plain"})
        return json_response({}, 404)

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

    async def _complete(self, request: Json, account: str, responder: Responder) -> None:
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
                responder.stream(event(_completion({"delta": message, "finish_reason": None})))
            batch = 1 + self._running / 4 if self._hardware.irregular else 1
            await asyncio.sleep(output * 0.02 * batch / self._hardware.speed)
            self._running, self._context = self._running - 1, self._context - tokens
        self._accepted -= 1
        usage: Json = {"prompt_tokens": tokens, "completion_tokens": output, "total_tokens": tokens + output}
        usage["prompt_tokens_details"] = {"cached_tokens": cached}
        if request.get("stream"):
            last = _completion({"delta": {"content": " and" * (output - 1)}, "finish_reason": "stop"}, usage)
            responder.stream(event(last) + event("[DONE]"))
            responder.end_stream()
        else:
            responder.send(json_response(_completion({"message": message, "finish_reason": "stop"}, usage)))


FIRST_TOKEN = re.compile(rb"<(\d+) ([\d.]+) (\d+) (\d+)>")
"""An answer begins with the server's port, its time to first token, and its counts of all and of cached input."""


def _completion(choice: Json, usage: Json | None = None) -> Json:
    kind = "chat.completion.chunk" if "delta" in choice else "chat.completion"
    frame = {"id": "chatcmpl-1", "object": kind, "created": 1, "model": "m"}
    return {**frame, "choices": [{"index": 0, **choice}], "usage": usage}
