"""Causes every type of event but problems, and verifies each request with the library of Standard Webhooks."""

import base64
import hashlib
import json
import os
import sys
import threading
from typing import Any

from standardwebhooks import Webhook

from harness import catalog, members
from harness.checks import wait_for
from harness.cluster import Cluster
from harness.mesh import request
from harness.web import Request, Response, Server

SECRETS = ["whsec_" + base64.b64encode(os.urandom(32)).decode() for _ in range(2)]
# Problems open at times of their own, which would upset the counts of queued events. incidents.sh checks them.
TYPES = [
    "budget.threshold",
    "budget.user_threshold",
    "key.suspended",
    "latch.set",
    "region.lost",
    "region.recovered",
    "rollout.aborted",
]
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


def receive(message: Request) -> Response:
    """Both webhooks, and a provider that rejects its key."""
    if message.path == "/slack/private-path":
        messages.append(message.json()["text"])
        return Response()
    if message.path != "/signed":
        return Response(401)
    if is_down.is_set():
        return Response(503)
    # During a rotation, either secret must verify the request.
    old, new = (Webhook(secret).verify(message.body, message.headers) for secret in SECRETS)
    assert old == new and new["id"] == message.headers["webhook-id"]
    events.append(new)
    return Response()


def chat(mesh: Cluster, model: str = "demo-small", **headers: str) -> int:
    body = catalog.chat(model, "event", max_tokens=4)
    return request(mesh.edges()[0], mesh.key, "/v1/chat/completions", body, **headers)[0]


def received(kind: str) -> list[Any]:
    return [event["data"] for event in events if event["type"] == kind]


def status(mesh: Cluster) -> dict[str, Any]:
    return dict(mesh.query("config", "webhooks", "list")["webhooks"][0])


def check(mesh: Cluster, url: str) -> None:
    (mesh.home / "secret").write_text("\n".join(SECRETS))
    (mesh.home / "url").write_text(f"{url}/slack/private-path\n")
    members.restart_members(
        mesh,
        f'[[webhooks]]\nname = "signed"\nurl = "{url}/signed"\nsecret_file = "{mesh.home}/secret"\n'
        f"events = {json.dumps(TYPES)}\n"
        f'[[webhooks]]\nname = "chat"\nurl_file = "{mesh.home}/url"\nformat = "slack"\nevents = ["latch.set"]',
    )
    mesh.operate("config", "webhooks", "test", "signed")
    mesh.apply(OBJECTS.replace("URL", url))

    wait_for("the key is suspended", lambda: chat(mesh, "hosted") and received("key.suspended"))
    mesh.operate("routes", "rollout", "start", "next", "--baseline", "hosted", "--canary", "hosted-next")
    mesh.operate("routes", "rollout", "abort", "next")
    wait_for("the abort", lambda: received("rollout.aborted"))
    assert [chat(mesh) for _ in range(4)] == [200] * 4
    wait_for("the threshold", lambda: received("budget.threshold"))
    assert [(data["percent"], data["spent"]) for data in received("budget.threshold")] == [(80, 4)], events

    is_down.set()
    mesh.operate("regions", "cordon", "eu", "--model", "demo-small")
    wait_for("the failure shows", lambda: "503" in (status(mesh)["failure"] or ""))
    wait_for("the other webhook is not delayed", lambda: messages)
    assert mesh.run("config", "webhooks", "test", "signed").returncode == 6
    edge = mesh.edges()[-1]
    mesh.stop(edge)
    wait_for("the lost region is queued", lambda: status(mesh)["pending"] == 2)
    members.replace_leader(mesh)
    is_down.clear()
    wait_for("the queue is delivered", lambda: status(mesh)["pending"] == 0)
    mesh.start(edge)
    wait_for("the recovery", lambda: received("region.recovered"))

    expected = ["test", "key.suspended", "rollout.aborted", "budget.threshold", "latch.set", "region.lost"]
    types = [event["type"] for event in events]
    assert types == [*expected, "region.recovered"], events
    assert len(messages) == 1 and "demo-small at eu" in messages[0], messages
    assert not any(secret in mesh.logs() for secret in [*SECRETS, "private-path"])
    print(mesh.operate("config", "webhooks", "list"))


def check_rolling_and_per_user_budgets(mesh: Cluster) -> None:
    """Each has its event once, although the leader changes."""
    mesh.apply(BUDGETS)
    mesh.operate("regions", "resume", "eu", "--model", "demo-small")
    before = len(events)
    for _ in range(4):
        wait_for("a response", lambda: chat(mesh, x_portolan_user="ann") == 200)
    wait_for("the first user", lambda: received("budget.user_threshold"))
    for _ in range(4):
        wait_for("a response", lambda: chat(mesh, x_portolan_user="bob") == 200)
    wait_for("the rolling budget", lambda: len(received("budget.threshold")) == 2)
    members.replace_leader(mesh)
    # Events about users are at least a minute apart, so the usual wait starts after that.
    wait_for("the next user", lambda: len(received("budget.user_threshold")) == 2, timeout_s=60 + 60)

    rolling = [data for data in received("budget.threshold") if data["budget"] == "rolling"]
    assert [(data["percent"], data["spent"], data["burst"], data["limit"]) for data in rolling] == [(80, 8, 10, 50)]
    for name, data in zip([b"ann", b"bob"], received("budget.user_threshold"), strict=True):
        user = int.from_bytes(hashlib.sha256(name).digest()[:8]) | 1 << 63
        assert data["users"] == [{"user": f"{user:016x}", "percent": 80, "spent": 4}], data
    assert len(events) == before + 3, events[before:]


def main() -> None:
    with Cluster(sys.argv[1]) as mesh:
        check(mesh, Server(receive).url)
        check_rolling_and_per_user_budgets(mesh)
    print(f"ok: {len(events)} events arrived once and in order, across an outage and a killed leader")


if __name__ == "__main__":
    main()
