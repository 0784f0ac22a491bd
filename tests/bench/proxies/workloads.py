"""Request bodies. They are the same in every run, except for a serial number that makes each prompt new to a cache."""

import base64
import json
import random
import struct
import zlib
from dataclasses import dataclass, replace
from typing import Self

from harness.web import Json

SERIAL = "#" * 12
"""Stands at the start of each long text. The load generator replaces it with twelve digits."""
ADDRESS = "team@example.com"
"""Gives a guardrail something to mask in every turn of the conversation."""
VOCABULARY = (
    "the a of to and in that for with customer order parcel warehouse returned tracking should whether because "
    'function value index result error None True self.items[0] {"id": 42} path/to/file.py:118 café naïve — "quoted" '
    "(see below), 2031-04-17 3.14159 please explain carefully. reply. done.\n return\n\t if x:\n"
)
WORDS = VOCABULARY.split(" ")


@dataclass(frozen=True)
class Workload:
    """The requests that each connection sends in turn. They share one serial number, as one conversation."""

    requests: list[Json]
    path: str = "/v1/chat/completions"

    def bodies(self, model: str) -> list[bytes]:
        """The requests as JSON."""
        compact, named = (",", ":"), {} if "/models/" in self.path else {"model": model}
        return [json.dumps(named | r, ensure_ascii=False, separators=compact).encode() for r in self.requests]

    def in_messages_api(self) -> Self:
        """The same for Anthropic's API, in which a request of plain text has the same form."""
        return replace(self, path="/v1/messages")

    def in_responses_api(self) -> Self:
        """The same plain text for OpenAI's Responses API, not stored, as agents send it."""
        requests = [
            {"max_output_tokens": r["max_tokens"], "input": r["messages"], "store": False} for r in self.requests
        ]
        return replace(self, requests=requests, path="/v1/responses")

    def in_gemini_api(self, model: str) -> Self:
        """The same plain text for Gemini's API, which names the model in the path."""
        requests = [
            {
                "contents": [{"role": m["role"], "parts": [{"text": m["content"]}]} for m in r["messages"]],
                "generationConfig": {"maxOutputTokens": r["max_tokens"]},
            }
            for r in self.requests
        ]
        return replace(self, requests=requests, path=f"/v1beta/models/{model}:generateContent")

    def answer(self, response: Json) -> str:
        """The text of a response in this API."""
        if self.path == "/v1/messages":
            return str(response["content"][0]["text"])
        if self.path == "/v1/responses":
            return str(response["output"][0]["content"][0]["text"])
        if "/models/" in self.path:
            return str(response["candidates"][0]["content"]["parts"][0]["text"])
        return str(response["choices"][0]["message"]["content"])

    def shortened(self) -> Self:
        """The first request with short texts, for a warm-up that raises no peak of memory."""
        return replace(self, requests=[json.loads(json.dumps(self.requests[0]), object_hook=_shorten)])

    def streaming(self, max_tokens: int) -> Self:
        """The same with streamed responses."""
        return replace(self, requests=[{**r, "stream": True, "max_tokens": max_tokens} for r in self.requests])


def _shorten(fields: Json) -> Json:
    return {name: value[:1002] if isinstance(value, str) else value for name, value in fields.items()}


def _prose(size: int, seed: int = 0) -> str:
    """Text with code, escapes and some non-ASCII characters, that takes about `size` bytes in JSON."""
    per_word = len(json.dumps(VOCABULARY, ensure_ascii=False).encode()) / len(WORDS)
    return " ".join(random.Random(seed).choices(WORDS, k=round(size / per_word)))


def _chat(*messages: Json, **more: object) -> Json:
    return {"max_tokens": 256, "messages": list(messages), **more}


def text(size: int) -> Workload:
    """One message of text, in a request of about `size` bytes."""
    return Workload([_chat({"role": "user", "content": f"{SERIAL} {_prose(size - 90)}"})])


def _png(size: int) -> bytes:
    def section(kind: bytes, data: bytes) -> bytes:
        return struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))

    side, noise = int((size / 3) ** 0.5), random.Random(0)
    pixels = zlib.compress(b"".join(b"\0" + noise.randbytes(3 * side) for _ in range(side)), 0)
    header = struct.pack(">IIBBBBB", side, side, 8, 2, 0, 0, 0)
    return b"\x89PNG\r\n\x1a\n" + section(b"IHDR", header) + section(b"IDAT", pixels) + section(b"IEND", b"")


def image(size: int) -> Workload:
    """A question about a picture in base64, in a request of about `size` bytes."""
    url = "data:image/png;base64," + base64.b64encode(_png((size - 250) * 3 // 4)).decode()
    parts = [{"type": "text", "text": f"{SERIAL} What is this?"}, {"type": "image_url", "image_url": {"url": url}}]
    return Workload([_chat({"role": "user", "content": parts})])


def conversation() -> Workload:
    """An agent's 31 turns. Each repeats the last and adds a tool call with its result, from 100 KB to 1 MB."""
    schema = {"type": "object", "properties": {"path": {"type": "string"}}, "required": ["path"]}
    functions = [{"name": f"tool_{n}", "description": _prose(900, n), "parameters": schema} for n in range(20)]
    tools = [{"type": "function", "function": function} for function in functions]
    messages: list[Json] = [
        {"role": "system", "content": f"{SERIAL} {_prose(20_000)}"},
        {"role": "user", "content": f"Send the summary to {ADDRESS}."},
        {"role": "user", "content": f"{SERIAL} {_prose(58_000, 1)}"},
    ]
    turns = [_chat(*messages, tools=tools)]
    for turn in range(30):
        function = {"name": f"tool_{turn % 20}", "arguments": json.dumps({"path": f"src/file_{turn}.py"})}
        call = {"id": f"call_{turn}", "type": "function", "function": function}
        result = f"{SERIAL} {_prose(29_800, 100 + turn)}"
        messages.append({"role": "assistant", "content": None, "tool_calls": [call]})
        messages.append({"role": "tool", "tool_call_id": call["id"], "content": result})
        turns.append(_chat(*messages, tools=tools))
    return Workload(turns)
