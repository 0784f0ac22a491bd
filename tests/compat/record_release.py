"""Freezes what a release from 0.3 on writes, into a new directory.

    PYTHONPATH=tests/bench python3 tests/compat/record_release.py path/to/portolan LEVEL OUT [mesh|bucket]

The part `mesh` takes the steps of `record_level_2.py`, with the `catalog.yaml` of each level up to the release's added,
and their features in use. The same central node then saves `usage.pending`, and moves its usage to ClickHouse.
The part `bucket` uses the real clock, because the store checks the time of each signature.
Needs Debian's `faketime`; installs SeaweedFS and ClickHouse.
"""

import argparse
import json
import signal
import sqlite3
import tarfile
import threading
from contextlib import closing
from http.server import ThreadingHTTPServer
from io import BytesIO
from pathlib import Path
from urllib.parse import quote

import record_level_2 as level_2
from record import ACME, CRASHED, call
from record_level_2 import CHAT, SPEND, Mock, admin, write_archive

from harness.catalog import chat
from harness.checks import wait_for
from harness.clickhouse import ClickHouse, post, wait_until_in_use
from harness.cluster import Cluster
from harness.mesh import Node, request
from harness.seaweedfs import SeaweedFS
from harness.web import Json

MASKED = "sk-compat-masked-000000000000000000"
NOT_EXPORTED = level_2.NOT_EXPORTED | {
    *("sign_in.client_secret", "serving.placement.credential", "model.catalogue_entries"),
    *("integration.webhook.url", "integration.webhook.secret", "integration.acme.external_key"),
    *("integration.kafka.sasl.password", "integration.clickhouse.password"),
    # Always refused; and at its default beside `authorities`, in the only such integration.
    *("serving.placement.discover", "integration.kafka.tls"),
}
KEY_KINDS = {"data", "ids", "leases", "objects", "owners", "responses", "tenants", "uses"}
"""Of the keys in a bucket. An edge also writes to `probes`, but deletes that object at once."""


def source(level: int, name: str) -> str:
    """The path of a configuration file of `level`."""
    return str(Path(__file__).with_name(f"level-{level}") / name)


def send(edge: Node, key: str, path: str, body: Json | bytes | None = None, **headers: str) -> Json:
    """One request that must succeed."""
    status, response = request(edge, key, path, body, **headers)
    if status != 200:
        raise RuntimeError(f"{path}: {status} {response!r}")
    return dict(json.loads(response))


def create_batch(edge: Node, model: str, *tags: str) -> str:
    """Uploads a file with one request per tag. Returns the path of a batch that runs it."""
    lines = (json.dumps({"custom_id": tag, "method": "POST", "url": CHAT, "body": chat(model, tag)}) for tag in tags)
    form = '--B\r\ncontent-disposition: form-data; name="purpose"\r\n\r\nbatch\r\n--B\r\n'
    form += (
        'content-disposition: form-data; name="file"; filename="a.jsonl"\r\n\r\n' + "\n".join(lines) + "\r\n--B--\r\n"
    )
    file = send(edge, ACME, "/v1/files", form.encode(), content_type="multipart/form-data; boundary=B")
    order = {"input_file_id": file["id"], "endpoint": CHAT, "completion_window": "24h", "metadata": {"job": "compat"}}
    return "/v1/batches/" + str(send(edge, ACME, "/v1/batches", order, x_portolan_user="user-3")["id"])


def finish_batch(edge: Node, batch: str) -> list[str]:
    """Waits for the end of a batch. Returns the paths of it, of its files, and of their content."""
    wait_for(batch, lambda: send(edge, ACME, batch)["status"] in ("completed", "cancelled"), poll_s=0.2)
    ended = send(edge, ACME, batch)
    files = [ended[f"{kind}_file_id"] for kind in ("input", "output", "error")]
    return [batch, *(f"/v1/files/{file}{rest}" for file in files for rest in ("", "/content"))]


def converse(edge: Node, key: str, model: str) -> list[str]:
    """Stores a conversation of two turns. Returns the paths of the last one and of its input."""
    turn: Json = {"model": model, "input": "Write to someone@example.com."}
    for _ in range(2):
        turn["previous_response_id"] = send(edge, key, "/v1/responses", turn)["id"]
    return [f"/v1/responses/{turn['previous_response_id']}{rest}" for rest in ("", "/input_items")]


def read_objects(edge: Node, key: str, paths: list[str]) -> list[Json]:
    """What the release serves at these paths."""
    objects = []
    for path in paths:
        status, body = request(edge, key, path)
        if status != 200:
            raise RuntimeError(f"{path}: {status} {body!r}")
        objects.append({"key": key, "path": path, "body": body.decode()})
    return objects


def append_config(node: Node, text: str) -> None:
    """Adds tables to a node's configuration file."""
    with Path(node.config).open("a") as config:
        config.write(f"\n{text}")


def create_tenant(mesh: Cluster, edge: Node, name: str, secret: str) -> Json:
    """Creates a tenant with an app, a key and a budget, and makes a request. Returns the budget."""
    budget = {"name": name, "tenant": name, "unit": "usd", "window": "month", "limit": 7}
    app, key = {"tenant": name, "name": "chat"}, {"name": name, "tenant": name, "app": "chat", "secret": secret}
    mesh.apply({"tenants": [{"name": name}], "apps": [app], "keys": [key], "budgets": [budget]})
    wait_for("the new key", lambda: request(edge, secret, "/v1/models")[0] == 200)
    call(edge, secret, "local", name, x_portolan_tags="project:search, beta")
    return budget


def use_features(mesh: Cluster, edge: Node, name: str) -> None:
    """Causes the state and the commands of level 3: a reused name, an edited budget, shared limits and tags."""
    create_tenant(mesh, edge, name, f"sk-compat-{name}-deleted-00000000000000")
    for kind, deleted in (("budget", name), ("key", name), ("app", f"{name}/chat"), ("tenant", name)):
        mesh.operate("config", "delete", kind, deleted)
    budget = create_tenant(mesh, edge, name, f"sk-compat-{name}-successor-000000000000")
    mesh.apply({"budgets": [budget | {"window": "rolling 24h"}]})
    for default in ("edge", "shared"):
        mesh.operate("nodes", "limits", "--default", default)
    call(edge, MASKED, "confined", name, x_portolan_tags="project:search", x_portolan_user="user-4")


def record_pending(mesh: Cluster, central: Node, edge: Node, out: Path) -> Json:
    """Archives central with receipts that are only in `usage.pending`, since its store was locked during a snapshot."""
    directory, listing = mesh.data / "data/central-eu", ("receipts", "--tenant", "crashed")
    before = len(mesh.query(*listing)["receipts"])
    with closing(sqlite3.connect(directory / "usage.db", timeout=60, isolation_level=None)) as store:
        store.execute("BEGIN IMMEDIATE")
        snapshot = (directory / "state.snapshot").read_bytes()
        for number in range(3):
            call(edge, CRASHED, "local", f"pending-{number}", x_portolan_tags="job:pending")
        while (directory / "state.snapshot").read_bytes() == snapshot:
            admin(mesh, "PUT", "/v1/currency", {"code": "EUR", "per_usd": "0.92"})
        mesh.stop(central)
    if b"job:pending" not in (directory / "usage.pending").read_bytes():
        raise RuntimeError("usage.pending lacks the receipts")
    write_archive(mesh, out / "pending.tar.gz", "data/central-eu")
    mesh.start(central)
    wait_for("central", lambda: mesh.run(*listing).returncode == 0, poll_s=0.5)
    wait_for("the saved receipts", lambda: len(mesh.query(*listing)["receipts"]) == before + 3, poll_s=1)
    return {"pending": mesh.query(*listing)["receipts"]}


def record_clickhouse(mesh: Cluster, central: Node, edge: Node, server: ClickHouse, level: int, out: Path) -> Json:
    """Archives central after a migration, and the statement and rows of each table of the store and of the export."""
    database = f"compat_level_{level}"
    server.sql(f"CREATE DATABASE {database}")
    mesh.stop(central, signal.SIGTERM)
    table = f'url = "{server.url}"\ndatabase = "{database}"\nexport = true\n'
    append_config(central, f'[usage]\nstore = "clickhouse"\n[usage.clickhouse]\n{table}')
    mesh.start(central)
    wait_until_in_use(mesh)

    def count(table: str) -> int:
        return int(server.sql(f"SELECT uniqExact(request) FROM {database}.{table}"))

    # Only receipts that are staged leave rows in the inbox.
    def stage() -> bool:
        call(edge, MASKED, "local", "staged", x_portolan_tags="job:staged", x_portolan_user="user-4")
        return server.sql(f"SELECT count() FROM {database}.portolan_receipts_inbox") != "0"

    wait_for("a staged receipt", stage, poll_s=2)
    mesh.stop(edge, signal.SIGTERM)
    commands = ("usage", "usage --by key", "receipts --tenant masked", "receipts --tenant crashed")
    expected = {
        "reports": {command: mesh.query(*command.split()) for command in commands},
        "spend": {SPEND + by: admin(mesh, "GET", SPEND + by) for by in ("model", "user")},
    }
    wait_for("the export", lambda: count("portolan_receipts") == count("portolan_receipts_store"), poll_s=1)
    mesh.stop(central, signal.SIGTERM)
    (directory := mesh.data / "clickhouse").mkdir()
    tables = server.sql(f"SELECT name FROM system.tables WHERE database = '{database}' ORDER BY name").split()
    for name in tables:
        statement = server.sql(f"SHOW CREATE TABLE {database}.{name} FORMAT TabSeparatedRaw")
        (directory / f"{name}.sql").write_text(statement + "\n")
        if statement.startswith("CREATE TABLE"):
            status, rows = post(server.url, f"SELECT * FROM {database}.{name} FORMAT RowBinary".encode())
            if status != 200 or not rows:
                raise RuntimeError(f"{name} has no rows: {status} {rows!r}")
            (directory / f"{name}.rows").write_bytes(rows)
    write_archive(mesh, out / "clickhouse.tar.gz", "data/central-eu", "clickhouse")
    return {"clickhouse": expected | {"tables": tables, "exported": count("portolan_receipts")}}


def record_mesh(binary: str, level: int, out: Path) -> None:
    """Writes all but the bucket."""
    with ClickHouse("debian") as server:
        level_2.set_clock(level_2.BEGINNING)
        with Cluster(binary) as mesh:
            central, edge = mesh.nodes["central-eu"], mesh.nodes["edge-eu"]
            level_2.shrink(mesh, central)
            level_2.start(mesh, central, edge)
            mesh.operate("apply", "--prune", "-f", str(level_2.CATALOG))
            for added in range(3, level + 1):
                mesh.operate("apply", "-f", source(added, "catalog.yaml"))
            use_features(mesh, edge, "early")
            level_2.fill_state(mesh, edge)
            level_2.advance_clock(mesh, central, edge)
            use_features(mesh, edge, "late")
            objects = read_objects(edge, ACME, finish_batch(edge, create_batch(edge, "local", "first", "fail")))
            objects += read_objects(edge, MASKED, converse(edge, MASKED, "confined"))
            expected = {"objects": objects} | level_2.fill_logs(mesh, edge) | level_2.report(mesh, out, NOT_EXPORTED)
            level_2.crash(mesh, central, edge)
            level_2.archive(mesh, out)
            expected |= level_2.recover(mesh, central, edge)
            expected |= record_pending(mesh, central, edge, out)
            expected |= record_clickhouse(mesh, central, edge, server, level, out)
            (out / "expected.json").write_text(json.dumps(expected, indent=1) + "\n")


def write_bucket(store: SeaweedFS, to: Path) -> None:
    """Archives the objects that edges wrote, each under its key."""
    keys = [key for key in store.keys("eu") if key != "first"]
    if missing := KEY_KINDS - {key.split("/")[2] for key in keys}:
        raise RuntimeError(f"the bucket has no {sorted(missing)}")
    if not any(key.endswith("@cancel") for key in keys):
        raise RuntimeError("the batch ended before its edge was killed")
    with tarfile.open(to, "w:gz") as archive:
        for key in keys:
            status, body = store.request("GET", f"portolan-eu/{quote(key)}")
            if status != 200:
                raise RuntimeError(f"{key}: {status} {body!r}")
            entry = tarfile.TarInfo(key)
            entry.size = len(body)
            archive.addfile(entry, BytesIO(body))


def record_bucket(binary: str, level: int, out: Path) -> None:
    """Writes the bucket of an edge that was killed while it cancelled a batch."""
    with Cluster(binary) as mesh, SeaweedFS(mesh.home / "seaweedfs") as store:
        edge = mesh.nodes["edge-eu"]

        def start() -> None:
            mesh.start(edge)
            wait_for("the edge", lambda: request(edge, ACME, "/v1/files")[0] == 200, poll_s=0.2)

        mesh.operate("apply", "--prune", "-f", source(level, "bucket.yaml"))
        mesh.stop(edge, signal.SIGTERM)
        append_config(edge, store.edge_table("eu"))
        start()
        paths = converse(edge, ACME, "hosted") + finish_batch(edge, create_batch(edge, "hosted", "first", "fail"))
        send(edge, ACME, CHAT, chat("hosted", "audio", modalities=["text", "audio"]))
        objects = read_objects(edge, ACME, paths)
        # An edge that stops writes the times at which its records were used.
        mesh.stop(edge, signal.SIGTERM)
        start()
        batch = create_batch(edge, "hosted", "first", "fail", "stall")
        counts = {"total": 3, "completed": 1, "failed": 1}
        wait_for("two results", lambda: send(edge, ACME, batch)["request_counts"] == counts, poll_s=0.2)
        send(edge, ACME, f"{batch}/cancel", {})
        mesh.stop(edge)
        write_bucket(store, out / "bucket.tar.gz")
        start()
        ended, _input, _content, _output, results, *_errors = finish_batch(edge, batch)
        resumed = {"batch": send(edge, ACME, ended), "results": request(edge, ACME, results)[1].decode()}
        (out / "bucket.json").write_text(json.dumps({"objects": objects, "resumed": resumed}, indent=1) + "\n")


def main() -> None:
    """Records into a directory that must not exist: frozen files are never replaced."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("binary", help="the executable of the release")
    parser.add_argument("level", type=int, help="its newest format level")
    parser.add_argument("out", type=Path, help="the directory to create")
    parser.add_argument("part", nargs="?", choices=("mesh", "bucket"), help="record only this part")
    arguments = parser.parse_args()
    arguments.out.mkdir()
    threading.Thread(target=ThreadingHTTPServer(level_2.MOCK, Mock).serve_forever, daemon=True).start()
    if arguments.part != "mesh":
        record_bucket(arguments.binary, arguments.level, arguments.out)
        Mock.stalled.clear()
    if arguments.part != "bucket":
        record_mesh(arguments.binary, arguments.level, arguments.out)


if __name__ == "__main__":
    main()
