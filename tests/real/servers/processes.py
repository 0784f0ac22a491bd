"""Starts a gateway and servers in a temporary directory, and stops them."""

import json
import os
import socket
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

Json = dict[str, Any]
KEY = "sk-of-the-real-servers-check"


def free_port() -> int:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return int(listener.getsockname()[1])


def fetch(url: str, body: Json | None = None) -> str:
    data = None if body is None else json.dumps(body).encode()
    headers = {"content-type": "application/json", "authorization": f"Bearer {KEY}"}
    with urllib.request.urlopen(urllib.request.Request(url, data, headers), timeout=300) as response:
        return str(response.read().decode())


def wait_for(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while time.monotonic() < deadline:
        with suppress(OSError):
            if condition():
                return
        time.sleep(0.5)
    sys.exit(f"FAIL: timed out: {what}")


def check(what: str, holds: object, seen: object = "") -> None:
    if not holds:
        sys.exit(f"FAIL: {what}: {seen}")
    print(f"PASS: {what}", flush=True)


def model(name: str, urls: list[str], replica: Json | None = None, **settings: object) -> Json:
    replicas = [{"name": f"r{n}", "region": "local", "url": url, **(replica or {})} for n, url in enumerate(urls)]
    return {"name": name, "price": {"input": 0.1, "output": 0.3}, "output_cap": 256, "replicas": replicas, **settings}


class Processes:
    """The programs of one check. Each writes to NAME.log."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        self.address = f"127.0.0.1:{free_port()}"

    def start(self, name: str, command: list[str], **variables: str) -> None:
        with (self.directory / f"{name}.log").open("ab") as log:
            self.running[name] = subprocess.Popen(
                command, cwd=self.directory, env=os.environ | variables, stdout=log, stderr=log
            )

    def stop(self, name: str) -> None:
        process = self.running.pop(name)
        process.terminate()
        with suppress(subprocess.TimeoutExpired):
            process.wait(15)
        process.kill()
        process.wait()

    def log(self, name: str) -> str:
        return (self.directory / f"{name}.log").read_text(errors="replace")

    def start_llama(self, *arguments: str) -> str:
        """Returns the URL of a llama.cpp server that requires KEY."""
        port = free_port()
        common = f"llama-server --host 127.0.0.1 --port {port} --threads 1 --metrics --offline --api-key {KEY}"
        self.start(f"llama-{port}", [*common.split(), *arguments])
        wait_for("llama.cpp", lambda: fetch(f"http://127.0.0.1:{port}/health"))
        return f"http://127.0.0.1:{port}"

    def start_gateway(self, models: list[Json], **variables: str) -> None:
        configuration = {
            "tenants": [{"name": "main"}],
            "apps": [{"tenant": "main", "name": "app"}],
            "keys": [{"name": "key", "tenant": "main", "app": "app", "secret": KEY}],
            "models": models,
        }
        (self.directory / "portolan.yaml").write_text(json.dumps(configuration))
        arguments = f"serve -f portolan.yaml --data data --listen {self.address}".split()
        self.start("gateway", [os.environ["PORTOLAN"], *arguments], **variables)
        wait_for("the gateway", lambda: fetch(f"http://{self.address}/readyz") is not None)

    def portolan(self, *arguments: str) -> str:
        command = [os.environ["PORTOLAN"], *arguments, "--mesh", "data"]
        return subprocess.run(command, cwd=self.directory, capture_output=True, text=True, check=False).stdout

    def chat(self, name: str, messages: list[Json] | None = None) -> Json:
        """The answer or the error."""
        body = {"model": name, "messages": messages or [{"role": "user", "content": "Hi"}], "max_tokens": 4}
        try:
            return dict(json.loads(fetch(f"http://{self.address}/v1/chat/completions", body | {"temperature": 0})))
        except urllib.error.HTTPError as error:
            return dict(json.load(error))


@contextmanager
def processes() -> Iterator[Processes]:
    with tempfile.TemporaryDirectory() as directory:
        started = Processes(Path(directory))
        try:
            yield started
        except BaseException:
            for name in started.running:
                print(f"--- {name}\n{started.log(name)[-3000:]}", file=sys.stderr)
            raise
        finally:
            for name in reversed(list(started.running)):
                started.stop(name)
