"""HTTP/1.1 clients on bare sockets, cheap enough that one process keeps thousands of requests a second on schedule."""

import json
import random
import re
import select
import socket
import time
from collections import Counter, defaultdict, deque
from dataclasses import dataclass
from urllib.parse import urlparse

from . import catalog
from .mesh import Node
from .model_server import WORDS

TIMEOUT_S = 5
MAX_CONNECTIONS = 8_000
FLOOD, QUIET, RECONNECTING, UNKNOWN = range(4)
"""Numbers of keys. The second connects before the load, the third for each request; the last is not in the catalog."""
CONTENT_LENGTH = re.compile(rb"content-length: (\d+)")


@dataclass(slots=True)
class Result:
    """One request. Status 0 means no response in time."""

    key: int
    status: int
    ended: float
    took: float


@dataclass(slots=True)
class _Call:
    key: int
    port: int
    connection: socket.socket
    began: float
    unsent: bytes
    received: bytes = b""
    is_open: bool = True

    def advance(self) -> int | None:
        """Writes or reads once, and returns the status when the call has ended."""
        try:
            if self.unsent:
                self.unsent = self.unsent[self.connection.send(self.unsent) :]
                return None
            if not (more := self.connection.recv(65_536)):
                return 0
        except BlockingIOError:
            return None
        except OSError:
            return 0
        self.received += more
        head, has_head, body = self.received.partition(b"\r\n\r\n")
        length = CONTENT_LENGTH.search(head)
        is_whole = len(body) >= int(length[1]) if length else body.endswith(b"0\r\n\r\n")
        return int(head[9:12]) if has_head and is_whole else None


class Clients:
    """Sends unique prompts to random edges over reused connections. An instance runs one load."""

    def __init__(self, edges: list[Node], model: str, words: int = 0, quiet: tuple[int, ...] = (QUIET,)) -> None:
        self.results: list[Result] = []
        self.quiet = quiet
        self._ports = [urlparse(edge.url or "").port or 0 for edge in edges]
        self._idle: dict[tuple[int, int], list[socket.socket]] = defaultdict(list)
        self._running: dict[int, _Call] = {}
        self._by_age: deque[_Call] = deque()
        self._events = select.epoll()
        # The model server counts joined words as one, so it is not the bottleneck.
        text = "Ticket load: NUMBER " + "_".join(random.choices(WORDS, k=words))
        self._body = json.dumps({"model": model, "messages": [{"role": "user", "content": text}]}).encode()

    def _start(self, key: int) -> None:
        port, body = random.choice(self._ports), self._body.replace(b"NUMBER", b"%d" % random.getrandbits(40), 1)
        if idle := self._idle[port, key]:
            connection = idle.pop()
        else:
            connection = socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection.connect_ex(("127.0.0.1", port))
        head = f"POST /v1/chat/completions HTTP/1.1\r\nhost: edge\r\nauthorization: Bearer {catalog.secret(key)}\r\n"
        head += f"content-type: application/json\r\ncontent-length: {len(body)}\r\n\r\n"
        call = self._running[connection.fileno()] = _Call(key, port, connection, time.monotonic(), head.encode() + body)
        self._by_age.append(call)
        self._events.register(connection, select.EPOLLOUT)

    def _end(self, call: _Call, status: int) -> None:
        call.is_open, now = False, time.monotonic()
        del self._running[call.connection.fileno()]
        self._events.unregister(call.connection)
        if status and call.key != RECONNECTING:
            self._idle[call.port, call.key].append(call.connection)
        else:
            call.connection.close()
        self.results.append(Result(call.key, status, now, now - call.began))

    def _poll(self) -> None:
        for descriptor, event in self._events.poll(0.002):
            call = self._running[descriptor]
            if (status := call.advance()) is not None:
                self._end(call, status)
            elif event & select.EPOLLOUT and not call.unsent:
                self._events.modify(descriptor, select.EPOLLIN)
        while self._by_age and (not self._by_age[0].is_open or self._by_age[0].began + TIMEOUT_S < time.monotonic()):
            if (call := self._by_age.popleft()).is_open:
                self._end(call, 0)

    def _finish(self, since: float, until: float) -> float:
        while self._running:
            self._poll()
        for idle in self._idle.values():
            for connection in idle:
                connection.close()
        self._events.close()
        return sum(one.status == 200 and since <= one.ended < until for one in self.results) / (until - since)

    def closed_loop(self, workers: int, seconds: float, key: int = FLOOD) -> float:
        """Returns the answers a second that workers get who each wait for their response."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            for _worker in range(workers - len(self._running)):
                self._start(key)
            self._poll()
        return self._finish(end - seconds * 0.8, end)

    def open_loop(self, per_s: float, seconds: float) -> float:
        """Returns the answers a second, from the time at which the first clients give up."""
        flood = [(random.uniform(0, seconds), FLOOD) for _ in range(int(per_s * seconds))]
        arrivals = deque(sorted(flood + [(float(at), key) for at in range(int(seconds)) for key in self.quiet]))
        for port in self._ports:
            self._idle[port, QUIET] = [socket.create_connection(("127.0.0.1", port)) for _ in range(TIMEOUT_S)]
            for connection in self._idle[port, QUIET]:
                connection.settimeout(0)
        began = time.monotonic()
        while arrivals:
            now = time.monotonic()
            while arrivals and began + arrivals[0][0] <= now:
                _at, key = arrivals.popleft()
                if key == FLOOD and len(self._running) >= MAX_CONNECTIONS:
                    self.results.append(Result(key, 0, now, 0))
                else:
                    self._start(key)
            self._poll()
        return self._finish(began + TIMEOUT_S, began + seconds)

    def statuses(self, key: int) -> Counter[int]:
        """The responses that one tenant got."""
        return Counter(one.status for one in self.results if one.key == key)
