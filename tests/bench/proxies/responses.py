"""The mock upstream's responses in each API and in MCP, as bytes ready to send."""

import json
from typing import Protocol

from harness.web import Json

from .wire import ANSWER

STREAM_HEAD = b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\ntransfer-encoding: chunked\r\n\r\n"
STREAM_END = b"0\r\n\r\n"
Usage = tuple[int, int]
"""Input and output tokens."""


def _compact(value: object) -> str:
    return json.dumps(value, separators=(",", ":"))


def response(value: object) -> bytes:
    """A complete response with a JSON body."""
    body = _compact(value)
    return f"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode()


_MCP_RESULTS = {
    b"server/discover": _compact({"supportedVersions": ["2026-07-28"], "capabilities": {"tools": {}}}).encode(),
    b"tools/list": _compact({"tools": [{"name": "run", "inputSchema": {"type": "object"}}]}).encode(),
    # The padding stands for a chat completion's other fields, so that both responses have about the same size.
    b"tools/call": _compact(
        {"resultType": "complete", "content": [{"type": "text", "text": ANSWER + " " * 150}]}
    ).encode(),
}


def mcp_response(method: bytes, request_id: bytes) -> bytes:
    """The response to an MCP request whose id is this JSON value."""
    body = b'{"jsonrpc":"2.0","id":%b,"result":%b}' % (request_id, _MCP_RESULTS[method])
    return b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: %d\r\n\r\n%b" % (len(body), body)


def _http_chunk(text: str) -> bytes:
    return f"{len(text):x}\r\n{text}\r\n".encode()


class WholeApi(Protocol):
    """The complete responses of one API."""

    def whole(self, text: str, usage: Usage) -> bytes:
        """A response that is not streamed."""


class Api(WholeApi, Protocol):
    """The same with streams."""

    def opening(self, usage: Usage) -> bytes:
        """The events before a stream's text."""

    def delta(self, text: str) -> bytes:
        """An event with text."""

    def ending(self, usage: Usage, request: Json) -> bytes:
        """The events after a stream's text."""


class Chat:
    """OpenAI's chat API."""

    @staticmethod
    def _frame(kind: str, choices: list[Json], usage: Usage | None = None) -> Json:
        frame = {"id": "chatcmpl-mock", "object": kind, "created": 1700000000, "model": "mock", "choices": choices}
        if usage:
            frame["usage"] = {"prompt_tokens": usage[0], "completion_tokens": usage[1], "total_tokens": sum(usage)}
        return frame

    def _event(self, choices: list[Json], usage: Usage | None = None) -> bytes:
        return _http_chunk(f"data: {_compact(self._frame('chat.completion.chunk', choices, usage))}\n\n")

    def _choice(self, delta: Json, finish_reason: str | None = None) -> bytes:
        return self._event([{"index": 0, "delta": delta, "logprobs": None, "finish_reason": finish_reason}])

    def whole(self, text: str, usage: Usage) -> bytes:
        choice = {"index": 0, "message": {"role": "assistant", "content": text}, "finish_reason": "stop"}
        return response(self._frame("chat.completion", [choice], usage))

    def opening(self, usage: Usage) -> bytes:
        return self._choice({"role": "assistant", "content": ""})

    def delta(self, text: str) -> bytes:
        return self._choice({"content": text})

    def ending(self, usage: Usage, request: Json) -> bytes:
        counts = self._event([], usage) if request.get("stream_options", {}).get("include_usage") else b""
        return self._choice({}, "stop") + counts + _http_chunk("data: [DONE]\n\n")


class Messages:
    """Anthropic's messages API."""

    @staticmethod
    def _message(content: list[Json], stop_reason: str | None, usage: Usage) -> Json:
        frame = {"id": "msg_mock", "type": "message", "role": "assistant", "model": "mock", "content": content}
        counts = {"input_tokens": usage[0], "output_tokens": usage[1]}
        return {**frame, "stop_reason": stop_reason, "stop_sequence": None, "usage": counts}

    @staticmethod
    def _event(kind: str, **fields: object) -> bytes:
        return _http_chunk(f"event: {kind}\ndata: {_compact({'type': kind, **fields})}\n\n")

    def whole(self, text: str, usage: Usage) -> bytes:
        return response(self._message([{"type": "text", "text": text}], "end_turn", usage))

    def opening(self, usage: Usage) -> bytes:
        start = self._event("message_start", message=self._message([], None, (usage[0], 0)))
        return start + self._event("content_block_start", index=0, content_block={"type": "text", "text": ""})

    def delta(self, text: str) -> bytes:
        return self._event("content_block_delta", index=0, delta={"type": "text_delta", "text": text})

    def ending(self, usage: Usage, request: Json) -> bytes:
        stop = {"stop_reason": "end_turn", "stop_sequence": None}
        delta = self._event("message_delta", delta=stop, usage={"output_tokens": usage[1]})
        return self._event("content_block_stop", index=0) + delta + self._event("message_stop")


class Responses:
    """OpenAI's Responses API."""

    def whole(self, text: str, usage: Usage) -> bytes:
        content = [{"type": "output_text", "text": text, "annotations": []}]
        output = [{"id": "msg_mock", "type": "message", "role": "assistant", "status": "completed", "content": content}]
        counts = {"input_tokens": usage[0], "output_tokens": usage[1], "total_tokens": sum(usage)}
        frame = {"id": "resp_mock", "object": "response", "created_at": 1700000000, "model": "mock", "store": False}
        return response({**frame, "status": "completed", "output": output, "usage": counts})


class Gemini:
    """Gemini's API."""

    def whole(self, text: str, usage: Usage) -> bytes:
        candidate = {"content": {"role": "model", "parts": [{"text": text}]}, "finishReason": "STOP", "index": 0}
        counts = {"promptTokenCount": usage[0], "candidatesTokenCount": usage[1], "totalTokenCount": sum(usage)}
        return response({"candidates": [candidate], "usageMetadata": counts, "modelVersion": "mock"})
