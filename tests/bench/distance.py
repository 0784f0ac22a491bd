#!/usr/bin/env python3
"""Measures requests to a model 250 ms away, through the nearest edge and over a direct HTTP/2 connection.

    tests/bench/distance.py target/release/portolan [CASE...] [--turns DIR]

sizes  the round trips that single requests take
turns  an agent's turns, on a link without loss
lossy  the same with 1 % loss in each direction

Both paths cross one emulated link of 100 Mbit/s, and the model answers at once. The client is curl, on one open
connection. The direct path ends at nginx, with windows larger than any body and no slow start after idle.
Needs root or `unshare -r`, iproute2, and a kernel with BBR.
"""

import argparse
import base64
import contextlib
import itertools
import json
import random
import shutil
import signal
import statistics
import subprocess
import sysconfig
import tomllib
from collections.abc import Iterator
from pathlib import Path

from harness import catalog
from harness.checks import wait_for
from harness.cluster import Cluster
from harness.figures import figure
from harness.link import Link, sysctl
from harness.mesh import request
from harness.model_apis import ANSWERS
from harness.processes import SEARCH_PATH, Process, install, isolated
from harness.web import Json, Request, Response, Server, Stream, json_response
from proxies import system

ROUND_TRIP_S, MBIT_PER_S, QUEUE_S = 0.25, 100, 0.1
MODEL_PORT, DIRECT_PORT = 8000, 8443
"""The namespace is new, so these ports are free."""
PATHS = {"openai": "/v1/chat/completions", "anthropic": "/v1/messages", "responses": "/v1/responses"}
AGENT_DIALECTS = {"claude-code": "anthropic", "codex": "responses"}
SIZE = catalog.Size(models=0, tenants=64, keys=64)
"""Each run has a tenant of its own, so it finds nothing retained."""
MESH_ROUTES, TCP_ROUTES = ("peer", "central"), ("cubic", "bbr")


class SourceText:
    """Python's own library, as text of which no part is used twice."""

    def __init__(self) -> None:
        library = Path(sysconfig.get_path("stdlib"))
        files = sorted(file for pattern in ("*.py", "[a-r]*/*.py") for file in library.glob(pattern))
        self._characters = itertools.chain.from_iterable(file.read_text(errors="ignore") for file in files)

    def conversation(self, *sizes: int) -> list[Json]:
        """Requests that each add that many characters to the previous one."""
        messages, turns = list[Json](), list[Json]()
        for size in sizes:
            for role in ("assistant", "user"):
                text = "".join(itertools.islice(self._characters, size // 2))
                system.require(len(text) == size // 2, "this Python's library has too little text")
                messages.append({"role": role, "content": text})
            turns.append({"messages": [*messages]})
        return turns


def random_text(size: int) -> str:
    """Text that compresses as little as an image does."""
    return base64.b64encode(random.randbytes(size * 3 // 4)).decode()


def answer(received: Request) -> Response | Stream:
    """The model, in each API. A chat request's `seed` is the size of its answer."""
    body = received.json()
    written = ANSWERS[received.path]("m", input=10, output=1, text=random_text(body.get("seed", 4)))
    if received.path == PATHS["openai"]:
        return json_response(written.whole())
    return Stream([b"".join([*written.opening(), written.delta(written.text), *written.closing()])])


class Benchmark:
    """A mesh whose edge in `ap` is behind the link. The model and all other nodes are on the far side."""

    def __init__(self, cluster: Cluster, link: Link) -> None:
        self.cluster, self.link, self.edge = cluster, link, cluster.nodes["edge-ap"]
        config = tomllib.loads(Path(self.edge.config).read_text())
        self.listener, self.keys = config["ingress"][0], map(catalog.secret, range(SIZE.keys))
        url, models = f"http://127.0.0.1:{MODEL_PORT}", []
        for dialect in PATHS:
            served = {"dialect": dialect, "replicas": catalog.replicas(url, "eu"), "serving": {"probe": False}}
            models.append(catalog.priced_model(f"peer-{dialect}", context=2_000_000, **served))
            models.append(catalog.priced_model(f"central-{dialect}", context=2_000_000, provider=dialect))
        providers = [{"name": dialect, "dialect": dialect, "base_url": url} for dialect in PATHS]
        keys = catalog.keys(SIZE, range(SIZE.keys))["keys"]
        cluster.apply({**catalog.tenants(SIZE), "keys": keys, "providers": providers, "models": models})
        link.add_port("udp", int(config["mesh"]["listen"].rsplit(":", 1)[1]))
        link.add_port("tcp", DIRECT_PORT)

    @contextlib.contextmanager
    def direct_server(self) -> Iterator[None]:
        """Runs nginx in front of the model."""
        sysctl("tcp_slow_start_after_idle", 0)
        sysctl("tcp_no_metrics_save", 1)
        for buffer in ("tcp_rmem", "tcp_wmem"):
            sysctl(buffer, "4096 8388608 33554432")
        home, tls = self.cluster.home, self.listener["tls"]
        temporary = " ".join(f"{use}_temp_path {use};" for use in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        (home / "nginx.conf").write_text(f"""
            daemon off; master_process off; user root; pid nginx.pid; events {{}}
            http {{ access_log off; {temporary} server {{
                listen 127.0.0.1:{DIRECT_PORT} ssl http2;
                ssl_certificate {tls["certificate"]}; ssl_certificate_key {tls["key"]};
                client_max_body_size 8m; client_body_buffer_size 8m; http2_body_preread_size 8m;
                location /v1 {{ proxy_pass http://127.0.0.1:{MODEL_PORT}; proxy_http_version 1.1; }}
                location / {{ return 200; }}
            }} }}""")
        nginx = shutil.which("nginx", path=SEARCH_PATH) or "nginx"
        command = [nginx, "-p", home, "-c", "nginx.conf", "-e", "stderr"]
        with Process(command, home / "nginx.log", isolated(home)) as server:
            server.wait_until("nginx", (home / "nginx.pid").exists)
            yield

    def connect(self, route: str, key: str) -> str:
        """Returns a route's address. The edge restarts, so that its connections are as new as the direct one."""
        if route in TCP_ROUTES:
            self.link.use_tcp(route)
            return f"127.0.0.1:{DIRECT_PORT}"
        self.cluster.stop(self.edge, signal.SIGTERM)
        self.cluster.start(self.edge)
        hello = catalog.chat(f"{route}-openai", "hello")
        wait_for("the edge", lambda: request(self.edge, key, PATHS["openai"], hello)[0] == 200, poll_s=0.5)
        return str(self.listener["listen"])

    def send(self, route: str, dialect: str, bodies: list[Json]) -> list[float]:
        """Sends at most one request a second, and returns the seconds that each took."""
        key = next(self.keys)
        address = self.connect(route, key)
        each = [
            "-sSk",
            "--http2",
            "-m120",
            "-o/dev/null",
            "-w%{time_total} %{http_code} %{http_version} %{num_connects}\n",
        ]
        command = ["curl", "-q", "--rate", "1/s", *each, f"https://{address}/healthz"]
        for number, body in enumerate(bodies):
            file = self.cluster.home / f"body-{number}.json"
            named = {**body, "model": f"{route}-{dialect}"}
            file.write_bytes(json.dumps(named, separators=(",", ":"), ensure_ascii=False).encode())
            command += ["--next", *each, f"-Hauthorization: Bearer {key}", "-Hcontent-type: application/json"]
            command += ["--data-binary", f"@{file}", f"https://{address}{PATHS[dialect]}"]
        rows = [line.split() for line in subprocess.check_output(command, env={}, text=True).splitlines()[1:]]
        system.require(all(row[1:] == ["200", "2", "0"] for row in rows), f"a request failed or reconnected: {rows}")
        return [float(row[0]) for row in rows]

    def sizes(self, routes: list[str]) -> None:
        """Reports the median round trips of each kind of request."""
        text = SourceText()
        cases = [
            ("100 KB, new", 1.3, 0, [text.conversation(100_000)[0] for _ in range(3)]),
            ("1 MB, new", 2, 0, [text.conversation(1_000_000)[0] for _ in range(3)]),
            ("the next turn of 1 MB", 1.2, 1, text.conversation(1_000_000, *[5_000] * 5)),
            ("1 MB of base64", 2, 0, [catalog.chat("", random_text(1_000_000)) for _ in range(3)]),
            ("a response of 1 MB of base64", 2, 0, [catalog.chat("", "large", seed=1_000_000)] * 3),
        ]
        for (name, limit, skipped, bodies), route in itertools.product(cases, routes):
            trips = [seconds / ROUND_TRIP_S for seconds in self.send(route, "openai", bodies)[skipped:]]
            median = statistics.median(trips)
            if route in MESH_ROUTES:
                figure(f"{name}, {route}", median, "round trips", "<=", limit, f"the first {trips[0]:.2f}")
            else:
                print(f"     {name}, {route}: {median:.2f}, the first {trips[0]:.2f}", flush=True)

    def turns(self, routes: list[str], name: str, dialect: str, bodies: list[Json]) -> None:
        """The target is that an agent waits less through the mesh than on any direct connection."""
        name, means = f"{name}, {self.link.loss.value:.0%} loss", {}
        for route in routes:
            times = [1000 * seconds for seconds in self.send(route, dialect, bodies)]
            means[route] = round(statistics.mean(times))
            spread = f"median {statistics.median(times):.0f}, first {times[0]:.0f}, longest {max(times):.0f}"
            print(f"     {name}, {route}: ms per turn: mean {means[route]}, {spread}", flush=True)
        mesh, direct = ([means[route] for route in kind if route in means] for kind in (MESH_ROUTES, TCP_ROUTES))
        if mesh and direct:
            figure(f"{name}: a turn, against the best direct one", max(mesh), "ms", "<", min(direct), means)


def read_agents(directory: Path | None) -> list[tuple[str, str, list[Json]]]:
    """The name, API and requests of each agent. Without recordings, one conversation grows from 80 to 270 KB."""
    if directory is None:
        return [("generated turns", "openai", SourceText().conversation(80_000, *[10_000] * 19))]
    agents = []
    for name, dialect in AGENT_DIALECTS.items():
        files = sorted((directory / name).glob("*.json"))
        if not files:
            raise SystemExit(f"error: {directory / name} has no recorded requests")
        agents.append((name, dialect, [json.loads(file.read_bytes()) for file in files]))
    return agents


def main() -> None:
    losses, all_routes = {"sizes": 0, "turns": 0, "lossy": 0.01}, [*MESH_ROUTES, *TCP_ROUTES]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("portolan")
    parser.add_argument("cases", nargs="*", default=list(losses))
    parser.add_argument("--turns", type=Path, help="the directory of `tests/real/agents/run.sh link --record`")
    parser.add_argument("--routes", nargs="+", choices=all_routes, default=all_routes)
    options = parser.parse_args()
    if unknown := set(options.cases) - set(losses):
        parser.error(f"no such case: {', '.join(sorted(unknown))}")
    agents = read_agents(options.turns)
    install("from_apt nginx nginx-light")
    link = Link(ROUND_TRIP_S, MBIT_PER_S, QUEUE_S)
    Server(answer, port=MODEL_PORT)
    with Cluster(options.portolan) as cluster:
        benchmark = Benchmark(cluster, link)
        with benchmark.direct_server():
            for case in dict.fromkeys(options.cases):
                link.loss.value = losses[case]
                if case == "sizes":
                    benchmark.sizes(options.routes)
                else:
                    for agent in agents:
                        benchmark.turns(options.routes, *agent)


if __name__ == "__main__":
    main()
