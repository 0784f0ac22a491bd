# mypy: disable-error-code="import-not-found"
"""An HTTP/3 load generator, run with aioquic's interpreter: `python -m proxies.http3 PORT CA KEY BODY_FILE REQUESTS`.

It keeps 32 requests in progress on one connection, and fails unless every response is the mock's answer.
"""

import select
import socket
import sys
import time
from collections import defaultdict
from pathlib import Path

from aioquic.h3.connection import H3_ALPN, H3Connection
from aioquic.h3.events import DataReceived, HeadersReceived
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.connection import QuicConnection
from aioquic.quic.events import ConnectionTerminated, HandshakeCompleted, StreamReset

from .wire import ANSWER

IN_PROGRESS = 32


class Client:
    """One QUIC connection to a loopback port."""

    def __init__(self, port: int, ca: str) -> None:
        configuration = QuicConfiguration(alpn_protocols=H3_ALPN, server_name="localhost", idle_timeout=30)
        configuration.load_verify_locations(ca)
        self._address = ("127.0.0.1", port)
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.connect(self._address)
        self._quic = QuicConnection(configuration=configuration)
        self._quic.connect(self._address, time.monotonic())
        self._http = H3Connection(self._quic)
        self._bodies: dict[int, bytes] = defaultdict(bytes)
        self._connected = False
        self._answered = 0

    def run(self, key: str, body: bytes, requests: int) -> None:
        """Sends the requests, and closes the connection."""
        head = {":method": "POST", ":scheme": "https", ":authority": "localhost", ":path": "/v1/chat/completions"}
        head |= {"authorization": f"Bearer {key}", "content-type": "application/json", "content-length": str(len(body))}
        headers, sent = [(name.encode(), value.encode()) for name, value in head.items()], 0
        while self._answered < requests:
            while self._connected and sent < min(requests, self._answered + IN_PROGRESS):
                stream = self._quic.get_next_available_stream_id()
                self._http.send_headers(stream, headers)
                self._http.send_data(stream, body, end_stream=True)
                sent += 1
            self._transmit()
            self._receive()
            self._handle_events()
        self._quic.close()
        self._transmit()

    def _transmit(self) -> None:
        for datagram, _ in self._quic.datagrams_to_send(time.monotonic()):
            self._socket.send(datagram)

    def _receive(self) -> None:
        timer = self._quic.get_timer() or 0
        wait_s = max(0.0, timer - time.monotonic())
        while select.select([self._socket], [], [], wait_s)[0]:
            self._quic.receive_datagram(self._socket.recv(65536), self._address, time.monotonic())
            wait_s = 0
        if time.monotonic() >= timer:
            self._quic.handle_timer(time.monotonic())

    def _handle_events(self) -> None:
        while event := self._quic.next_event():
            if isinstance(event, ConnectionTerminated | StreamReset):
                raise SystemExit(f"the connection failed: {event}")
            self._connected |= isinstance(event, HandshakeCompleted)
            for part in self._http.handle_event(event):
                if isinstance(part, HeadersReceived) and (b":status", b"200") not in part.headers:
                    raise SystemExit(f"unexpected response: {part.headers}")
                if isinstance(part, DataReceived):
                    self._bodies[part.stream_id] += part.data
                if isinstance(part, HeadersReceived | DataReceived) and part.stream_ended:
                    if ANSWER.encode() not in (body := self._bodies.pop(part.stream_id, b"")):
                        raise SystemExit(f"unexpected response: {body[:300]!r}")
                    self._answered += 1


if __name__ == "__main__":
    Client(int(sys.argv[1]), sys.argv[2]).run(sys.argv[3], Path(sys.argv[4]).read_bytes(), int(sys.argv[5]))
