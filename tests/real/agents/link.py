"""Counts the bytes that twenty turns of real agents send to a distant region. Start it with `run.sh link`.

A load balancer alternates between two edges in a region without central. The kernel counts every packet from those
to the nodes that can serve the model, with headers, acknowledgements and receipts. The traffic of the idle mesh is
subtracted, since it grows with the time that the agent takes.
"""

import argparse
import json
import os
import secrets
import subprocess
import sys
import sysconfig
import tempfile
import time
from fnmatch import fnmatchcase
from pathlib import Path

import checks
import tasks
from clients import CLIENTS
from harness import members
from harness.cluster import Cluster
from harness.mesh import Node
from harness.web import Request, Response, Server, Stream, round_robin
from imitations.script import Json, Script
from imitations.server import serving
from routes import Routes
from targets import TARGETS

TURNS, MAX_SHARE, IDLE_S = 20, 0.15, 2
HOME, MODEL_REGION = "ap", "eu"
LAYOUT = ("--wan", "--edges", "2", "--regions", f"{MODEL_REGION},us,sa,{HOME}")
# The last two are converted to another API.
CASES = [
    "claude-code/anthropic-budget/peer",
    "claude-code/anthropic-budget/central",
    "codex/openai-responses/peer",
    "codex/openai-responses/central",
    "claude-code/gemini/central",
    "codex/anthropic-budget/peer",
]


def reading_script(directory: Path, reader: tasks.Reader) -> Script:
    """In each turn but the last, the agent reads another source file of 3 to 16 KB from Python's library."""
    library = sorted(Path(sysconfig.get_path("stdlib")).glob("*.py"))
    sources = [file for file in library if 3_000 < file.stat().st_size < 16_000]
    steps = []
    for number in range(TURNS - 1):
        path, word = directory / f"part{number}.txt", secrets.token_hex(6)
        steps += reader(path, word)
        path.write_text(f"{word}\n{sources[number].read_text()}")
    return Script(steps, "I have read every file ✓")


def balancer(edges: list[Node], bodies: list[bytes]) -> Server:
    """A proxy that sends each request to the next edge, and adds its body to `bodies`."""
    forward = round_robin([str(edge.url) for edge in edges])

    def record(request: Request) -> Response | Stream:
        bodies.append(request.body)
        return forward(request)

    return Server(record)


class PacketCounter:
    """An nftables counter of the packets that the link emulator delivers from some nodes to others."""

    def __init__(self, table: str, senders: list[Node], receivers: list[Node]) -> None:
        def addresses(nodes: list[Node], setting: str) -> str:
            listed = (members.settings(node)["mesh"][setting] for node in nodes)
            return "{" + ", ".join(address.replace(":", " . ") for address in listed) + "}"

        self.table = table
        rules = f"""
            add table ip {table}
            add counter ip {table} sent
            add chain ip {table} packets {{ type filter hook output priority 0; }}
            add rule ip {table} packets ip saddr . udp sport {addresses(senders, "advertise")} \
                ip daddr . udp dport {addresses(receivers, "listen")} counter name sent
        """
        subprocess.run(["nft", "-f", "-"], input=rules, text=True, check=True)

    def idle_rate(self) -> float:
        """Bytes per second, in the quieter of two periods."""
        rates = []
        for _period in range(2):
            began, before = time.monotonic(), self.read()
            time.sleep(IDLE_S)
            rates.append((self.read() - before) / (time.monotonic() - began))
        return min(rates)

    def read(self) -> int:
        listed = subprocess.check_output(["nft", "--json", "list", "counter", "ip", self.table, "sent"])
        return int(json.loads(listed)["nftables"][-1]["counter"]["bytes"])


def as_replica(provider: Json, model: Json) -> Json:
    """The provider's model as one that the edges of its region call."""
    replica = {"region": MODEL_REGION, "url": provider["base_url"], "credential": provider["credential"]}
    own = {name: value for name, value in model.items() if name != "provider"}
    own |= {"context": 200_000, "output_cap": 64_000}
    return own | {"preset": provider["preset"], "replicas": [replica], "serving": {"probe": False}}


def run(routes: Routes, case: str, directory: Path, record: Path | None) -> bool:
    agent, target_name, path = case.split("/")
    client, target, name = CLIENTS[agent], TARGETS[target_name], directory.name
    (directory / "work").mkdir(parents=True)
    script, bodies = reading_script(directory / "work", client.reader), list[bytes]()
    service = target.imitation(target.model()["upstream_model"], script)
    senders = routes.mesh.edges(HOME)
    receivers = routes.mesh.edges(MODEL_REGION) if path == "peer" else routes.mesh.with_role("central")
    # A new key finds nothing that an earlier case has sent.
    key = routes.add_key(name)
    route = f"{client.model_prefix}-{name}"
    with serving(service) as url, balancer(senders, bodies) as gateway:
        provider, model = target.configuration(name, url, service.credential)
        providers, models = ([], [as_replica(provider, model)]) if path == "peer" else ([provider], [model])
        routes.add(route, providers, models)
        counter = PacketCounter(name, senders, receivers)
        idle_rate, before, began = counter.idle_rate(), counter.read(), time.monotonic()
        result = client.run(directory, gateway.url, key, route)
        idle = round(idle_rate * (time.monotonic() - began))
        crossed, total = counter.read() - before - idle, sum(map(len, bodies))
    if record:
        (record / agent).mkdir(parents=True, exist_ok=True)
        for number, body in enumerate(bodies):
            (record / agent / f"{number:02}.json").write_bytes(body)
    faults = list(checks.completion(result, script, [service]))
    # No compression of source code reaches a tenth, so fewer bytes mean that the counter missed the path.
    if not faults and not len(bodies[-1]) / 10 < crossed <= total * MAX_SHARE:
        faults.append(f"the limit is {MAX_SHARE:.0%}")
    figures = f"{crossed:,} of {total:,} bytes in {len(bodies)} turns, {crossed / max(total, 1):.1%}"
    figures += f" ({(crossed + idle) / max(total, 1):.1%} with idle traffic)"
    print("FAIL" if faults else "PASS", f"{case}: {'; '.join([figures, *faults])}", flush=True)
    return not faults


def main() -> int:
    parser = argparse.ArgumentParser(prog="run.sh link")
    parser.add_argument("cases", nargs="*", default=["*"], help=f"patterns among {', '.join(CASES)}")
    parser.add_argument("--record", type=Path, metavar="DIR", help="save the requests as DIR/AGENT/NN.json")
    options = parser.parse_args()
    cases = [case for case in CASES if any(fnmatchcase(case, pattern) for pattern in options.cases)]
    if not cases:
        parser.error("no case matches")
    if str(Path("/proc/self/ns/net").readlink()) == os.environ["OUTER_NETWORK"]:
        sys.exit("error: counting packets needs a network namespace; run as root, or allow `unshare --net`")
    with (
        tempfile.TemporaryDirectory(prefix="portolan-link-") as root,
        Cluster(os.environ["PORTOLAN"], *LAYOUT) as mesh,
    ):
        routes = Routes(mesh)
        passed = [run(routes, case, Path(root, f"case{number}"), options.record) for number, case in enumerate(cases)]
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
