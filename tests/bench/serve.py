#!/usr/bin/env python3
"""Measures how soon `portolan serve` answers through a provider, and how much memory it then idles in.

tests/bench/serve.py target/release/portolan

The gateway has a file, as a service does. So the client knows its key, and sends its request as soon as it is ready.
"""

import argparse
import json
import signal
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness import catalog
from harness.checks import Verdicts
from harness.figures import figure
from harness.mesh import Node, request
from harness.model_server import ModelServer
from harness.processes import Process, free_port

READY_S = 1.0
IDLE_S = 10
ROUNDS = 5
# The first start delegates its CA while central is still being initialized, so a race shows only in some starts.
JOIN_ROUNDS = 60
KEY = "sk-bench-0123456789abcdef"


def write_config(path: Path, provider: str) -> None:
    """One key, one hosted model and one budget."""
    model = {"name": "m", "provider": "p", "context": 8192, "output_cap": 64, "price": {"input": 1, "output": 2}}
    config = {
        "tenants": [{"name": "t"}],
        "apps": [{"tenant": "t", "name": "a"}],
        "keys": [{"name": "k", "tenant": "t", "app": "a", "secret": KEY}],
        "providers": [{"name": "p", "base_url": provider, "credential": "the-providers-key"}],
        "models": [model],
        "budgets": [{"name": "b", "tenant": "t", "unit": "usd", "window": "month", "limit": 100}],
    }
    path.write_text(json.dumps(config))


@contextmanager
def gateway(portolan: str, config: Path, data: Path, stop: signal.Signals) -> Iterator[tuple[Node, float]]:
    """Runs a gateway. Yields it with the seconds from its start until it was ready and had answered one request."""
    address = f"127.0.0.1:{free_port()}"
    command = [portolan, "serve", "-f", config, "--data", data, "--listen", address]
    began = time.monotonic()
    process = Process(command, data.with_suffix(".log"), env={})
    try:
        node = Node("serve", "edge", process.pid, str(config), str(process.log), f"http://{address}")
        process.wait_until("the gateway", node.is_ready, poll_s=0.005)
        status, body = request(node, KEY, "/v1/chat/completions", catalog.chat("m", "serve"))
        if status != 200:
            raise SystemExit(f"the first request got {status} {body!r}\n{process.output()}")
        yield node, time.monotonic() - began
    finally:
        process.stop(stop)


def accepts_joins(portolan: str, config: Path, data: Path) -> bool:
    """Whether a gateway that starts in the new directory `data` issues a join token."""
    with gateway(portolan, config, data, signal.SIGKILL):
        command = [portolan, "nodes", "join-tokens", "create", "--role", "edge", "--region", "us", "--mesh", str(data)]
        return subprocess.run(command, capture_output=True, env={}, check=False).returncode == 0


def main() -> None:
    """Starts gateways in new directories, after SIGTERM and after SIGKILL."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("portolan", help="a release build")
    portolan, verdicts = parser.parse_args().portolan, Verdicts()
    starts = {
        "first start": signal.SIGTERM,
        "start after SIGTERM": signal.SIGKILL,
        "start after SIGKILL": signal.SIGTERM,
    }
    times: dict[str, list[float]] = {name: [] for name in starts}
    with tempfile.TemporaryDirectory() as home:
        config = Path(home, "config.yaml")
        write_config(config, ModelServer(output_tokens=8, tokens_per_s=100_000).url)
        for number in range(ROUNDS):
            for name, stop in starts.items():
                with gateway(portolan, config, Path(home, f"data-{number}"), stop) as (_node, took):
                    times[name].append(took)
        for name, samples in times.items():
            median = f"median {statistics.median(samples):.2f} s"
            figure(f"{name}: slowest first answer of {ROUNDS}", max(samples), "s", "<=", READY_S, median)
        joinable = sum(accepts_joins(portolan, config, Path(home, f"join-{n}")) for n in range(JOIN_ROUNDS))
        verdicts.check("a new gateway issues join tokens", joinable == JOIN_ROUNDS, f"{joinable} of {JOIN_ROUNDS}")
        for name in ("first start", "restart"):
            with gateway(portolan, config, Path(home, "idle"), signal.SIGTERM) as (node, _took):
                before = node.cpu_s()
                time.sleep(IDLE_S)
                memory, share = node.memory_mib(), (node.cpu_s() - before) / IDLE_S
                measured = f"{memory} MiB, of which {node.memory_mib('RssAnon')} anonymous; {share:.1%} of a core"
                print(f"{name}: idle in {measured}", flush=True)
    verdicts.finish()


if __name__ == "__main__":
    main()
