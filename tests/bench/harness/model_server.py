"""A model server for OpenAI's chat API and Anthropic's messages API that keeps its own bill.

It counts a token for each word or punctuation mark of a prompt, writes one word per output token at a steady rate, and
stops when the connection closes. Requests are filed under the tag in their prompt (`Ticket TAG:`).
"""

import asyncio
import json
import re
import threading
import time
import uuid
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field

from .catalog import INPUT_NANO_USD, OUTPUT_NANO_USD
from .cluster import Json

ANSWER = "the order was sent from our store last week and should reach you within two more days"
WORDS = ANSWER.split()
TOKENS_PER_CHUNK = 8
BODY_END_DELAY_S = 0.02
"""Real servers end a stream's body in a write of its own, after its last event."""


@dataclass
class Work:
    """Tokens of one request that reached the server."""

    input: int
    output: int = 0
    id: str = field(default_factory=lambda: uuid.uuid4().hex)
    began: float = field(default_factory=time.monotonic)

    @property
    def cost(self) -> int:
        """Nano-dollars."""
        return self.input * INPUT_NANO_USD + self.output * OUTPUT_NANO_USD


def _event(data: Json, name: str | None = None) -> str:
    return (f"event: {name}\n" if name else "") + f"data: {json.dumps(data)}\n\n"


def _openai_usage(work: Work) -> Json:
    return {"prompt_tokens": work.input, "completion_tokens": work.output, "total_tokens": work.input + work.output}


def _openai_frame(work: Work, kind: str, choices: list[Json]) -> Json:
    return {"id": f"chatcmpl-{work.id}", "object": kind, "created": 1, "model": "m", "choices": choices}


def _anthropic_message(work: Work, content: list[Json], stop: str | None) -> Json:
    usage = {"input_tokens": work.input, "output_tokens": work.output}
    frame = {"id": f"msg_{work.id}", "type": "message", "role": "assistant", "model": "m", "stop_sequence": None}
    return {**frame, "content": content, "stop_reason": stop, "usage": usage}


def _whole(anthropic: bool, work: Work, text: str) -> Json:
    if anthropic:
        return _anthropic_message(work, [{"type": "text", "text": text}], "end_turn")
    choice = {"index": 0, "message": {"role": "assistant", "content": text}, "finish_reason": "stop"}
    return {**_openai_frame(work, "chat.completion", [choice]), "usage": _openai_usage(work)}


def _anthropic_events(*events: Json) -> Iterator[str]:
    return (_event(event, event["type"]) for event in events)


def _openai_chunk(work: Work, delta: Json, finish: str | None = None) -> str:
    return _event(_openai_frame(work, "chat.completion.chunk", [{"index": 0, "delta": delta, "finish_reason": finish}]))


def _opening(anthropic: bool, work: Work) -> Iterator[str]:
    if not anthropic:
        return iter([_openai_chunk(work, {"role": "assistant", "content": ""})])
    return _anthropic_events(
        {"type": "message_start", "message": _anthropic_message(work, [], None)},
        {"type": "content_block_start", "index": 0, "content_block": {"type": "text", "text": ""}},
    )


def _delta(anthropic: bool, work: Work, text: str) -> Iterator[str]:
    if not anthropic:
        return iter([_openai_chunk(work, {"content": text})])
    return _anthropic_events({"type": "content_block_delta", "index": 0, "delta": {"type": "text_delta", "text": text}})


def _closing(anthropic: bool, work: Work) -> Iterator[str]:
    if not anthropic:
        usage = _event({**_openai_frame(work, "chat.completion.chunk", []), "usage": _openai_usage(work)})
        return iter([_openai_chunk(work, {}, "stop"), usage, "data: [DONE]\n\n"])
    stop = {"stop_reason": "end_turn", "stop_sequence": None}
    return _anthropic_events(
        {"type": "content_block_stop", "index": 0},
        {"type": "message_delta", "delta": stop, "usage": {"output_tokens": work.output}},
        {"type": "message_stop"},
    )


def _prompt(body: Json) -> str:
    contents = (message.get("content") or "" for message in body["messages"])
    return " ".join(c if isinstance(c, str) else " ".join(part.get("text", "") for part in c) for c in contents)


class ModelServer:
    """Listens on a free loopback port, in a thread of its own, until the script ends."""

    def __init__(self, output_tokens: int, tokens_per_s: float) -> None:
        self.work: dict[str, list[Work]] = defaultdict(list)
        """By tag; a request that the gateway sent twice has two entries."""
        self._chunks = output_tokens // TOKENS_PER_CHUNK
        self._chunk_s = TOKENS_PER_CHUNK / tokens_per_s
        loop = asyncio.new_event_loop()
        self._server = loop.run_until_complete(asyncio.start_server(self._serve, "127.0.0.1", 0, backlog=1024))
        self.url = f"http://127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        threading.Thread(target=loop.run_forever, daemon=True).start()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while True:
                head = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1")
                length = re.search(r"content-length: *(\d+)", head, re.IGNORECASE)
                if length and head.startswith("POST"):
                    body = json.loads(await reader.readexactly(int(length[1])))
                    await self._answer("/v1/messages" in head.split("\r\n")[0], body, reader, writer)
                else:
                    writer.write(b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 2\r\n\r\n{}")
        except (OSError, asyncio.IncompleteReadError):
            writer.close()

    async def _answer(
        self, anthropic: bool, body: Json, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        def send(events: Iterator[str]) -> None:
            for event in events if body.get("stream") else ():
                writer.write(f"{len(event):x}\r\n{event}\r\n".encode())

        prompt, text = _prompt(body), ""
        tag, work = re.search(r"Ticket (\S+):", prompt), Work(len(re.findall(r"\w+|[^\w\s]", prompt)))
        self.work[tag[1] if tag else "untagged"].append(work)
        for chunk in range(self._chunks):
            await asyncio.sleep(self._chunk_s)
            if reader.at_eof() or writer.is_closing():
                raise ConnectionResetError
            if chunk == 0 and body.get("stream"):
                writer.write(b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n")
                writer.write(b"transfer-encoding: chunked\r\n\r\n")
                send(_opening(anthropic, work))
            piece = "".join(f" {WORDS[(work.output + n) % len(WORDS)]}" for n in range(TOKENS_PER_CHUNK))
            work.output, text = work.output + TOKENS_PER_CHUNK, text + piece
            send(_delta(anthropic, work, piece))
        if body.get("stream"):
            send(_closing(anthropic, work))
            await asyncio.sleep(BODY_END_DELAY_S)
            writer.write(b"0\r\n\r\n")
        else:
            whole = json.dumps(_whole(anthropic, work, text))
            writer.write(b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\n")
            writer.write(f"content-length: {len(whole)}\r\n\r\n{whole}".encode())
        await writer.drain()
