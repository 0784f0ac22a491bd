"""Freezes the data directories that release 0.1 writes, for later releases to open.

    PYTHONPATH=tests/bench python3 tests/compat/record.py path/to/portolan tests/compat/level-1

Writes `data.tar.gz` (a central node with a snapshot and a log behind it, and a killed edge with a journal and
unacknowledged receipts), `expected.json` (what the release itself reported), and one golden file per log.
"""

import json
import signal
import struct
import sys
import tarfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.catalog import chat
from harness.checks import wait_for
from harness.cluster import Cluster
from harness.mesh import Node, request
from harness.model_server import ModelServer
from harness.web import Json

ACME = "sk-compat-acme-00000000000000000000"
CRASHED = "sk-compat-crashed-00000000000000000"
FILE = b'{"custom_id": "a"}\n'
SEGMENT_HEADER, RECORD_HEADER, FIRST_INTERNAL_KIND = 64, 32, 0xF0


def call(edge: Node, key: str, model: str, tag: str, **headers: str) -> None:
    """One chat request that must succeed."""
    status, body = request(edge, key, "/v1/chat/completions", chat(model, tag), **headers)
    if status != 200:
        raise RuntimeError(f"{status}: {body!r}")


def fill_snapshot(mesh: Cluster, edge: Node) -> None:
    """Makes log entries until central has written a snapshot; each idempotency key takes two."""
    sent = 0
    with ThreadPoolExecutor(2) as pool:
        while not any((mesh.data / "data/central-eu").rglob("*snapshot*")):
            tags = [f"fill-{number}" for number in range(sent, sent + 20)]
            list(pool.map(lambda tag: call(edge, ACME, "smart", tag, idempotency_key=tag), tags))
            sent += len(tags)


def fill_log(mesh: Cluster, edge: Node, catalog: str) -> str:
    """Puts the commands that operators and edges can cause behind the snapshot. Returns the id of an uploaded file."""
    before = mesh.query("status")["epoch"]
    mesh.apply(catalog.replace("12.50", "20").replace("weight: 3", "weight: 4").replace("8192", "9000"))
    mesh.operate("rollback", str(before))
    mesh.operate("keys", "revoke", "leaked")
    mesh.operate("level", str(mesh.query("status")["level"]))
    mesh.operate("budgets", "correct", "acme", "--charge", "0.50", "--reason", "billed later")
    mesh.operate("drain", "ap", "--force")
    call(edge, ACME, "hosted", "hosted", idempotency_key="once", x_portolan_user="ann")
    for other in ("edge-us", "edge-ap"):
        mesh.stop(mesh.nodes[other], signal.SIGTERM)
    mesh.stop(edge, signal.SIGTERM)
    mesh.start(edge)
    wait_for("the edge", lambda: request(edge, ACME, "/v1/models")[0] == 200)
    if mesh.query("status")["leader"] != "central-eu":
        mesh.operate("members", "transfer", "1")
    for member in ("2", "3"):
        mesh.operate("members", "remove", member)
    form = b'--B\r\ncontent-disposition: form-data; name="purpose"\r\n\r\nbatch\r\n--B\r\n'
    form += b'content-disposition: form-data; name="file"; filename="a.jsonl"\r\n\r\n' + FILE + b"\r\n--B--\r\n"
    _, uploaded = request(edge, ACME, "/v1/files", form, content_type="multipart/form-data; boundary=B")
    return str(json.loads(uploaded)["id"])


def records(log: Path) -> Iterator[tuple[int, bytes]]:
    """Kind and payload of each record in the segments of a write-ahead log."""
    for segment in sorted(log.iterdir()):
        data, at = segment.read_bytes(), SEGMENT_HEADER
        while data.startswith(b"PORTOWAL") and data[at : at + 2] == b"PR":
            kind, length = struct.unpack_from("<BxI", data, at + 2)
            if kind < FIRST_INTERNAL_KIND:
                yield kind, data[at + RECORD_HEADER : at + RECORD_HEADER + length]
            at += (RECORD_HEADER + length + 7) // 8 * 8


def write_golden(log: Path, to: Path) -> None:
    """Writes the shortest and the longest record of each kind and first byte as lines of `kind hex`."""
    groups: dict[tuple[int, bytes], list[bytes]] = {}
    for kind, payload in records(log):
        groups.setdefault((kind, payload[:1]), []).append(payload)
    chosen = {(kind, pick(group, key=len)) for (kind, _), group in groups.items() for pick in (min, max)}
    to.write_text("".join(f"{kind} {payload.hex()}\n" for kind, payload in sorted(chosen)))


def anonymize(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    """Drops the owner from an archive entry."""
    return entry.replace(uid=0, gid=0, uname="", gname="", deep=False)


def record(mesh: Cluster, server: ModelServer) -> Json:
    """Drives the mesh, kills it, and returns what a later release must find."""
    edge, catalog = mesh.nodes["edge-eu"], Path(__file__).with_name("catalog.yaml").read_text()
    catalog = catalog.replace("UPSTREAM", server.url)
    mesh.apply(catalog)
    wait_for("the catalog", lambda: request(edge, ACME, "/v1/models")[0] == 200)
    fill_snapshot(mesh, edge)
    file = fill_log(mesh, edge, catalog)
    budgets = {row["budget"]: row["spent"] for row in mesh.query("budgets")["budgets"]}
    expected: Json = {name: mesh.query(*name.split()) for name in ("get", "epochs", "ledger decisions", "usage")}
    expected |= {"upstream": server.url, "file": file, "spent": {name: budgets[name] for name in ("acme", "vendor")}}
    for number in range(10):
        call(edge, CRASHED, "local", f"crashed-{number}")
    mesh.stop(mesh.nodes["central-eu"])
    # Only the edge's spool knows of these two.
    spool = mesh.data / "data/edge-eu/spool"
    for number in range(10, 12):
        call(edge, CRASHED, "local", f"crashed-{number}")
    wait_for("the spool", lambda: sum(b"crashed" in payload for _, payload in records(spool)) == 12)
    mesh.stop(edge)
    costs = [work.cost for tag, works in server.work.items() if tag.startswith("crashed") for work in works]
    return expected | {"crashed": {"calls": len(costs), "cost": sum(costs)}}


def main(binary: str, out: Path) -> None:
    """Records into `out`, which must not exist: frozen files are never replaced."""
    with Cluster(binary) as mesh:
        expected = record(mesh, ModelServer(output_tokens=8, tokens_per_s=8000))
        out.mkdir()
        (out / "expected.json").write_text(json.dumps(expected, indent=1) + "\n")
        logs = {"raft-log": "central-eu/log", "journal": "edge-eu/journal", "spool": "edge-eu/spool"}
        for name, log in logs.items():
            write_golden(mesh.data / "data" / log, out / f"{name}.hex")
        with tarfile.open(out / "data.tar.gz", "w:gz") as archive:
            for name in ("data/central-eu", "data/edge-eu", "seal.keys"):
                archive.add(mesh.data / name, name, filter=anonymize)


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
