"""A mock upstream that spends as little CPU as it can. It runs as a process and prints its port.

It reads each request to its end, but parses only streaming ones. `POST /control` sets `chunks`, the length of a stream,
and `digest`, which replaces the answer with the digest of the request. Its response has the number of requests served.
`POST /mcp` is an MCP server with the tool `run`; only its tool calls are counted.
"""

import gc
import itertools
import json
import re
import select
import signal
import socket
import time
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass, field

from .responses import STREAM_END, STREAM_HEAD, Api, Chat, Gemini, Messages, Responses, WholeApi, mcp_response, response
from .wire import ANSWER, CHUNK_GAP_S, CHUNK_TOKENS, CONTENT_LENGTH, LAST_CHUNK, chunk_text, dechunk, digest

KEPT_BYTES = 4096
"""Longer bodies are counted and discarded, unless their digest is wanted."""
OUTPUT_TOKENS = 150
BYTES_PER_TOKEN = 5
CHAT, MESSAGES = Chat(), Messages()
BY_START: dict[bytes, WholeApi] = {
    b"POST /v1/mess": MESSAGES,
    b"POST /v1/resp": Responses(),
    b"POST /v1beta/": Gemini(),
}
"""The other APIs than chat, by a request's first 13 bytes."""
MCP_METHOD = re.compile(rb"\r\nmcp-method: *(\S+)", re.IGNORECASE)
MCP_ID = re.compile(rb'"id": *("[^"]*"|\d+)')


@dataclass(slots=True)
class Connection:
    """A gateway's connection, and the request that is arriving on it."""

    socket: socket.socket
    received: bytearray = field(default_factory=bytearray)
    discard: int = 0
    """Bytes that remain of a body that is not kept."""
    length: int = 0
    api: WholeApi = CHAT
    mcp: tuple[bytes, bytes] | None = None
    """The method and the id of an MCP request."""


class Mock:
    """The server. Its responses are small, so it writes them without waiting for the socket."""

    def __init__(self) -> None:
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=4096)
        self._poll = select.epoll()
        self._poll.register(self.listener, select.EPOLLIN)
        self._connections: dict[int, Connection] = {}
        self._scratch = memoryview(bytearray(1 << 18))
        self._completions: dict[tuple[WholeApi, int], bytes] = {}
        self._deltas: dict[Api, list[bytes]] = {}
        # When each stream is due, and its remaining writes. All have the same gap, so the queue stays sorted.
        self._due: deque[tuple[float, socket.socket, Iterator[bytes]]] = deque()
        self._digest = False
        self._served = 0

    def serve(self) -> None:
        """Serves until the process is ended."""
        while True:
            for descriptor, _ in self._poll.poll(max(0, self._due[0][0] - time.monotonic()) if self._due else -1):
                connection = self._connections.get(descriptor)
                if connection is None:
                    self._accept()
                    continue
                try:
                    self._read(connection)
                except OSError:
                    self._connections.pop(descriptor).socket.close()
            if self._due:
                self._continue_streams()

    def _accept(self) -> None:
        accepted = self.listener.accept()[0]
        accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._connections[accepted.fileno()] = Connection(accepted)
        self._poll.register(accepted, select.EPOLLIN)

    def _read(self, connection: Connection) -> None:
        count = connection.socket.recv_into(self._scratch)
        if not count:
            raise ConnectionResetError
        if connection.discard:
            connection.discard -= count
            if not connection.discard:
                self._complete(connection, connection.length)
            return
        received = connection.received
        received += self._scratch[:count]
        start = received.find(b"\r\n\r\n") + 4
        if start < 4:
            return
        connection.api = BY_START.get(bytes(received[:13]), CHAT)
        connection.mcp = None
        if received.startswith(b"POST /mcp") and (method := MCP_METHOD.search(received, 0, start)):
            if not (request_id := MCP_ID.search(received, start)):
                return
            connection.mcp = (bytes(method[1]), bytes(request_id[1]))
        if declared := CONTENT_LENGTH.search(received, 0, start):
            connection.length = int(declared[1])
            if (missing := start + connection.length - len(received)) > 0:
                if connection.length > KEPT_BYTES and not self._digest:
                    connection.discard = missing
                    received.clear()
                return
            self._respond(connection, received[start:])
        elif received.startswith(b"GET"):
            connection.socket.sendall(response({}))
        elif received.endswith(LAST_CHUNK):
            self._respond(connection, dechunk(received[start:]))
        else:
            return
        received.clear()

    def _respond(self, connection: Connection, body: bytes | bytearray) -> None:
        client, input_tokens = connection.socket, len(body) // BYTES_PER_TOKEN
        if connection.received.startswith(b"POST /control"):
            wanted = json.loads(body)
            self._digest = wanted.get("digest", False)
            texts = [chunk_text(number) for number in range(wanted.get("chunks", 0))]
            self._deltas = {each: [each.delta(text) for text in texts] for each in (CHAT, MESSAGES)}
            client.sendall(response(self._served))
        elif self._digest and not connection.mcp:
            self._served += 1
            client.sendall(connection.api.whole(digest(json.loads(body)), (input_tokens, OUTPUT_TOKENS)))
        elif len(body) <= KEPT_BYTES and b'"stream"' in body and (request := json.loads(body))["stream"]:
            self._served += 1
            api: Api = MESSAGES if connection.api is MESSAGES else CHAT
            usage = (input_tokens, len(self._deltas[api]) * CHUNK_TOKENS)
            client.sendall(STREAM_HEAD + api.opening(usage))
            writes = itertools.chain(self._deltas[api], [api.ending(usage, request) + STREAM_END])
            self._due.append((time.monotonic() + CHUNK_GAP_S, client, writes))
        else:
            self._complete(connection, len(body))

    def _complete(self, connection: Connection, request_bytes: int) -> None:
        if connection.mcp:
            self._served += connection.mcp[0] == b"tools/call"
            connection.socket.sendall(mcp_response(*connection.mcp))
            return
        kind = (connection.api, request_bytes)
        if kind not in self._completions:
            self._completions[kind] = connection.api.whole(ANSWER, (request_bytes // BYTES_PER_TOKEN, OUTPUT_TOKENS))
        self._served += 1
        connection.socket.sendall(self._completions[kind])

    def _continue_streams(self) -> None:
        now = time.monotonic()
        while self._due and self._due[0][0] <= now:
            due, client, writes = self._due.popleft()
            try:
                client.sendall(next(writes))
            except (OSError, StopIteration):
                continue
            self._due.append((due + CHUNK_GAP_S, client, writes))


if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    gc.disable()
    mock = Mock()
    print(mock.listener.getsockname()[1], flush=True)
    mock.serve()
