"""Serves an imitation over HTTP/1.1 on a free loopback port."""

import threading
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from .service import Refusal, Reply, Request, Service


@contextmanager
def serving(service: Service) -> Iterator[str]:
    """Yields the server's URL."""
    lock = threading.Lock()

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def handle(self) -> None:
            # Clients close as soon as they have read the last event.
            with suppress(ConnectionError):
                super().handle()

        def do_POST(self) -> None:
            content = self.rfile.read(int(self.headers.get("content-length", 0)))
            headers = {name.lower(): ",".join(self.headers.get_all(name, [])) for name in self.headers}
            with lock:
                try:
                    reply = service.handle(Request(self.path, headers, content))
                except (LookupError, TypeError, ValueError, AttributeError):
                    service.refusals.append(f"the imitation failed: {traceback.format_exc()}")
                    reply = service.error_reply(Refusal("The imitation failed."))
            self.send(reply)

        def send(self, reply: Reply) -> None:
            self.send_response(reply.status)
            for name, value in {"content-type": reply.content_type, **reply.headers}.items():
                self.send_header(name, value)
            self.send_header("transfer-encoding", "chunked")
            self.end_headers()
            for chunk in [*reply.chunks, b""]:
                self.wfile.write(b"%x\r\n%s\r\n" % (len(chunk), chunk))

        def log_message(self, format: str, *args: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.1,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
