"""Anthropic's Messages API."""

from collections.abc import Iterator

from anthropic.types import message_create_params
from anthropic.types.beta import message_create_params as beta_message_create_params

from . import claude
from .script import Json
from .sdk_types import SdkTypes
from .service import Refusal, Reply, Request, Service, Turn, json_reply, pieces, require, sse_reply

# The SDK no longer has the sampling fields, which older models still take.
SAMPLING = {"temperature": float, "top_p": float, "top_k": int}
TYPES = SdkTypes({"MessageCreateParamsStreaming": SAMPLING, "MessageCreateParamsNonStreaming": SAMPLING})
ERROR_TYPES = {401: "authentication_error", 404: "not_found_error", 529: "overloaded_error"}


class Anthropic(Service):
    overloaded = Refusal("Overloaded", 529)
    bills_cache_writes = True

    def respond(self, request: Request) -> Reply:
        headers = request.headers
        if self.credential not in (headers.get("x-api-key"), headers.get("authorization", "").removeprefix("Bearer ")):
            raise Refusal("invalid x-api-key", 401)
        require(headers.get("anthropic-version") == "2023-06-01", "anthropic-version: header is required")
        body = request.json()
        if request.path != "/v1/messages" or body.get("model") != self.model:
            raise Refusal(f"{request.path}, model: {body.get('model')}", 404)
        if "anthropic-beta" in headers:
            TYPES.check(body, beta_message_create_params.MessageCreateParams)
        else:
            TYPES.check(body, message_create_params.MessageCreateParams)
        turn = claude.take_turn(self, body)
        usage = turn.usage
        message = {
            "id": f"msg_{turn.id}",
            "type": "message",
            "role": "assistant",
            "model": self.model,
            "content": content_of(turn),
            "stop_reason": "tool_use" if turn.call else "end_turn",
            "stop_sequence": None,
            "usage": {
                "input_tokens": usage.input - usage.cached - usage.cache_write,
                "cache_creation_input_tokens": usage.cache_write,
                "cache_read_input_tokens": usage.cached,
                "output_tokens": usage.output,
            },
        }
        return sse_reply(events_of(message, turn)) if body.get("stream") else json_reply(message)

    def error_reply(self, refusal: Refusal) -> Reply:
        error = {"type": ERROR_TYPES.get(refusal.status, "invalid_request_error"), "message": refusal.message}
        return json_reply({"type": "error", "error": error, "request_id": "req_imitation"}, refusal.status)


def content_of(turn: Turn) -> list[Json]:
    blocks: list[Json] = []
    if turn.thought:
        blocks.append({"type": "thinking", "thinking": turn.thought.text, "signature": turn.thought.signature})
    if turn.text:
        blocks.append({"type": "text", "text": turn.text})
    if call := turn.call:
        blocks.append({"type": "tool_use", "id": f"toolu_{turn.id}", "name": call.tool.name, "input": call.input})
    return blocks


def events_of(message: Json, turn: Turn) -> Iterator[Json]:
    started: Json = {**message, "content": [], "stop_reason": None, "usage": {**message["usage"], "output_tokens": 1}}
    yield {"type": "message_start", "message": started}
    yield {"type": "ping"}
    for index, block in enumerate(message["content"]):
        if block["type"] == "thinking":
            empty: Json = {"thinking": "", "signature": ""}
            deltas = [{"type": "thinking_delta", "thinking": text} for text in pieces(block["thinking"])]
            deltas.append({"type": "signature_delta", "signature": block["signature"]})
        elif block["type"] == "text":
            empty, deltas = {"text": ""}, [{"type": "text_delta", "text": text} for text in pieces(block["text"])]
        else:
            texts = ["", *pieces(turn.call.text if turn.call else "")]
            empty, deltas = {"input": {}}, [{"type": "input_json_delta", "partial_json": text} for text in texts]
        yield {"type": "content_block_start", "index": index, "content_block": block | empty}
        yield from ({"type": "content_block_delta", "index": index, "delta": delta} for delta in deltas)
        yield {"type": "content_block_stop", "index": index}
    end = {"stop_reason": message["stop_reason"], "stop_sequence": None}
    yield {"type": "message_delta", "delta": end, "usage": message["usage"]}
    yield {"type": "message_stop"}
