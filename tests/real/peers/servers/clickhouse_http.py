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

from chdb import session

from harness.web import Request, Response, Server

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


def handle(request: Request) -> Response:
    if request.method == "GET":
        return Response(200, b"Ok.\n")
    user = request.headers.get("x-clickhouse-user", "default")
    if user != "default" or request.headers.get("x-clickhouse-key", "") != PASSWORD:
        return Response(403, b"Code: 516. DB::Exception: Authentication failed. (AUTHENTICATION_FAILED)\n")
    settings = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(request.target).query))
    # This is a parameter of the HTTP interface, and every response here is buffered.
    settings.pop("wait_end_of_query", None)
    try:
        return Response(200, execute(request.body, settings))
    except Exception as error:  # noqa: BLE001 - chDB has no single type for the engine's errors.
        return Response(500, f"{error}\n".encode())


Server(handle, ("GET", "POST"), port=int(PORT)).join()
