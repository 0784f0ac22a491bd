"""Freezes what release 0.2 writes for `level-2/catalog.yaml`, into a new directory. Needs Debian's `faketime`.

    PYTHONPATH=tests/bench python3 tests/compat/record_level_2.py path/to/portolan OUT

The nodes' clock is set back by more than every default retention, so a test that depends on the data's age fails at
once and not years later. It advances by two hours midway, because only past hours of usage are packed.
"""

import http.client
import json
import os
import signal
import sqlite3
import ssl
import subprocess
import sys
import tarfile
import threading
import time
from contextlib import closing
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from record import ACME, CRASHED, anonymize, call, fill_snapshot, records, write_golden
from schema_coverage import unset_fields

from harness.catalog import chat
from harness.checks import wait_for
from harness.cluster import Cluster
from harness.mesh import Node, request
from harness.web import Json

BEGINNING = datetime(2025, 6, 2, 10, tzinfo=UTC)
MOCK = ("127.0.52.1", 18200)
MOCK_URL = f"http://{MOCK[0]}:{MOCK[1]}"
CATALOG = Path(__file__).with_name("level-2") / "catalog.yaml"
RESERVE = "central-eu/reserve"
CHAT = "/v1/chat/completions"
SPEND = "/v1/spend?tenant=acme&since=2025-06-02T00:00:00Z&until=2025-06-03T00:00:00Z&by="
NOT_EXPORTED = {
    *("secret.env", "secret.file", "secret.vault", "secret.literal", "public.literal", "key.secret"),
    *("provider.credential", "provider.keys.credential", "model.replicas.credential"),
    *("provider.preset", "model.preset", "model.capabilities", "rule.strategy", "service_price.times"),
}
"""Secrets, and notations that are resolved when a file is read."""
REPORTS = ("epochs", "ledger decisions", "usage", "currency show", "rollout list", "keys list --tenant acme")


class Mock(BaseHTTPRequestHandler):
    """A model server, status page, JWK Set and Vault. A prompt's tag can make it fail, stall or give an id."""

    stalled = threading.Event()

    def do_GET(self) -> None:
        """Serves the document that the path names."""
        key = {"kty": "OKP", "crv": "Ed25519", "kid": "one", "x": "0AWKEoEwfbnHh5asJjeBBr6n-EJlf_NsKV87Xnw1tFY"}
        documents: dict[str, Json] = {
            "/status": {"status": "operational", "components": {"api": "degraded"}},
            "/jwks": {"keys": [key]},
            "/v1/secret/data/compat/vendor": {"data": {"data": {"key": "sk-compat-vault"}}},
        }
        self._send(200, documents.get(self.path, {}))

    def do_POST(self) -> None:
        """Completes a chat."""
        body = self.rfile.read(int(self.headers["content-length"]))
        if b"Ticket stall:" in body:
            self.stalled.set()
            self.rfile.read()
        elif b"Ticket fail:" in body:
            self._send(400, {"error": {"message": "the prompt asked for a failure"}})
        else:
            choice = {"index": 0, "message": {"role": "assistant", "content": "Hello."}, "finish_reason": "stop"}
            if b"Ticket audio:" in body:
                choice["message"] = {"role": "assistant", "audio": {"id": "audio_compat", "transcript": "Hello."}}
            usage = {"prompt_tokens": 9, "completion_tokens": 2, "prompt_tokens_details": {"cached_tokens": 3}}
            self._send(200, {"id": "c", "object": "chat.completion", "model": "m", "choices": [choice], "usage": usage})

    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        """Logs nothing."""

    def _send(self, status: int, document: Json) -> None:
        body = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def set_clock(now: datetime) -> None:
    """Sets the wall clock of the processes that start from here on."""
    os.environ["LD_PRELOAD"] = str(next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")))
    os.environ["FAKETIME"] = f"{now.timestamp() - time.time():+.0f}"
    os.environ["FAKETIME_DONT_FAKE_MONOTONIC"] = "1"


def admin(mesh: Cluster, method: str, path: str, body: Json | None = None) -> Json:
    """One call of the admin API that must succeed."""
    facts = json.loads((mesh.data / "mesh.json").read_text())
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # By this process's clock, the node's certificate has expired.
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(Path(facts["operator"], "node.pem"), Path(facts["operator"], "node.key"))
    with closing(http.client.HTTPSConnection(facts["admin"][0], context=context, timeout=60)) as connection:
        connection.request(method, path, json.dumps(body) if body else None, {"content-type": "application/json"})
        response = connection.getresponse()
        if response.status >= 300:
            raise RuntimeError(f"{path}: {response.read()!r}")
        return dict(json.load(response))


def start(mesh: Cluster, central: Node, edge: Node) -> None:
    """Starts both nodes, and waits until they serve."""
    mesh.start(central)
    wait_for("central", lambda: mesh.run("epochs").returncode == 0, poll_s=0.5)
    mesh.start(edge)
    wait_for("the edge", lambda: request(edge, ACME, "/readyz")[0] == 200)


def shrink(mesh: Cluster, central: Node) -> None:
    """Leaves one member, which reads the mock's Vault, and stops all nodes."""
    for edge in mesh.with_role("edge"):
        mesh.stop(edge, signal.SIGTERM)
    if mesh.query("status")["leader"] != central.name:
        mesh.operate("members", "transfer", "1")
    for member in ("2", "3"):
        mesh.operate("members", "remove", member)
    mesh.stop(central, signal.SIGTERM)
    token = mesh.home / "vault.token"
    token.write_text("made-up")
    with Path(central.config).open("a") as config:
        config.write(f'\n[vault]\nurl = "{MOCK_URL}"\nprefix = "secret/compat"\ntoken_file = "{token}"\n')


def fill_state(mesh: Cluster, edge: Node) -> None:
    """Fills the replicated state and a chunk of the audit log, and then causes a snapshot."""
    provider = {"name": "vault", "base_url": MOCK_URL, "credential": {"vault": "secret/compat/vendor#key"}}
    mesh.apply({"providers": [provider]})
    mesh.operate("pki", "delegate", "--dir", str(mesh.data / "pki"))
    for command in (
        "keys create minted --tenant acme --app chat --budget 25 --label team=sales",
        "tokens create --role edge --region eu --uses 1",
        "admin-tokens create dashboards --role viewer --expires-in 90d",
        "replica-tokens create full --name laptop --network 127.0.0.0/8",
        "nodes revoke edge-ap",
        "rollout start trial --baseline base --canary mapped",
        "rollout abort trial",
        "cache purge --route cached",
        "currency set EUR 0.92",
        "console",
    ):
        mesh.operate(*command.split())
    wait_for("the catalog", lambda: request(edge, ACME, "/v1/models")[0] == 200)
    for _ in range(3):
        call(edge, ACME, "cached", "cached", x_portolan_user="user-1")
    for number in range(256):
        admin(mesh, "PUT", "/v1/currency", {"code": "EUR", "per_usd": f"1.{number:03}"})
    fill_snapshot(mesh, edge)


def advance_clock(mesh: Cluster, central: Node, edge: Node) -> None:
    """Restarts both nodes two hours later."""
    for node in (edge, central):
        mesh.stop(node, signal.SIGTERM)
    set_clock(BEGINNING + timedelta(hours=2))
    start(mesh, central, edge)


def fill_logs(mesh: Cluster, edge: Node) -> Json:
    """Adds entries behind central's snapshot and the edge's, and fills the edge's stores."""
    call(edge, ACME, "hosted", "hosted", idempotency_key="once", x_portolan_user="user-2")
    before = mesh.query("status")["epoch"]
    mesh.operate("set", "model", "full", "quality=86")
    mesh.operate("rollback", str(before))
    mesh.operate("budgets", "correct", "acme", "--charge", "0.50", "--reason", "billed later")
    key = mesh.query("keys", "create", "appended", "--tenant", "acme", "--app", "chat")["secret"]
    wait_for("the appended change", lambda: b"appended" in (mesh.data / "data/edge-eu/snapshot").read_bytes())
    turn: Json = {"model": "local", "input": "Write to someone@example.com."}
    for _ in range(2):
        turn["previous_response_id"] = json.loads(request(edge, ACME, "/v1/responses", turn)[1])["id"]
    paths = [f"/v1/responses/{turn['previous_response_id']}{rest}" for rest in ("", "/input_items")]
    for caller, model in ((ACME, "local"), (ACME, "unknown"), ("sk-unknown", "local")):
        request(edge, caller, CHAT, chat(model, "fail"))
    log = mesh.data / "data/edge-eu/failures"
    wait_for("each class of failure", lambda: sum(file.stat().st_size > 0 for file in log.glob("*")) == 3)
    failed = [json.loads(file.read_text().splitlines()[-1])["request"] for file in sorted(log.iterdir())]
    wait_for("the last receipt", lambda: failed[0] in mesh.run("receipts", failed[0]).stdout, poll_s=1)
    with closing(sqlite3.connect(f"file:{mesh.data}/data/central-eu/usage.db?mode=ro", uri=True)) as usage:
        wait_for("the packs", lambda: len(usage.execute("SELECT DISTINCT source FROM packs").fetchall()) == 2)
    return {
        "appended_key": key,
        "responses": {path: json.loads(request(edge, ACME, path)[1]) for path in paths},
        "failures": {name: mesh.query("explain", name) for name in failed},
        "content": mesh.query("content", "show", "acme", "--limit", "4"),
    }


def report(mesh: Cluster, out: Path, not_exported: set[str]) -> Json:
    """Writes the exports, the audit checkpoint and the backup. Returns what central reports at that point."""
    schema = json.loads(subprocess.check_output([mesh.binary, "schema", "config"]))
    if unset := unset_fields(schema, mesh.query("get")) - not_exported:
        raise RuntimeError(f"the catalog does not set {sorted(unset)}")
    for name, command in (
        ("export.yaml", "get"),
        ("export.json", "get --json"),
        ("checkpoint.json", "audit checkpoint"),
    ):
        (out / name).write_text(mesh.operate(*command.split()))
    spent = {row["budget"]: row["spent"] for row in mesh.query("budgets")["budgets"]}
    return {
        "reports": {command: mesh.query(*command.split()) for command in REPORTS},
        "spend": {SPEND + by: admin(mesh, "GET", SPEND + by) for by in ("model", "user")},
        "spent": {name: spent[name] for name in ("acme", "vendor")},
        "receipts": mesh.query("backup", str(mesh.data / "portolan.backup"))["receipts"],
    }


def crash(mesh: Cluster, central: Node, edge: Node) -> None:
    """Kills both nodes, with two receipts only in the spool and one request only in the intent log."""
    for number in range(12):
        if number == 10:
            mesh.stop(central)
        call(edge, CRASHED, "local", f"crashed-{number}")
    spool = mesh.data / "data/edge-eu/spool"
    wait_for("the spool", lambda: sum(b"crashed" in payload for _, payload in records(spool)) == 12)
    threading.Thread(target=request, args=(edge, CRASHED, CHAT, chat("local", "stall")), daemon=True).start()
    wait_for("the request in flight", Mock.stalled.is_set)
    mesh.stop(edge)


def archive(mesh: Cluster, out: Path) -> None:
    """Writes the archives, and one golden file per log."""
    for name, log in {"raft-log": "central-eu/log", "journal": "edge-eu/journal", "spool": "edge-eu/spool"}.items():
        write_golden(mesh.data / "data" / log, out / f"{name}.hex")
    # The edge's copy of the upstream credentials is sealed to its node key.
    write_archive(mesh, out / "data.tar.gz", "data/central-eu", "data/edge-eu", "credentials/edge-eu/node.key")
    write_archive(mesh, out / "backup.tar.gz", "portolan.backup")


def write_archive(mesh: Cluster, to: Path, *members: str) -> None:
    """Archives paths of the mesh's directory with its sealing keys. Central's `reserve` only takes up space."""
    with tarfile.open(to, "w:gz") as file:
        for member in (*members, "seal.keys"):
            file.add(mesh.data / member, member, filter=lambda one: None if RESERVE in one.name else anonymize(one))


def recover(mesh: Cluster, central: Node, edge: Node) -> Json:
    """Starts the killed nodes. The receipts of the release's own recovery are the reference for later ones."""
    start(mesh, central, edge)
    listing = ("receipts", "--tenant", "crashed")
    wait_for("the crash receipt", lambda: len(mesh.query(*listing)["receipts"]) == 13, poll_s=1)
    return {"crashed": mesh.query(*listing)["receipts"]}


def main(binary: str, out: Path) -> None:
    """Records into `out`, which must not exist: frozen files are never replaced."""
    out.mkdir()
    threading.Thread(target=ThreadingHTTPServer(MOCK, Mock).serve_forever, daemon=True).start()
    set_clock(BEGINNING)
    with Cluster(binary) as mesh:
        central, edge = mesh.nodes["central-eu"], mesh.nodes["edge-eu"]
        shrink(mesh, central)
        start(mesh, central, edge)
        mesh.operate("apply", "--prune", "-f", str(CATALOG))
        fill_state(mesh, edge)
        advance_clock(mesh, central, edge)
        expected = fill_logs(mesh, edge) | report(mesh, out, NOT_EXPORTED)
        crash(mesh, central, edge)
        archive(mesh, out)
        expected |= recover(mesh, central, edge)
        (out / "expected.json").write_text(json.dumps(expected, indent=1) + "\n")


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
