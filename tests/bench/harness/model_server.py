"""A model server that behaves as vLLM and llama.cpp do, and keeps its own account of what it serves.

It counts a token for each word or punctuation mark of a prompt, and writes one word per output token at a steady rate.
Requests beyond its slots wait in its own queue, in order and without a limit. A request whose client disconnects
leaves the queue or its slot at once. As llama.cpp, it answers to any model's name, and sends nothing before the first
token. Its metrics, its list of models and its refusal of a long request are vLLM's.
"""

import asyncio
import re
import time
from collections import defaultdict
from dataclasses import dataclass, field
from enum import Enum

from .async_web import AsyncServer, Responder, run
from .catalog import TYPED_PRICE, Price
from .model_apis import ANSWERS, Answer, output_cap_of, prompt_of
from .web import Request, Response, json_response

ANSWER = "the order was sent from our store last week and should reach you within two more days"
WORDS = ANSWER.split()
TOKENS_PER_CHUNK = 8
BODY_END_DELAY_S = 0.02
"""Real servers end a stream's body in a write of its own, after its last event."""


class State(Enum):
    """How far a request has come."""

    QUEUED = "waits for a slot"
    RUNNING = "has a slot"
    COMPLETE = "was answered to its end"
    DROPPED = "lost its client in the queue"
    ABORTED = "lost its client in a slot"


@dataclass
class Work:
    """One request that the server accepted. Its tokens are counted as they are processed."""

    model: str
    input: int = 0
    output: int = 0
    state: State = State.QUEUED
    began: float = field(default_factory=time.monotonic)

    def cost_at(self, price: Price) -> int:
        """Nano-dollars."""
        return self.input * price.input + self.output * price.output

    @property
    def cost(self) -> int:
        """Nano-dollars for a `catalog.priced_model`."""
        return self.cost_at(TYPED_PRICE)


class ModelServer(AsyncServer):
    """Listens on a free loopback port. With a `key`, it refuses inferences that lack it."""

    def __init__(
        self,
        output_tokens: int = 16,
        tokens_per_s: float = 1_000,
        *,
        slots: int = 256,
        context: int = 200_000,
        key: str | None = None,
    ) -> None:
        self.work: dict[str, list[Work]] = defaultdict(list)
        """By the tag in the prompt (`Ticket TAG:`), or `untagged`. A request that was sent twice has two entries."""
        self.running = 0
        self.waiting = 0
        self.refused = 0
        """Requests that did not fit the context."""
        self._output_tokens = output_tokens
        self._tokens_per_s = tokens_per_s
        self._slots = asyncio.Semaphore(slots)
        self._context = context
        self._key = key
        self._hang_at: int | None = None
        self._resumed = asyncio.Event()
        super().__init__(self._serve)

    def all_work(self) -> list[Work]:
        """Every accepted request, oldest first. This includes the edges' health checks."""
        return sorted((one for tagged in list(self.work.values()) for one in tagged), key=lambda one: one.began)

    def hang(self, after_tokens: int = 0) -> None:
        """Stalls each request in its slot once it has so many tokens. As with a stuck GPU, /health still answers."""
        run(self._set_hang(after_tokens))

    def resume(self) -> None:
        """Lets the stalled requests continue."""
        run(self._set_hang(None))

    async def _set_hang(self, after_tokens: int | None) -> None:
        self._hang_at = after_tokens
        if after_tokens is None:
            self._resumed.set()
        else:
            self._resumed.clear()

    async def _serve(self, request: Request, responder: Responder) -> None:
        credentials = (request.headers.get("authorization"), request.headers.get("x-api-key"))
        if request.method != "POST" or request.path not in ANSWERS:
            responder.send(self._page(request.path))
        elif self._key and f"Bearer {self._key}" not in credentials and self._key not in credentials:
            responder.send(json_response({"error": "Unauthorized"}, 401))
        else:
            await self._infer(request, responder)

    def _page(self, path: str) -> Response:
        match path:
            case "/health":
                return Response()
            case "/v1/models":
                model = {"id": "m", "object": "model", "owned_by": "vllm", "max_model_len": self._context}
                return json_response({"object": "list", "data": [model]})
            case "/metrics":
                gauges = {"num_requests_running": self.running, "num_requests_waiting": self.waiting}
                lines = (f'vllm:{name}{{engine="0",model_name="m"}} {count:.1f}\n' for name, count in gauges.items())
                return Response(200, "".join(lines).encode(), {"content-type": "text/plain"})
        return json_response({"detail": "Not Found"}, 404)

    async def _infer(self, request: Request, responder: Responder) -> None:
        body = request.json()
        prompt = prompt_of(body)
        answer = ANSWERS[request.path](body["model"], len(re.findall(r"\w+|[^\w\s]", prompt)))
        cap = output_cap_of(body)
        if answer.input + (cap or 1) > self._context:
            self.refused += 1
            responder.send(self._too_long(answer.input, cap or 1))
            return
        tokens = min(self._output_tokens, cap or self._context - answer.input)
        answer.is_cut = tokens < self._output_tokens
        tag = re.search(r"Ticket (\S+):", prompt)
        work = Work(answer.model)
        self.work[tag[1] if tag else "untagged"].append(work)
        await self._take_slot(work)
        try:
            await self._generate(work, answer, tokens, responder if body.get("stream") else None)
        finally:
            work.state = State.COMPLETE if work.output == tokens else State.ABORTED
            self.running -= 1
            self._slots.release()
        if body.get("stream"):
            responder.stream(*answer.closing())
            await asyncio.sleep(BODY_END_DELAY_S)
            responder.end_stream()
        else:
            responder.send(json_response(answer.whole()))

    def _too_long(self, input_tokens: int, cap: int) -> Response:
        message = (
            f"This model's maximum context length is {self._context} tokens. However, you requested "
            f"{input_tokens + cap} tokens ({input_tokens} in the messages, {cap} in the completion). "
            "Please reduce the length of the messages or completion."
        )
        error = {"message": message, "type": "BadRequestError", "param": None, "code": 400}
        return json_response({"error": error}, 400)

    async def _take_slot(self, work: Work) -> None:
        self.waiting += 1
        try:
            await self._slots.acquire()
        except asyncio.CancelledError:
            work.state = State.DROPPED
            raise
        finally:
            self.waiting -= 1
        work.state = State.RUNNING
        self.running += 1

    async def _generate(self, work: Work, answer: Answer, tokens: int, stream: Responder | None) -> None:
        work.input = answer.input
        while answer.output < tokens:
            count = min(TOKENS_PER_CHUNK, tokens - answer.output)
            await asyncio.sleep(count / self._tokens_per_s)
            while self._hang_at is not None and answer.output >= self._hang_at:
                await self._resumed.wait()
            piece = "".join(f" {WORDS[(answer.output + n) % len(WORDS)]}" for n in range(count))
            if stream:
                opening = [] if answer.output else answer.opening()
                stream.stream(*opening, answer.delta(piece))
            answer.text += piece
            answer.output += count
            work.output = answer.output
