"""The causes. Each generator prepares before the mesh starts, yields, breaks something, yields, and repairs."""

import os
import shutil
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from deployment import HOSTED, OTHER_HOSTED, OWN, Deployment, Fault, Upstream, error
from internet import CA_PORT, RESOLVERS, Internet
from machines import CommandError

from harness.checks import require, wait_for
from harness.clickhouse import ClickHouse
from harness.seaweedfs import SeaweedFS
from harness.web import Request, Response

Steps = Iterator[None]
PLACEMENT = """[placement]
nodes = [{ name = "here", gpus = 1 }]
gpu_gb = 80
process.start = ["sh", "-c", "test ! -e broken || { echo CUDA out of memory >&2; exit 1; }"]
process.stop = ["true"]
process.url = "http://192.0.2.1:8000"
"""


def answers(upstream: Upstream, fault: Fault) -> Steps:
    yield
    upstream.fault = fault
    yield
    upstream.fault = None


def provider_error(mesh: Deployment, status: int, code: str, message: str) -> Steps:
    return answers(mesh.provider, lambda _request: error(status, code, message))


def delays(upstream: Upstream, seconds: float) -> Steps:
    """Only inference is delayed; health checks pass."""
    return answers(upstream, lambda request: time.sleep(seconds if request.method == "POST" else 0))


def lacks_model(upstream: Upstream, model: str) -> Steps:
    yield
    upstream.models[upstream.models.index(model)] = "another-model"
    yield
    upstream.models.append(model)


def hidden_by_failover(mesh: Deployment) -> Steps:
    """A route's first target fails. It is a name of a wildcard, which the edge calls directly."""

    def fail(request: Request) -> Response | None:
        is_first = request.method == "POST" and request.json()["model"] == "gpt-4o"
        return error(500, "server_error", "The server had an error.") if is_first else None

    yield
    mesh.provider.models.append("gpt-4o")
    mesh.provider.fault = fail
    mesh.first.run("portolan providers edit openai 'direct=[eu]'")
    mesh.apply({"routes": [{"name": "chat", "targets": ["openai/gpt-4o", OWN]}]})
    mesh.send("chat")
    yield
    mesh.provider.fault = None


def retired_wildcard_name(mesh: Deployment) -> Steps:
    """Another client's typo is no problem."""
    mesh.provider.models.append("gpt-4o")
    yield
    mesh.send("openai/gpt-4o")
    mesh.send("openai/gpt-4o-typo")
    wait_for("an answer", lambda: "gpt-4o" in mesh.first.run("portolan requests list status:200"), 30, 1)
    mesh.provider.models.remove("gpt-4o")
    yield
    mesh.provider.models.append("gpt-4o")


def removed_model(mesh: Deployment) -> Steps:
    """The problem's own command is the repair."""
    yield
    mesh.first.run(f"portolan models delete {OWN}")
    yield


def overloaded_server(mesh: Deployment) -> Steps:
    slots = threading.Semaphore(2)

    def admit(request: Request) -> Response | None:
        if request.method == "POST":
            if not slots.acquire(blocking=False):
                return error(429, "overloaded", "The request queue is full.")
            threading.Timer(1, slots.release).start()
        return None

    yield
    mesh.servers["eu"].fault = admit
    load = mesh.send(OWN, per_s=6)
    yield
    load.set()


def placed_model(mesh: Deployment, *, weights_gb: int, starts: bool) -> Steps:
    def place(size: int) -> None:
        serving = {"placement": {"weights_gb": size, "min_replicas": 1}}
        mesh.apply({"models": [{"name": "qwen", "upstream_model": OWN, "serving": serving}]})

    mesh.configure("edge", PLACEMENT)
    yield
    if not starts:
        mesh.file("eu", "broken").touch()
    mesh.first.run("portolan models placement auto on")
    place(weights_gb)
    mesh.send("qwen")
    yield
    mesh.file("eu", "broken").unlink(missing_ok=True)
    place(17)


def lost_machines(mesh: Deployment, *regions: str) -> Steps:
    yield
    for region in regions:
        mesh.stop(region)
    yield
    for region in regions:
        mesh.serve(region)


def firewall(mesh: Deployment, **rules: str) -> Steps:
    """Applies a rule to the packets that arrive at each named region's machine."""
    yield
    for region, rule in rules.items():
        chain = f"chain input {{ type filter hook input priority 0; {rule}; }}"
        mesh.machines[region].run(f"nft 'table ip fault {{ {chain}; }}'")
    yield
    for region in rules:
        mesh.machines[region].run("nft delete table ip fault")


def full_disk(mesh: Deployment) -> Steps:
    disk = mesh.file("us", "")
    yield
    subprocess.run(["mount", "-o", f"remount,size={shutil.disk_usage(disk).used + 2**20}", disk], check=True)
    mesh.machines["us"].run("! cat /dev/zero >filler")
    yield
    subprocess.run(["mount", "-o", "remount,size=64g", disk], check=True)


def preloaded(mesh: Deployment, fault: str) -> Steps:
    """A fault of faults.c, in `us`."""
    mesh.variables["LD_PRELOAD"] = str(Path("../faults.so").resolve())
    yield
    mesh.file("us", fault).touch()
    yield
    mesh.file("us", fault).unlink()


def expiring_certificate(mesh: Deployment) -> Steps:
    def issue(days: int) -> None:
        names = "-subj /CN=api.example.com -addext subjectAltName=DNS:api.example.com"
        mesh.machines["ap"].run(
            f"faketime -f -{90 - days}d openssl req -x509 -key api.key -days 90 {names} -out new.pem"
        )
        mesh.file("ap", "new.pem").replace(mesh.file("ap", "api.pem"))

    mesh.machines["ap"].run("openssl genpkey -algorithm ec -pkeyopt ec_paramgen_curve:P-256 -out api.key")
    issue(89)
    mesh.options["ap"] = "--tls-cert api.pem --tls-key api.key"
    yield
    issue(2)
    yield
    issue(89)


def missing_from_dns(mesh: Deployment) -> Steps:
    """While the machine in `ap` restarts, another program takes its HTTPS port."""
    for name, text in {"resolv.conf": f"nameserver {RESOLVERS['eu']}\n", "nsswitch.conf": "hosts: files dns\n"}.items():
        Path(name).write_text(text)
        subprocess.run(["mount", "--bind", name, f"/etc/{name}"], check=True)
    internet = Internet(Path("internet").resolve(), os.environ["PEBBLE"], mesh.stack)
    yield
    authority = f"--acme-directory https://example.com:{CA_PORT}/dir --acme-ca {internet.certificate}"
    internet.delegate(mesh.first.run(f"portolan dns enable mesh.example.com --email ops@example.com {authority}"))
    wait_for(
        "a certificate", lambda: "certificate: valid" in mesh.first.run("portolan dns status"), 180, 2, CommandError
    )
    mesh.stop("ap", signal.SIGTERM)
    with mesh.machines["ap"].host.entered():
        other_program = socket.create_server(("", 443))
    mesh.serve("ap")
    yield
    other_program.close()


def runaway_key(mesh: Deployment) -> Steps:
    """$30 a minute. The problem's own command is the repair."""
    yield
    mesh.send(OTHER_HOSTED, list(mesh.machines)[-1], key="agent", tokens=50_000)
    yield
    minutes, recent = (mesh.first.query(f"usage --key agent {how}")["rows"] for how in ("--by minute", "--since 30s"))
    is_exact = len(minutes) > 1 and recent[0]["calls"] < sum(minute["calls"] for minute in minutes)
    require("usage has the key's minutes, and its last 30 s alone", is_exact, (minutes, recent))


def spend_in_clickhouse(mesh: Deployment) -> Steps:
    """Central's log then has only sums of receipts."""
    use_clickhouse(mesh)
    return together(runaway_key(mesh), unpriced_model(mesh))


def unpriced_model(mesh: Deployment) -> Steps:
    yield
    mesh.send("openai/gpt-99")
    yield
    model = {"name": "openai/gpt-99", "provider": "openai", "upstream_model": "gpt-99"}
    mesh.apply({"models": [model | {"price": {"input": 1, "output": 2}}]})


def unreachable_bucket(mesh: Deployment) -> Steps:
    with mesh.first.host.entered():
        store = mesh.stack.enter_context(SeaweedFS(Path("bucket").resolve()))
        mesh.configure("edge", store.edge_table("eu"))
    yield from firewall(mesh, eu=f"tcp dport {store.ports['s3.port']} reject with tcp reset")


def use_clickhouse(mesh: Deployment) -> ClickHouse:
    with mesh.first.host.entered():
        server = mesh.stack.enter_context(ClickHouse("debian"))
    mesh.configure("central", f'[usage]\nstore = "clickhouse"\nclickhouse.url = "{server.url}"\n')
    return server


def unreachable_clickhouse(mesh: Deployment) -> Steps:
    return firewall(mesh, eu=f"tcp dport {use_clickhouse(mesh).port} reject with tcp reset")


def bad_change(mesh: Deployment) -> Steps:
    """A typo, and then an unrelated change. The problem's own command is the repair, and must keep the latter."""
    yield
    model = {"name": HOSTED, "provider": "openai", "upstream_model": "gpt-5-mimi", "price": {"input": 1, "output": 2}}
    mesh.apply({"models": [model]})
    mesh.apply({"tenants": [{"name": "newcomer"}]})
    yield
    mesh.first.run("portolan tenants show newcomer")


def together(*faults: Steps) -> Steps:
    for _step in zip(*faults, strict=True):
        yield
