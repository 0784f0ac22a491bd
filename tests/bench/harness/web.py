"""An HTTP client that uses no proxy, and an HTTP/1.1 server that calls a function for each request."""

import contextlib
import http.client
import io
import itertools
import json
import socket
import ssl
import subprocess
import threading
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Self
from urllib.parse import urlsplit

Json = dict[str, Any]
ANY_METHOD = ("GET", "POST", "DELETE")
FRAMING_HEADERS = ("connection", "content-length", "keep-alive", "transfer-encoding")


@dataclass(frozen=True)
class Request:
    """A request as a server received it. Header names are in lower case, here and in responses."""

    method: str
    target: str
    headers: dict[str, str]
    body: bytes

    @property
    def path(self) -> str:
        """The target without its query."""
        return self.target.partition("?")[0]

    def json(self) -> Json:
        """The parsed body."""
        return dict(json.loads(self.body))


@dataclass(frozen=True)
class Response:
    """A complete response."""

    status: int = 200
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)

    @property
    def text(self) -> str:
        """The decoded body."""
        return self.body.decode()

    def json(self) -> Any:  # noqa: ANN401 - the shape depends on the request
        """The parsed body."""
        return json.loads(self.body)


@dataclass(frozen=True)
class Stream:
    """A response whose chunks are written as they are produced."""

    chunks: Iterable[bytes]
    status: int = 200
    headers: dict[str, str] = field(default_factory=lambda: {"content-type": "text/event-stream"})


Handler = Callable[[Request], Response | Stream]


def json_response(value: object, status: int = 200, headers: Mapping[str, str] | None = None) -> Response:
    """A response with `value` as compact JSON."""
    body = json.dumps(value, separators=(",", ":")).encode()
    return Response(status, body, {"content-type": "application/json", **(headers or {})})


def event(data: Json | str, name: str | None = None) -> bytes:
    """One server-sent event."""
    heading = f"event: {name}\n" if name else ""
    return f"{heading}data: {data if isinstance(data, str) else json.dumps(data)}\n\n".encode()


def chunk(data: bytes) -> bytes:
    """One chunk of a chunked body. An empty one ends it."""
    return b"%x\r\n%s\r\n" % (len(data), data)


def fetch(
    url: str,
    body: Json | bytes | None = None,
    key: str = "",
    headers: Mapping[str, str] | None = None,
    timeout_s: float = 120,
) -> Response:
    """One request on a new connection: a POST if it has a body. Raises OSError if it gets no complete response."""
    address = urlsplit(url)
    sent = {"content-type": "application/json"}
    if key:
        sent["authorization"] = f"Bearer {key}"
    raw = json.dumps(body).encode() if isinstance(body, dict) else body
    target = url.removeprefix(f"http://{address.netloc}") or "/"
    with contextlib.closing(http.client.HTTPConnection(address.netloc, timeout=timeout_s)) as connection:
        try:
            connection.request("GET" if raw is None else "POST", target, raw, sent | dict(headers or {}))
            response = connection.getresponse()
            return Response(response.status, response.read(), _by_lower_name(response.getheaders()))
        except http.client.HTTPException as error:
            raise ConnectionError(repr(error)) from error


def is_ok(url: str, key: str = "") -> bool:
    """Whether a GET gets 200."""
    try:
        return fetch(url, key=key).status == 200
    except OSError:
        return False


def round_robin(urls: list[str], headers: Mapping[str, str] | None = None) -> Handler:
    """A proxy that sends each request to the next server, with further headers, and streams the response."""
    addresses = itertools.cycle([urlsplit(url).netloc for url in urls])

    def forward(request: Request) -> Response | Stream:
        connection = http.client.HTTPConnection(next(addresses))
        sent = _without_framing(request.headers) | dict(headers or {})
        connection.request(request.method, request.target, request.body, sent)
        response = connection.getresponse()
        received = _without_framing(_by_lower_name(response.getheaders()))

        def read() -> Iterator[bytes]:
            with contextlib.closing(connection), contextlib.suppress(http.client.IncompleteRead):
                yield from iter(response.read1, b"")

        if response.length is None:
            return Stream(read(), response.status, received)
        return Response(response.status, b"".join(read()), received)

    return forward


def _by_lower_name(pairs: Iterable[tuple[str, str]]) -> dict[str, str]:
    headers: dict[str, str] = {}
    for name, value in pairs:
        earlier = headers.get(name.lower())
        headers[name.lower()] = value if earlier is None else f"{earlier},{value}"
    return headers


def _without_framing(headers: dict[str, str]) -> dict[str, str]:
    return {name: value for name, value in headers.items() if name not in FRAMING_HEADERS}


def server_tls(certificate: Path | str, key: Path | str) -> ssl.SSLContext:
    """The TLS settings of a server."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    return context


def self_signed(certificate: Path, name: str = "IP:127.0.0.1") -> ssl.SSLContext:
    """Writes a certificate for `name`, which clients can trust as it is, and returns the settings of its server."""
    key = certificate.with_suffix(".key")
    options = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=server"
    options += f" -addext subjectAltName={name} -addext basicConstraints=critical,CA:FALSE"
    command = ["openssl", "req", "-x509", *options.split(), "-keyout", str(key), "-out", str(certificate)]
    subprocess.run(command, check=True, capture_output=True)
    return server_tls(certificate, key)


class Server(ThreadingHTTPServer):
    """Serves in threads of its own, until its `with` block or the script ends.

    Requests with other `methods` get 405. If the handler raises OSError, the connection closes without a response.
    With `tunnel_tls`, the server is also an HTTPS proxy that ends each tunnel itself, and forwards nothing.
    """

    request_queue_size = 1024

    def __init__(
        self,
        handler: Handler,
        methods: Collection[str] = ("POST",),
        *,
        host: str = "127.0.0.1",
        port: int = 0,
        tls: ssl.SSLContext | None = None,
        tunnel_tls: ssl.SSLContext | None = None,
    ) -> None:
        self.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        super().__init__((host, port), _Connection)
        self.handler = handler
        self.methods = methods
        self.tunnel_tls = tunnel_tls
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        address = f"[{host}]" if ":" in host else host
        self.url = f"{'https' if tls else 'http'}://{address}:{self.server_port}"
        self._thread = threading.Thread(target=self.serve_forever, daemon=True)
        self._thread.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.shutdown()
        self.server_close()

    def join(self) -> None:
        """Blocks while it serves, for a script that is only a server."""
        self._thread.join()


class _Connection(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Server

    def handle(self) -> None:
        # Clients close as soon as they have read enough, and a gateway that stops resets its connections.
        with contextlib.suppress(OSError):
            super().handle()

    def do_CONNECT(self) -> None:
        if self.server.tunnel_tls is None:
            self.send_error(405)
            return
        self.send_response(200)
        self.end_headers()
        self.close_connection = True
        with self.server.tunnel_tls.wrap_socket(self.connection, server_side=True) as tunnel:
            _Connection(tunnel, self.client_address, self.server)

    def do_POST(self) -> None:
        headers = _by_lower_name(self.headers.items())
        request = Request(self.command, self.path, headers, _read_body(self.rfile, headers))
        response = self.server.handler(request) if self.command in self.server.methods else Response(405)
        self.send_response_only(response.status)
        for name, value in response.headers.items():
            self.send_header(name, value)
        if isinstance(response, Response):
            self.send_header("content-length", str(len(response.body)))
            self.end_headers()
            self.wfile.write(response.body)
            return
        self.send_header("transfer-encoding", "chunked")
        self.end_headers()
        for data in filter(None, response.chunks):
            self.wfile.write(chunk(data))
        self.wfile.write(chunk(b""))

    do_GET = do_DELETE = do_POST

    def log_message(self, format: str, *args: object) -> None:
        pass


def _read_body(file: io.BufferedIOBase, headers: dict[str, str]) -> bytes:
    if "transfer-encoding" not in headers:
        return file.read(int(headers.get("content-length", 0)))
    parts = []
    while length := int(file.readline().split(b";")[0] or b"0", 16):
        parts.append(file.read(length))
        file.readline()
    file.readline()
    return b"".join(parts)
