"""The gateways under test, on loopback and otherwise with their default settings."""

import itertools
import json
import os
import random
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Self

from harness.cluster import Cluster, Json, Node, request, wait_for

from .replay import KEY
from .servers import Server

SMG_VERSION = "1.13.0"
CLIENT = {
    "tenants": [{"name": "bench"}],
    "apps": [{"tenant": "bench", "name": "bench"}],
    "keys": [{"name": "bench", "tenant": "bench", "app": "bench", "secret": KEY}],
}
PRICED = {"price": {"input": 3, "cached_input": 0.3, "output": 15}, "context": 200_000, "output_cap": 4096}
_numbers = itertools.count()
_ports = iter(random.sample(range(10_000, 18_000), 8000))


def unique(prefix: str) -> str:
    """A name that no other replay uses, so that each starts with nothing learned."""
    return f"{prefix}-{next(_numbers)}"


def free_port(kind: socket.SocketKind = socket.SOCK_STREAM) -> int:
    """An unused loopback port, below the range from which the clients' connections could take it meanwhile."""
    for port in _ports:
        with socket.socket(type=kind) as unused, suppress(OSError):
            unused.bind(("127.0.0.1", port))
            return port
    raise RuntimeError("no loopback port is free")


def self_hosted(name: str, servers: list[Server], regions: tuple[str, ...] = ("local",)) -> Json:
    """A model whose replicas are dealt to `regions`."""
    dealt = zip(servers, itertools.cycle(regions))
    replicas = [{"name": f"r{server.port}", "region": region, "url": server.url} for server, region in dealt]
    return {"name": name, "preset": "vllm", "replicas": replicas, **PRICED}


def edge_urls(mesh: Cluster) -> list[str]:
    """The addresses of the edges that run."""
    return [edge.url for edge in mesh.with_role("edge") if edge.url and not edge.stopped]


def publish(mesh: Cluster, model: str, catalog: Json) -> None:
    """Applies `catalog`, and waits until every edge lists `model`."""
    mesh.apply(catalog)
    edges = [edge for edge in mesh.with_role("edge") if not edge.stopped]
    listed = f'"{model}"'.encode()
    wait_for(model, lambda: all(listed in request(edge, KEY, "/v1/models")[1] for edge in edges), poll_s=0.2)


class OneRegion(Cluster):
    """`portolan serve`, which more edges can join."""

    def __enter__(self) -> Self:
        self._central, listen = f"127.0.0.1:{free_port(socket.SOCK_DGRAM)}", f"127.0.0.1:{free_port()}"
        config = self.home / "portolan.yaml"
        config.write_text(json.dumps(CLIENT))
        options = ["--data", str(self.data), "--listen", listen, "--advertise", self._central]
        try:
            self._launch("serve", listen, ["serve", *options, "-f", str(config)])
        except BaseException as error:
            self.__exit__(type(error), error, None)
            raise
        return self

    def add_edge(self, settings: str = "") -> Node:
        """Joins an edge, whose file ends with `settings`."""
        name, listen = unique("edge"), f"127.0.0.1:{free_port()}"
        token, config, credentials = (self.home / f"{name}.{kind}" for kind in ("token", "toml", "credentials"))
        token.write_text(self.operate("tokens", "create", "--role", "edge", "--region", "local"))
        join = ["join", "--central", self._central, "--name", name, "--token-file", str(token)]
        subprocess.run([self.binary, *join, "--out", str(credentials)], check=True, capture_output=True)
        config.write_text(f"""
            data = "{self.home / name}"
            central = ["{self._central}"]
            mesh = {{ listen = "127.0.0.1:{free_port(socket.SOCK_DGRAM)}", credentials = "{credentials}" }}
            ingress = [{{ listen = "{listen}" }}]
            {settings}""")
        return self._launch(name, listen, ["edge", "--config", str(config)])

    def _launch(self, name: str, listen: str, arguments: list[str]) -> Node:
        log = self.home / f"{name}.log"
        process = self._spawn([self.binary, *arguments], log)
        node = self.nodes[name] = Node(name, "edge", process.pid, arguments[-1], str(log), f"http://{listen}")
        wait_for(name, lambda: process.poll() is not None or request(node, KEY, "/v1/models")[0] == 200, poll_s=0.2)
        if process.poll() is not None:
            raise RuntimeError(f"{name} did not start: {log.read_text()[-500:]}")
        return node


def install_smg() -> Path:
    """Installs SMG from PyPI into the cache directory, once, and returns its interpreter."""
    home = Path.home() / ".cache" / "portolan" / f"smg-{SMG_VERSION}"
    if not (home / "installed").exists():
        subprocess.run([sys.executable, "-m", "venv", home], check=True)
        subprocess.run([home / "bin" / "pip", "install", "--quiet", f"smg=={SMG_VERSION}"], check=True)
        (home / "installed").touch()
    return home / "bin" / "python"


@contextmanager
def smg(python: Path, servers: list[Server]) -> Iterator[str]:
    """Runs SMG in front of `servers`, and yields its address. Its model is named `m`."""
    port = free_port()
    # By default it listens on every address and downloads a tokenizer.
    command = [os.fspath(python), "-m", "smg.launch_router", "--host", "127.0.0.1", "--port", str(port)]
    command += ["--prometheus-host", "127.0.0.1", "--prometheus-port", str(free_port())]
    command += ["--disable-tokenizer-autoload", "--worker-urls", *(server.url for server in servers)]
    with tempfile.TemporaryDirectory(prefix="smg-") as home, (Path(home) / "log").open("w") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log, cwd=home, env={"HOME": home, "HF_HUB_OFFLINE": "1"})
        node = Node("smg", "edge", process.pid, "", log.name, f"http://127.0.0.1:{port}")

        def has_all_workers() -> bool:
            if process.poll() is not None:
                raise RuntimeError(f"SMG did not start: {Path(log.name).read_text()[-500:]}")
            status, body = request(node, KEY, "/workers")
            return status == 200 and sum(one["is_healthy"] for one in json.loads(body)["workers"]) == len(servers)

        try:
            wait_for("SMG to find its workers", has_all_workers, 180, 0.5)
            yield str(node.url)
        finally:
            process.kill()
            process.wait()
