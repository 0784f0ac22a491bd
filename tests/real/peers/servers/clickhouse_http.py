"""A minimal ClickHouse HTTP interface over chDB, which is the ClickHouse engine as a Python module.

It supports what Portolan sends: a POST with the statement in the body, settings in the query string, and credentials
in X-ClickHouse-User and X-ClickHouse-Key. Statements run one at a time.

Usage: clickhouse_http.py PORT DATA_FOLDER PASSWORD
"""

import re
import sys
import tempfile
import threading
import urllib.parse
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from chdb import session

PORT, DATA, PASSWORD = sys.argv[1:]
INSERT = re.compile(rb"\s*(insert\s+into\s.*?)\s+format\s+(\w+)\n", re.IGNORECASE)
FORMAT = re.compile(r"\bformat\s+(\w+)\s*$", re.IGNORECASE)

database = session.Session(f"{DATA}/db")
lock = threading.Lock()


def quote(value: str) -> str:
    return "'" + value.replace("\\", "\\\\").replace("'", "\\'") + "'"


def query(sql: str, output_format: str, settings: dict[str, str]) -> bytes:
    """Runs one statement. The settings apply to that statement only."""
    with lock:
        if settings:
            database.query("SET " + ", ".join(f"{name} = {quote(value)}" for name, value in settings.items()))
        try:
            result = database.query(sql, output_format)
            return b"" if result is None else result.bytes()
        finally:
            if settings:
                database.query("SET " + ", ".join(f"{name} = DEFAULT" for name in settings))


def execute(body: bytes, settings: dict[str, str]) -> bytes:
    if insert := INSERT.match(body):
        with tempfile.NamedTemporaryFile(dir=DATA) as rows:
            rows.write(body[insert.end() :])
            rows.flush()
            sql = f"{insert[1].decode()} FROM INFILE {quote(rows.name)} FORMAT {insert[2].decode()}"
            return query(sql, "TabSeparated", settings)
    sql = body.decode().strip().rstrip(";")
    if output_format := FORMAT.search(sql):
        return query(sql[: output_format.start()], output_format[1], settings)
    return query(sql, "TabSeparated", settings)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def respond(self, status: int, body: bytes) -> None:
        self.send_response(status)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self) -> None:
        self.respond(200, b"Ok.\n")

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        if (self.headers.get("x-clickhouse-user", "default"), self.headers.get("x-clickhouse-key", "")) != (
            "default",
            PASSWORD,
        ):
            self.respond(403, b"Code: 516. DB::Exception: Authentication failed. (AUTHENTICATION_FAILED)\n")
            return
        settings = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(self.path).query))
        # This is a parameter of the HTTP interface, and every response here is buffered.
        settings.pop("wait_end_of_query", None)
        try:
            result = execute(body, settings)
        except Exception as error:  # noqa: BLE001 - chDB has no single type for the engine's errors.
            self.respond(500, f"{error}\n".encode())
        else:
            self.respond(200, result)


ThreadingHTTPServer(("127.0.0.1", int(PORT)), Handler).serve_forever()
