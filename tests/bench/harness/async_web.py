"""An HTTP/1.1 server on asyncio, for thousands of open requests. A client that disconnects cancels its handler."""

import asyncio
import functools
import threading
from collections.abc import Awaitable, Callable, Coroutine
from http import HTTPStatus
from typing import TypeVar, cast

from .web import Request, Response, chunk

T = TypeVar("T")
STREAM_HEAD = b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\ntransfer-encoding: chunked\r\n\r\n"


@functools.cache
def event_loop() -> asyncio.AbstractEventLoop:
    """The loop that all servers of this process share. It runs in a thread of its own."""
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return loop


def run(work: Coroutine[None, None, T]) -> T:
    """Runs `work` on that loop, and waits for its result."""
    return asyncio.run_coroutine_threadsafe(work, event_loop()).result()


class Responder:
    """Writes the response to one request: whole, or as a stream of events."""

    def __init__(self, transport: asyncio.Transport) -> None:
        self._transport = transport
        self._head = STREAM_HEAD

    def send(self, response: Response) -> None:
        """Writes a complete response."""
        head = f"HTTP/1.1 {response.status} {HTTPStatus(response.status).phrase}\r\n"
        head += "".join(f"{name}: {value}\r\n" for name, value in response.headers.items())
        self._transport.write(f"{head}content-length: {len(response.body)}\r\n\r\n".encode() + response.body)

    def stream(self, *events: bytes) -> None:
        """Writes each event as a chunk, the first after the head of the response."""
        for data in events:
            self._transport.write(self._head + chunk(data))
            self._head = b""

    def end_stream(self) -> None:
        """Ends the body."""
        self.stream(b"")


AsyncHandler = Callable[[Request, Responder], Awaitable[None]]


class AsyncServer:
    """Listens on loopback until it is closed or the script ends."""

    def __init__(self, handler: AsyncHandler, port: int = 0) -> None:
        self._transports: set[asyncio.Transport] = set()
        accept = functools.partial(_Connection, handler, self._transports)
        self._listener = run(event_loop().create_server(accept, "127.0.0.1", port, backlog=4096))
        self.port: int = self._listener.sockets[0].getsockname()[1]
        self.url = f"http://127.0.0.1:{self.port}"

    def close(self) -> None:
        """Stops listening and ends all connections, as a crash does."""

        async def close_all() -> None:
            self._listener.close()
            for transport in self._transports:
                transport.close()

        run(close_all())


class _Connection(asyncio.Protocol):
    def __init__(self, handler: AsyncHandler, transports: set[asyncio.Transport]) -> None:
        self._handler = handler
        self._transports = transports
        self._reader = asyncio.StreamReader()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._transports.add(self._transport)
        self._task = asyncio.create_task(self._serve())

    def data_received(self, data: bytes) -> None:
        self._reader.feed_data(data)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transports.discard(self._transport)
        self._task.cancel()

    async def _serve(self) -> None:
        try:
            while True:
                await self._handler(await self._read_request(), Responder(self._transport))
        except Exception as error:  # noqa: BLE001 - nothing awaits this task, so its failure would go unnoticed
            event_loop().call_exception_handler({"message": "a request failed", "exception": error})
            self._transport.close()

    async def _read_request(self) -> Request:
        first, *lines = (await self._reader.readuntil(b"\r\n\r\n")).decode("latin-1").strip().split("\r\n")
        method, target, _version = first.split()
        headers = {name.lower(): value.strip() for name, _, value in (line.partition(":") for line in lines)}
        if "transfer-encoding" not in headers:
            body = await self._reader.readexactly(int(headers.get("content-length", 0)))
            return Request(method, target, headers, body)
        parts: list[bytes] = []
        while not parts or parts[-1]:
            parts.append(await self._reader.readexactly(int(await self._reader.readline(), 16)))
            await self._reader.readline()
        return Request(method, target, headers, b"".join(parts))
