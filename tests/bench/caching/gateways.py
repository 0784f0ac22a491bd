"""The gateways under test, on loopback and otherwise with their default settings."""

import itertools
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness.gateway import REGION, Gateway
from harness.processes import Process, free_port, isolated
from harness.web import Json, fetch, is_ok

from .replay import KEY
from .servers import Server

SMG_VERSION = "1.13.0"
# The client has no budget: the replays would use up $20.
CLIENT = {
    "tenants": [{"name": "bench"}],
    "apps": [{"tenant": "bench", "name": "bench"}],
    "keys": [{"name": "bench", "tenant": "bench", "app": "bench", "secret": KEY}],
}
# No price list has the scripted model.
PRICED = {"price": {"input": 3, "cached_input": 0.3, "output": 15}, "context": 200_000, "output_cap": 4096}
_numbers = itertools.count()


def unique(prefix: str) -> str:
    """A name that no other replay uses, so that each starts with nothing learned."""
    return f"{prefix}-{next(_numbers)}"


def self_hosted(name: str, servers: list[Server], regions: tuple[str, ...] = ("local",)) -> Json:
    """A model whose replicas are dealt to `regions`."""
    dealt = zip(servers, itertools.cycle(regions))
    replicas = [{"name": f"r{server.port}", "region": region, "url": server.url} for server, region in dealt]
    return {"name": name, "preset": "vllm", "replicas": replicas, **PRICED}


@contextmanager
def one_region(portolan: str, more_edges: int = 0) -> Iterator[Gateway]:
    """`portolan serve` with further edges in its region, and the benchmark's client."""
    with Gateway(portolan, joinable=True) as gateway:
        gateway.publish(CLIENT)
        for _ in range(more_edges):
            gateway.add_edge(REGION)
        yield gateway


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
    url = f"http://127.0.0.1:{port}"

    def has_all_workers() -> bool:
        workers = fetch(f"{url}/workers").json()["workers"] if is_ok(f"{url}/workers") else []
        return sum(one["is_healthy"] for one in workers) == len(servers)

    with tempfile.TemporaryDirectory(prefix="smg-") as directory:
        home = Path(directory)
        process = Process(command, home / "log", isolated(home, HF_HUB_OFFLINE="1"), home)
        try:
            process.wait_until("SMG with its workers", has_all_workers, 180, 0.5)
            yield url
        finally:
            process.stop(signal.SIGKILL)
