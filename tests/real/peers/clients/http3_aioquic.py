"""Checks of HTTP/3 with aioquic, including stream cancellation and session resumption. BASE_URL must use https."""

import asyncio
import json
import ssl
import time
import urllib.parse
from collections.abc import AsyncIterator, Awaitable
from contextlib import AbstractAsyncContextManager

from aioquic.asyncio import QuicConnectionProtocol, connect
from aioquic.h3.connection import H3_ALPN, H3Connection
from aioquic.h3.events import DataReceived, HeadersReceived
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.events import ConnectionTerminated, HandshakeCompleted, QuicEvent, StreamReset

from check import BASE_URL, CA, KEY, MODEL, TIMEOUT, check, main, need

url = urllib.parse.urlsplit(BASE_URL)
need(url.scheme == "https", "BASE_URL must be https:// for HTTP/3")
HOST, PORT = url.hostname, url.port or 443
CHAT = {
    "model": MODEL,
    "messages": [{"role": "user", "content": "Describe the sea in three sentences."}],
    "max_tokens": 24,
    "temperature": 0,
}
tickets = []


class Http3(QuicConnectionProtocol):
    def __init__(self, *args: object, **kwargs: object) -> None:
        super().__init__(*args, **kwargs)
        self.http = H3Connection(self._quic)
        self.queues = {}
        self.resumed = False

    def quic_event_received(self, event: QuicEvent) -> None:
        if isinstance(event, HandshakeCompleted):
            self.resumed = event.session_resumed
        if isinstance(event, ConnectionTerminated):
            for q in self.queues.values():
                q.put_nowait(event)
        if isinstance(event, StreamReset) and event.stream_id in self.queues:
            self.queues[event.stream_id].put_nowait(event)
        for e in self.http.handle_event(event):
            if isinstance(e, (HeadersReceived, DataReceived)) and e.stream_id in self.queues:
                self.queues[e.stream_id].put_nowait(e)

    def send(self, method: str, path: str, body: bytes | None = None, key: str = KEY) -> int:
        i = self._quic.get_next_available_stream_id()
        self.queues[i] = asyncio.Queue()
        h = [
            (b":method", method.encode()),
            (b":scheme", b"https"),
            (b":authority", f"{HOST}:{PORT}".encode()),
            (b":path", (url.path.rstrip("/") + path).encode()),
            (b"authorization", f"Bearer {key}".encode()),
            (b"user-agent", b"aioquic"),
        ]
        if body is not None:
            h += [(b"content-type", b"application/json"), (b"content-length", str(len(body)).encode())]
        self.http.send_headers(i, h, end_stream=body is None)
        if body is not None:
            self.http.send_data(i, body, end_stream=True)
        self.transmit()
        return i

    def cancel(self, i: int) -> None:
        self._quic.stop_stream(i, 0x10C)  # H3_REQUEST_CANCELLED
        self.transmit()

    async def events(self, i: int) -> AsyncIterator[tuple[int, dict[str, str]] | bytes]:
        """Yields the status and headers of a response, then the chunks of its body."""
        while True:
            e = await asyncio.wait_for(self.queues[i].get(), TIMEOUT)
            if isinstance(e, HeadersReceived):
                h = {k.decode(): v.decode() for k, v in e.headers}
                if ":status" in h and int(h[":status"]) >= 200:
                    yield int(h[":status"]), h
            elif isinstance(e, DataReceived):
                yield e.data
            else:
                raise ConnectionError(f"the stream ended with {e}")
            if getattr(e, "stream_ended", False):
                return

    async def request(
        self, method: str, path: str, body: object = None, key: str = KEY
    ) -> tuple[int, dict[str, str], bytes]:
        i = self.send(method, path, None if body is None else json.dumps(body).encode(), key)
        status, head, data = 0, {}, b""
        async for e in self.events(i):
            if isinstance(e, tuple):
                status, head = e
            else:
                data += e
        return status, head, data


def open_connection(**more: object) -> AbstractAsyncContextManager[Http3]:
    c = QuicConfiguration(
        is_client=True,
        idle_timeout=15,
        alpn_protocols=H3_ALPN,
        server_name="localhost" if HOST == "127.0.0.1" else HOST,
        **more,
    )
    if CA:
        c.load_verify_locations(CA)
    else:
        c.verify_mode = ssl.CERT_NONE
    return connect(HOST, PORT, configuration=c, create_protocol=Http3, session_ticket_handler=tickets.append)


def run(f: Awaitable[object]) -> object:
    return asyncio.run(asyncio.wait_for(f, TIMEOUT * 2))


@check
def models() -> object:
    async def go() -> object:
        async with open_connection() as h:
            status, head, data = await h.request("GET", "/v1/models")
            need(status == 200, f"status {status}: {data[:200]}")
            need(json.loads(data)["data"], "no models")
            return f"status {status}, server {head.get('server')}"

    return run(go())


@check
def chat() -> object:
    async def go() -> object:
        async with open_connection() as h:
            status, _, data = await h.request("POST", "/v1/chat/completions", CHAT)
            need(status == 200, f"status {status}: {data[:200]}")
            return repr(json.loads(data)["choices"][0]["message"]["content"][:40])

    return run(go())


@check
def stream() -> object:
    async def go() -> object:
        async with open_connection() as h:
            i = h.send("POST", "/v1/chat/completions", json.dumps(CHAT | {"stream": True}).encode())
            text, times, kind = b"", [], ""
            async for e in h.events(i):
                if isinstance(e, tuple):
                    need(e[0] == 200, f"status {e[0]}")
                    kind = e[1].get("content-type", "")
                elif e:
                    text += e
                    times.append(time.monotonic())
            need(kind.startswith("text/event-stream"), f"content-type {kind}")
            events = [x for x in text.split(b"\n\n") if x.startswith(b"data:")]
            need(events[-1] == b"data: [DONE]", f"last event {events[-1]!r}")
            need(len(times) > 3, f"{len(events)} events came in only {len(times)} pieces: they were buffered")
            return f"{len(events)} events in {len(times)} pieces over {times[-1] - times[0]:.2f}s"

    return run(go())


@check
def parallel() -> object:
    async def go() -> object:
        async with open_connection() as h:
            all_ = await asyncio.gather(
                *[h.request("POST", "/v1/chat/completions", CHAT | {"max_tokens": 8}) for _ in range(6)]
            )
            need([a[0] for a in all_] == [200] * 6, [a[0] for a in all_])
            return "6 streams on one connection"

    return run(go())


@check
def reset_then_go_on() -> object:
    async def go() -> None:
        async with open_connection() as h:
            i = h.send("POST", "/v1/chat/completions", json.dumps(CHAT | {"stream": True, "max_tokens": 400}).encode())
            async for e in h.events(i):
                if isinstance(e, bytes) and e:
                    break
            h.cancel(i)
            status, _, _ = await h.request("GET", "/v1/models")
            need(status == 200, f"status {status} after a cancelled stream")

    return run(go())


@check
def large_body() -> object:
    async def go() -> object:
        async with open_connection() as h:
            status, _, data = await h.request(
                "POST", "/v1/chat/completions", CHAT | {"max_tokens": 2, "metadata": {"padding": "x" * 400_000}}
            )
            need(status in (200, 400, 413), f"status {status}: {data[:200]}")
            return f"400 kB sent, status {status}"

    return run(go())


@check
def bad_key() -> object:
    async def go() -> None:
        async with open_connection() as h:
            status, _, _ = await h.request("POST", "/v1/chat/completions", CHAT, key="sk-wrong")
        need(status == 401, f"status {status}")

    return run(go())


@check
def resumption() -> object:
    async def go() -> object:
        tickets.clear()
        async with open_connection() as h:
            await h.request("GET", "/v1/models")
            for _ in range(20):
                if tickets:
                    break
                await asyncio.sleep(0.05)
        need(tickets, "the server gave no session ticket")
        async with open_connection(session_ticket=tickets[-1]) as h:
            status, _, _ = await h.request("GET", "/v1/models")
            need(status == 200, f"status {status}")
            need(h.resumed, "the second handshake did not resume the session")
        return f"0-RTT allowed: {bool(tickets[-1].max_early_data_size)}"

    return run(go())


main("http3-aioquic")
