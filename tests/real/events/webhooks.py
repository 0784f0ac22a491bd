"""Causes every type of event in a real mesh, and verifies each request with the library of Standard Webhooks."""

import base64
import hashlib
import http.server
import json
import os
import signal
import sys
import threading
from typing import Any

from local_mesh import Mesh, running, wait_for
from standardwebhooks import Webhook

SECRETS = ["whsec_" + base64.b64encode(os.urandom(32)).decode() for _ in range(2)]
events: list[Any] = []
messages: list[str] = []
is_down = threading.Event()

OBJECTS = """
providers: [{name: vendor, base_url: "URL/provider", credential: sk-rejected}]
models:
  - {name: hosted, provider: vendor, price: {input: 1, output: 1}}
  - {name: hosted-next, provider: vendor, price: {input: 1, output: 1}}
budgets: [{name: five, model: demo-small, unit: requests, window: total, limit: 5}]
"""
BUDGETS = """
budgets:
  - {name: five, model: demo-small, unit: requests, window: total, limit: 1000}
  - {name: rolling, model: demo-small, unit: requests, window: rolling 30d, limit: 50}
  - {name: each, tenant: demo, each: user, unit: requests, window: total, limit: 5}
"""


class Receiver(http.server.BaseHTTPRequestHandler):
    """Both webhooks, and a provider that rejects its key."""

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        status = 200
        if self.path == "/slack/private-path":
            messages.append(json.loads(body)["text"])
        elif self.path != "/signed":
            status = 401
        elif is_down.is_set():
            status = 503
        else:
            # During a rotation, either secret must verify the request.
            old, new = (Webhook(secret).verify(body, dict(self.headers)) for secret in SECRETS)
            assert old == new and new["id"] == self.headers["webhook-id"]
            events.append(new)
        self.send_response(status)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *_arguments: object) -> None:
        pass


def received(kind: str) -> list[Any]:
    return [event["data"] for event in events if event["type"] == kind]


def status(mesh: Mesh) -> dict[str, Any]:
    return dict(json.loads(mesh.run("webhooks", "list", "--json"))["webhooks"][0])


def check(mesh: Mesh, url: str) -> None:
    (mesh.directory / "secret").write_text("\n".join(SECRETS))
    (mesh.directory / "url").write_text(f"{url}/slack/private-path\n")
    mesh.configure_central(
        f'[[webhooks]]\nname = "signed"\nurl = "{url}/signed"\nsecret_file = "{mesh.directory}/secret"\n'
        f'[[webhooks]]\nname = "chat"\nurl_file = "{mesh.directory}/url"\nformat = "slack"\nevents = ["latch.set"]'
    )
    mesh.run("webhooks", "test", "signed")
    (mesh.directory / "objects.yaml").write_text(OBJECTS.replace("URL", url))
    mesh.run("apply", "-f", f"{mesh.directory}/objects.yaml", "--yes")

    wait_for("the key is suspended", lambda: mesh.chat("hosted") and received("key.suspended"))
    mesh.run("rollout", "start", "next", "--baseline", "hosted", "--canary", "hosted-next")
    mesh.run("rollout", "abort", "next")
    wait_for("the abort", lambda: received("rollout.aborted"))
    assert [mesh.chat() for _ in range(4)] == [200] * 4
    wait_for("the threshold", lambda: received("budget.threshold"))
    assert [(data["percent"], data["spent"]) for data in received("budget.threshold")] == [(80, 4)], events

    is_down.set()
    mesh.run("latch", "eu", "--model", "demo-small")
    wait_for("the failure shows", lambda: "503" in (status(mesh)["failure"] or ""))
    wait_for("the other webhook is not delayed", lambda: messages)
    assert mesh.try_run("webhooks", "test", "signed").returncode == 6
    edge = mesh.nodes("edge")[-1]
    mesh.stop(edge, signal.SIGKILL)
    wait_for("the lost region is queued", lambda: status(mesh)["pending"] == 2)
    mesh.kill_leader()
    is_down.clear()
    wait_for("the queue is delivered", lambda: status(mesh)["pending"] == 0)
    mesh.start(edge)
    wait_for("the recovery", lambda: received("region.recovered"))

    expected = ["test", "key.suspended", "rollout.aborted", "budget.threshold", "latch.set", "region.lost"]
    assert [event["type"] for event in events] == [*expected, "region.recovered"], events
    assert len(messages) == 1 and "demo-small at eu" in messages[0], messages
    assert not any(secret in mesh.logs() for secret in [*SECRETS, "private-path"])
    print(mesh.run("webhooks", "list"))


def check_rolling_and_per_user_budgets(mesh: Mesh) -> None:
    """Each has its event once, although the leader changes."""
    (mesh.directory / "budgets.yaml").write_text(BUDGETS)
    mesh.run("apply", "-f", f"{mesh.directory}/budgets.yaml", "--yes")
    mesh.run("return", "eu", "--model", "demo-small")
    before = len(events)
    for _ in range(4):
        wait_for("a response", lambda: mesh.chat(user="ann") == 200)
    wait_for("the first user", lambda: received("budget.user_threshold"))
    for _ in range(4):
        wait_for("a response", lambda: mesh.chat(user="bob") == 200)
    wait_for("the rolling budget", lambda: len(received("budget.threshold")) == 2)
    mesh.kill_leader()
    wait_for("the next user", lambda: len(received("budget.user_threshold")) == 2)

    rolling = [data for data in received("budget.threshold") if data["budget"] == "rolling"]
    assert [(data["percent"], data["spent"], data["burst"], data["limit"]) for data in rolling] == [(80, 8, 10, 50)]
    for name, data in zip([b"ann", b"bob"], received("budget.user_threshold"), strict=True):
        user = int.from_bytes(hashlib.sha256(name).digest()[:8]) | 1 << 63
        assert data["users"] == [{"user": f"{user:016x}", "percent": 80, "spent": 4}], data
    assert len(events) == before + 3, events[before:]


def main() -> None:
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    with running(sys.argv[1]) as mesh:
        check(mesh, f"http://127.0.0.1:{server.server_port}")
        check_rolling_and_per_user_budgets(mesh)
    print(f"ok: {len(events)} events arrived once and in order, across an outage and a killed leader")


if __name__ == "__main__":
    main()
