"""The responses of the model server in OpenAI's chat and Responses APIs and in Anthropic's messages API."""

import itertools
import uuid
from abc import ABC, abstractmethod
from dataclasses import dataclass, field

from .web import Json, event


@dataclass
class Answer(ABC):
    """The answer to one request, as far as it is written."""

    model: str
    input: int
    output: int = 0
    text: str = ""
    is_cut: bool = False
    """Whether it ends at the request's output cap or the end of the context."""
    id: str = field(default_factory=lambda: uuid.uuid4().hex)

    @abstractmethod
    def whole(self) -> Json:
        """The body of a response that is not streamed."""

    @abstractmethod
    def opening(self) -> list[bytes]:
        """The events before the first text."""

    @abstractmethod
    def delta(self, text: str) -> bytes:
        """The event with more text."""

    @abstractmethod
    def closing(self) -> list[bytes]:
        """The events after the last text."""


class ChatAnswer(Answer):
    """At /v1/chat/completions."""

    def whole(self) -> Json:
        choice = {"index": 0, "message": {"role": "assistant", "content": self.text}, "finish_reason": self._reason()}
        return self._frame("chat.completion", choices=[choice], usage=self._usage())

    def opening(self) -> list[bytes]:
        return [self._chunk({"role": "assistant", "content": ""})]

    def delta(self, text: str) -> bytes:
        return self._chunk({"content": text})

    def closing(self) -> list[bytes]:
        usage = self._frame("chat.completion.chunk", choices=[], usage=self._usage())
        return [self._chunk({}, self._reason()), event(usage), event("[DONE]")]

    def _frame(self, kind: str, **members: object) -> Json:
        return {"id": f"chatcmpl-{self.id}", "object": kind, "created": 1, "model": self.model, **members}

    def _chunk(self, delta: Json, reason: str | None = None) -> bytes:
        choice = {"index": 0, "delta": delta, "finish_reason": reason}
        return event(self._frame("chat.completion.chunk", choices=[choice]))

    def _reason(self) -> str:
        return "length" if self.is_cut else "stop"

    def _usage(self) -> Json:
        return {"prompt_tokens": self.input, "completion_tokens": self.output, "total_tokens": self.input + self.output}


class MessagesAnswer(Answer):
    """At /v1/messages."""

    def whole(self) -> Json:
        return self._message([{"type": "text", "text": self.text}], self._reason())

    def opening(self) -> list[bytes]:
        return [
            self._event("message_start", message=self._message([], None)),
            self._event("content_block_start", index=0, content_block={"type": "text", "text": ""}),
        ]

    def delta(self, text: str) -> bytes:
        return self._event("content_block_delta", index=0, delta={"type": "text_delta", "text": text})

    def closing(self) -> list[bytes]:
        stop = {"stop_reason": self._reason(), "stop_sequence": None}
        return [
            self._event("content_block_stop", index=0),
            self._event("message_delta", delta=stop, usage={"output_tokens": self.output}),
            self._event("message_stop"),
        ]

    def _event(self, kind: str, **members: object) -> bytes:
        return event({"type": kind, **members}, kind)

    def _message(self, content: list[Json], reason: str | None) -> Json:
        frame = {"id": f"msg_{self.id}", "type": "message", "role": "assistant", "model": self.model}
        usage = {"input_tokens": self.input, "output_tokens": self.output}
        return {**frame, "content": content, "stop_reason": reason, "stop_sequence": None, "usage": usage}

    def _reason(self) -> str:
        return "max_tokens" if self.is_cut else "end_turn"


class ResponsesAnswer(Answer):
    """At /v1/responses. It stores nothing."""

    def whole(self) -> Json:
        usage = {"input_tokens": self.input, "output_tokens": self.output, "total_tokens": self.input + self.output}
        details = {"reason": "max_output_tokens"} if self.is_cut else None
        return self._response(self._status(), output=[self._item()], usage=usage, incomplete_details=details)

    def opening(self) -> list[bytes]:
        self._numbers = itertools.count()
        item = self._item() | {"status": "in_progress", "content": []}
        return [
            self._event("created", response=self._response("in_progress", output=[])),
            self._event("output_item.added", output_index=0, item=item),
            self._text_event("content_part.added", part=self._part()),
        ]

    def delta(self, text: str) -> bytes:
        return self._text_event("output_text.delta", delta=text)

    def closing(self) -> list[bytes]:
        return [
            self._text_event("output_text.done", text=self.text),
            self._text_event("content_part.done", part=self._part()),
            self._event("output_item.done", output_index=0, item=self._item()),
            self._event(self._status(), response=self.whole()),
        ]

    def _event(self, name: str, **members: object) -> bytes:
        kind = f"response.{name}"
        return event({"type": kind, "sequence_number": next(self._numbers), **members}, kind)

    def _text_event(self, name: str, **members: object) -> bytes:
        return self._event(name, item_id=f"msg_{self.id}", output_index=0, content_index=0, **members)

    def _response(self, status: str, **members: object) -> Json:
        frame = {"id": f"resp_{self.id}", "object": "response", "created_at": 1, "model": self.model}
        return {**frame, "status": status, **members}

    def _item(self) -> Json:
        frame = {"id": f"msg_{self.id}", "type": "message", "role": "assistant"}
        return {**frame, "status": self._status(), "content": [self._part()]}

    def _part(self) -> Json:
        return {"type": "output_text", "text": self.text, "annotations": []}

    def _status(self) -> str:
        return "incomplete" if self.is_cut else "completed"


ANSWERS: dict[str, type[Answer]] = {
    "/v1/chat/completions": ChatAnswer,
    "/v1/messages": MessagesAnswer,
    "/v1/responses": ResponsesAnswer,
}


def prompt_of(body: Json) -> str:
    """The text of a request's messages, in any of these APIs."""
    messages = body.get("messages") or body.get("input") or []
    contents = [messages] if isinstance(messages, str) else [message.get("content") or "" for message in messages]
    return " ".join(c if isinstance(c, str) else " ".join(part.get("text", "") for part in c) for c in contents)


def output_cap_of(body: Json) -> int | None:
    """The most output tokens that a request allows."""
    return body.get("max_completion_tokens") or body.get("max_output_tokens") or body.get("max_tokens")
