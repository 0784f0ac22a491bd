"""What every imitation shares: refusals, signed reasoning, token counts, and the log that the checks read."""

import base64
import json
import os.path
import secrets
from abc import ABC, abstractmethod
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from .script import Conversation, Json, Script, ScriptError, ToolCall

BYTES_PER_TOKEN = 4


class Refusal(Exception):
    """A request that the real service rejects."""

    def __init__(self, message: str, status: int = 400, param: str | None = None, code: str | None = None) -> None:
        super().__init__(message)
        self.message, self.status, self.param, self.code = message, status, param, code


def require(condition: object, message: str, param: str | None = None, code: str | None = None) -> None:
    if not condition:
        raise Refusal(message, param=param, code=code)


@dataclass(frozen=True)
class Request:
    target: str
    headers: dict[str, str]
    content: bytes

    @property
    def path(self) -> str:
        return self.target.partition("?")[0]

    def json(self) -> Json:
        try:
            body = json.loads(self.content)
        except ValueError as error:
            raise Refusal(f"The body is not valid JSON: {error}") from error
        require(isinstance(body, dict), "The body is not a JSON object.")
        return dict(body)


@dataclass(frozen=True)
class Reply:
    chunks: list[bytes]
    content_type: str = "application/json"
    status: int = 200
    headers: dict[str, str] = field(default_factory=dict)


def json_reply(body: Json, status: int = 200, headers: dict[str, str] | None = None) -> Reply:
    return Reply([json.dumps(body, ensure_ascii=False).encode()], status=status, headers=headers or {})


def sse_reply(events: Iterable[Json | str]) -> Reply:
    """Server-sent events. An event with a `type` is named after it."""

    def frame(event: Json | str) -> str:
        if isinstance(event, str):
            return f"data: {event}\n\n"
        name = f"event: {event['type']}\n" if "type" in event else ""
        return f"{name}data: {json.dumps(event, ensure_ascii=False)}\n\n"

    return Reply([frame(event).encode() for event in events], "text/event-stream")


def pieces(text: str) -> list[str]:
    """Splits a text into stream deltas."""
    return [text[start : start + 17] for start in range(0, len(text), 17)]


@dataclass(frozen=True)
class Usage:
    """`input` includes `cached` and `cache_write`, and `output` includes `reasoning`."""

    input: int
    cached: int
    cache_write: int
    output: int
    reasoning: int


@dataclass(frozen=True)
class Thought:
    text: str
    signature: str


@dataclass(frozen=True)
class Turn:
    """One response of the model, and what its request contained."""

    id: str
    thought: Thought | None
    text: str
    call: ToolCall | None
    usage: Usage
    returned_signatures: set[str]
    # The share of the previous request's prompt with which this one's begins.
    repeated_share: float


class Service(ABC):
    """One account at a service, with one model. It serves one conversation."""

    credential = "sk-imitation-credential"
    overloaded = Refusal("The server is overloaded.", 503)
    bills_cache_writes = False

    def __init__(self, model: str, script: Script) -> None:
        self.model, self.script = model, script
        # After this many turns, every request gets the service's overload error.
        self.turn_limit: int | None = None
        self.requests: list[Request] = []
        self.turns: list[Turn] = []
        self.refusals: list[str] = []
        self._last_prompt = b""

    @abstractmethod
    def respond(self, request: Request) -> Reply:
        """Validates the request and answers it, or raises a Refusal."""

    @abstractmethod
    def error_reply(self, refusal: Refusal) -> Reply:
        """The refusal in the service's error format."""

    def handle(self, request: Request) -> Reply:
        self.requests.append(request)
        try:
            return self.respond(request)
        except Refusal as refusal:
            if refusal is not self.overloaded:
                self.refusals.append(f"{refusal.status} {refusal.message}")
            return self.error_reply(refusal)
        except ScriptError as error:
            self.refusals.append(f"the model cannot continue: {error}")
            return self.error_reply(Refusal(str(error)))

    def thought_signed(self, signature: object) -> Thought | None:
        """The reasoning that this service signed so, if any."""
        thoughts = (turn.thought for turn in self.turns if turn.thought)
        return next((thought for thought in thoughts if thought.signature == signature), None)

    def take_turn(self, conversation: Conversation, *, shows_text: bool = True, signs: bool = True) -> Turn:
        """Plays the model's next turn. With `signs` off, the reasoning is billed but never leaves the service."""
        if self.turn_limit is not None and len(self.turns) >= self.turn_limit:
            raise self.overloaded
        call = self.script.next_call(conversation)
        turn_id, number = secrets.token_hex(12), len(conversation.tool_outputs) + 1
        reasoning = f'Thought {turn_id}: step {number} is "next" → go on.\n\n' if conversation.is_reasoning else ""
        reasoning += self.script.afterthought(number) if reasoning else ""
        signature = base64.b64encode(secrets.token_bytes(190)).decode()
        thought = Thought(reasoning if shows_text else "", signature) if reasoning and signs else None
        # The second call comes with a remark, and the others without.
        text = self.script.answer if call is None else "One more file." if number == 2 else ""

        prompt = b"".join(json.dumps(without_cache_marks(part)).encode() for part in conversation.prompt)
        repeated = len(os.path.commonprefix([prompt, self._last_prompt]))
        share = repeated / len(self._last_prompt) if self._last_prompt else 1.0
        self._last_prompt = prompt
        tokens = len(prompt) // BYTES_PER_TOKEN + 3
        cached = repeated // BYTES_PER_TOKEN if conversation.is_cached else 0
        written = tokens - cached - 3 if conversation.is_cached and self.bills_cache_writes else 0
        reasoning_tokens = len(reasoning) // BYTES_PER_TOKEN
        output = reasoning_tokens + len(text + (call.text if call else "")) // BYTES_PER_TOKEN
        usage = Usage(tokens, cached, written, output, reasoning_tokens)
        self.turns.append(Turn(turn_id, thought, text, call, usage, conversation.signatures, share))
        return self.turns[-1]


def without_cache_marks(value: Any) -> Any:  # noqa: ANN401
    if isinstance(value, dict):
        return {name: without_cache_marks(member) for name, member in value.items() if name != "cache_control"}
    return [without_cache_marks(item) for item in value] if isinstance(value, list) else value
