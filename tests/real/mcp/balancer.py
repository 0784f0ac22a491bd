"""A proxy that sends each request to the next edge. It adds the key, for which the conformance suite has no option."""

import contextlib
import http.client
import itertools
from http.server import BaseHTTPRequestHandler


def round_robin(edges: list[str], key: str) -> type[BaseHTTPRequestHandler]:
    turns = itertools.cycle(edges)

    class Handler(BaseHTTPRequestHandler):
        def log_message(self, format: str, *args: object) -> None:
            pass

        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["content-length"] or 0))
            edge = http.client.HTTPConnection(next(turns).removeprefix("http://"))
            with contextlib.closing(edge), contextlib.suppress(ConnectionError, http.client.IncompleteRead):
                edge.request(self.command, self.path, body, {**self.headers, "authorization": f"Bearer {key}"})
                response = edge.getresponse()
                self.send_response_only(response.status)
                for name, value in response.getheaders():
                    if name not in ("transfer-encoding", "connection", "keep-alive"):
                        self.send_header(name, value)
                self.end_headers()
                while chunk := response.read1():
                    self.wfile.write(chunk)

        do_GET = do_DELETE = do_POST

    return Handler
