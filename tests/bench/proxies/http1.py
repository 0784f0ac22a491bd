"""The HTTP/1.1 load generator: a closed loop, a fixed rate, and parallel streams. It checks every response."""

import contextlib
import itertools
import json
import select
import socket
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field

from .system import MeasurementError, require
from .wire import ANSWER, CHUNK_MARK, CONTENT_LENGTH, LAST_CHUNK, chunk_text, dechunk
from .workloads import SERIAL

TIMEOUT_S = 60
"""A load fails if none of its connections makes progress for this long."""
BACKLOG_S = 2
"""Time after the end of a fixed-rate load in which late requests are still sent."""
STREAMS_OPENED_PER_S = 400
_ANSWER = ANSWER.encode()
_serials = itertools.count()


@dataclass(slots=True)
class Connection:
    """One keep-alive connection with at most one request in progress."""

    socket: socket.socket
    unsent: list[bytes | memoryview] = field(default_factory=list)
    blocked: bool = False
    received: bytes = b""
    turn: int = 0
    serial: bytes = b""
    began: float = 0


def _unexpected(response: bytes) -> MeasurementError:
    head, _, body = response.partition(b"\r\n\r\n")
    return MeasurementError(f"unexpected response: {head[:30]!r}, {body[:400]!r}")


def _stream_text(response: bytes) -> str:
    """The text of a complete stream in OpenAI's or Anthropic's format."""
    lines = dechunk(response.partition(b"\r\n\r\n")[2]).splitlines()
    *events, last = [line[5:].strip() for line in lines if line.startswith(b"data:")]
    require(last == b"[DONE]" or b'"message_stop"' in last, f"a stream ended with {last[:300]!r}")
    deltas = [(event.get("choices") or [event])[0].get("delta", {}) for event in map(json.loads, events)]
    return "".join(delta.get("content") or delta.get("text") or "" for delta in deltas)


class Load:
    """Sends `bodies` in turn on each connection, and uses `keys` in turn across all of them."""

    def __init__(self, port: int, path: str, bodies: list[bytes], keys: Sequence[str], headers: str = "") -> None:
        self.completed = 0
        self.serials: Iterator[int] = _serials
        """The numbers that replace `SERIAL`. By default no two conversations have the same."""
        self._port = port
        head = f"POST {path} HTTP/1.1\r\nhost: 127.0.0.1:{port}\r\ncontent-type: application/json\r\n{headers}"
        head += "anthropic-version: 2023-06-01\r\n" if path == "/v1/messages" else ""
        self._heads = itertools.cycle([f"{head}authorization: Bearer {key}\r\n".encode() for key in keys])
        self._turns = [(b"content-length: %d\r\n\r\n%b" % (len(body), body)).split(SERIAL.encode()) for body in bodies]
        self._poll = select.epoll()
        self._connections: dict[int, Connection] = {}

    def close(self) -> None:
        """Closes all connections."""
        for connection in self._connections.values():
            connection.socket.close()
        self._poll.close()

    def connect(self, count: int) -> list[Connection]:
        """Opens more connections."""
        opened = [Connection(socket.create_connection(("127.0.0.1", self._port), TIMEOUT_S)) for _ in range(count)]
        for connection in opened:
            connection.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection.socket.setblocking(False)
            self._connections[connection.socket.fileno()] = connection
            self._poll.register(connection.socket, select.EPOLLIN)
        return opened

    def _send(self, connection: Connection) -> None:
        if connection.turn == 0:
            connection.serial = b"%012d" % next(self.serials)
        pieces = self._turns[connection.turn]
        connection.turn = (connection.turn + 1) % len(self._turns)
        connection.unsent = [next(self._heads), *[connection.serial] * (2 * len(pieces) - 1)]
        connection.unsent[1::2] = pieces
        self._flush(connection)

    def _flush(self, connection: Connection) -> None:
        unsent = connection.unsent
        try:
            sent = connection.socket.sendmsg(unsent)
        except BlockingIOError:
            sent = 0
        while unsent and sent >= len(unsent[0]):
            sent -= len(unsent.pop(0))
        if unsent:
            unsent[0] = memoryview(unsent[0])[sent:]
        if connection.blocked != bool(unsent):
            connection.blocked = bool(unsent)
            self._poll.modify(connection.socket, select.EPOLLIN | (select.EPOLLOUT if unsent else 0))

    def _arrivals(self, wait_s: float | None) -> Iterator[tuple[Connection, bytes]]:
        """Waits for data, for at most `wait_s` if that is given."""
        if wait_s is None:
            events = self._poll.poll(TIMEOUT_S)
            require(events, f"no response for {TIMEOUT_S} s")
        else:
            # The timeout of `select` is in microseconds, and that of `epoll` in milliseconds.
            events = self._poll.poll(0) if select.select([self._poll], [], [], max(0, wait_s))[0] else []
        for descriptor, ready in events:
            connection = self._connections[descriptor]
            if ready == select.EPOLLOUT:
                self._flush(connection)
            elif data := connection.socket.recv(65536):
                yield connection, data
            else:
                raise MeasurementError(f"the gateway closed a connection after {connection.received[-300:]!r}")

    def _is_answered(self, connection: Connection, data: bytes) -> bool:
        """Adds `data` to a response. Once that is complete, it must have status 200 and the mock's answer."""
        response = connection.received = connection.received + data
        start = response.find(b"\r\n\r\n") + 4
        if start < 4:
            return False
        if declared := CONTENT_LENGTH.search(response, 0, start):
            if len(response) < start + int(declared[1]):
                return False
        elif response.endswith(LAST_CHUNK):
            response = response[:start] + dechunk(response[start:])
        else:
            return False
        if not response.startswith(b"HTTP/1.1 200") or _ANSWER not in response:
            raise _unexpected(response)
        connection.received = b""
        self.completed += 1
        return True

    def closed_loop(self, seconds: float, at_least: int = 0) -> None:
        """Keeps every open connection busy. Each ends after its last turn, so that only whole conversations count."""
        deadline, enough, busy = time.monotonic() + seconds, self.completed + at_least, len(self._connections)
        for connection in self._connections.values():
            self._send(connection)
        while busy:
            more = time.monotonic() < deadline or self.completed < enough
            for connection, data in self._arrivals(None):
                if self._is_answered(connection, data):
                    if more or connection.turn:
                        self._send(connection)
                    else:
                        busy -= 1

    def fixed_rate(self, rate: float, seconds: float, record: Callable[[float], None]) -> None:
        """Records each latency from the request's scheduled start, so that a stall cannot hide by slowing the load."""
        idle, began = deque(self._connections.values()), time.monotonic()
        sent, total = 0, int(rate * seconds)
        progress = began
        while sent < total or len(idle) < len(self._connections):
            now = time.monotonic()
            require(now < progress + TIMEOUT_S, f"no response for {TIMEOUT_S} s")
            while idle and sent < total and began + sent / rate <= now:
                idle[0].began = began + sent / rate
                self._send(idle.popleft())
                sent += 1
            wait_s = began + sent / rate - time.monotonic() if idle and sent < total else None
            for connection, data in self._arrivals(wait_s):
                if self._is_answered(connection, data):
                    progress = time.monotonic()
                    record(progress - connection.began)
                    idle.append(connection)
            if now > began + seconds + BACKLOG_S:
                total = sent

    def streams(self, count: int, chunks: int, window: contextlib.AbstractContextManager[object]) -> int:
        """Runs parallel streams. `window` is entered while all are open; returns the chunks that arrived in it."""
        pieces: dict[int, list[bytes]] = {}
        ended: list[bytes] = []
        began, opened, counted, mark = time.monotonic(), 0, 0, CHUNK_MARK.encode()
        with contextlib.ExitStack() as measuring:
            while len(ended) < count:
                if opened < count and began + opened / STREAMS_OPENED_PER_S <= time.monotonic():
                    self._send(self.connect(1)[0])
                    opened += 1
                wait_s = began + opened / STREAMS_OPENED_PER_S - time.monotonic() if opened < count else None
                for connection, data in self._arrivals(wait_s):
                    if (own := pieces.get(id(connection))) is None:
                        if not data.startswith(b"HTTP/1.1 200"):
                            raise _unexpected(data)
                        own = pieces[id(connection)] = []
                        if len(pieces) == count:
                            require(not ended, "the first stream ended before the last one began")
                            measuring.enter_context(window)
                    own.append(data)
                    if len(pieces) == count and not ended:
                        counted += data.count(mark)
                    if data.endswith(b"\n\r\n") and b"".join(own[-3:]).endswith(LAST_CHUNK):
                        ended.append(b"".join(own))
                        measuring.close()
        expected = "".join(map(chunk_text, range(chunks)))
        require(all(_stream_text(response) == expected for response in ended), "a stream's text is not the mock's")
        self.completed += count
        return counted
