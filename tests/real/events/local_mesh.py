"""A mesh of `portolan up` whose central nodes run with additional configuration."""

import contextlib
import json
import os
import signal
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any


def wait_for(what: str, condition: Callable[[], object], timeout_s: float = 90) -> None:
    deadline = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.2)


class Mesh:
    def __init__(self, portolan: str, directory: Path) -> None:
        self.portolan, self.directory = portolan, directory
        self.restarted: dict[str, subprocess.Popen[bytes]] = {}
        self.facts: Any = None

    def spawn(self, log: str, *arguments: str) -> subprocess.Popen[bytes]:
        with (self.directory / f"{log}.log").open("ab") as out:
            return subprocess.Popen([self.portolan, *arguments], stdin=subprocess.DEVNULL, stdout=out, stderr=out)

    def nodes(self, role: str) -> list[Any]:
        return [node for node in self.facts["nodes"] if node["role"] == role]

    def try_run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        reach = ["--admin", ",".join(self.facts["admin"]), "--credentials", self.facts["operator"]]
        return subprocess.run([self.portolan, *arguments, *reach], capture_output=True, text=True, check=False)

    def run(self, *arguments: str) -> str:
        done = self.try_run(*arguments)
        assert done.returncode == 0, f"{arguments}: {done.stderr}"
        return done.stdout

    def leader(self) -> str | None:
        leader: str | None = json.loads(self.try_run("status", "--json").stdout or "{}").get("leader")
        return leader

    def start(self, node: dict[str, Any]) -> None:
        self.restarted[node["name"]] = self.spawn(node["name"], node["role"], "--config", node["config"])

    def stop(self, node: dict[str, Any], how: signal.Signals) -> None:
        process = self.restarted.pop(node["name"], None)
        if process:
            process.send_signal(how)
            process.wait()
        else:
            os.kill(node["pid"], how)
            wait_for(f"{node['name']} ends", lambda: not Path(f"/proc/{node['pid']}/fd/0").exists())

    def configure_central(self, tables: str) -> None:
        for node in self.nodes("central"):
            with Path(node["config"]).open("a") as config:
                config.write(f"\n{tables}\n")
            self.stop(node, signal.SIGTERM)
            self.start(node)
            self.wait_for_members()

    def wait_for_members(self) -> None:
        def is_whole() -> bool:
            status = json.loads(self.try_run("status", "--json").stdout or "{}")
            return bool(status.get("leader")) and all(member["reachable"] for member in status["members"])

        wait_for("all members respond", is_whole)

    def kill_leader(self) -> None:
        """Kills the leader, and starts it again once another node leads."""
        node = next(node for node in self.nodes("central") if node["name"] == self.leader())
        self.stop(node, signal.SIGKILL)
        wait_for("a new leader", lambda: self.leader() not in (None, node["name"]))
        self.start(node)
        self.wait_for_members()

    def chat(self, model: str = "demo-small", user: str | None = None) -> int:
        """Sends a request to the first edge, and returns its status."""
        body = {"model": model, "max_tokens": 4, "messages": [{"role": "user", "content": "hi"}]}
        headers = {"authorization": f"Bearer {self.facts['key']}", "content-type": "application/json"}
        if user:
            headers["x-portolan-user"] = user
        url = f"{self.nodes('edge')[0]['plain']}/v1/chat/completions"
        try:
            with urllib.request.urlopen(urllib.request.Request(url, json.dumps(body).encode(), headers), timeout=30):
                return 200
        except urllib.error.HTTPError as error:
            return error.code

    def logs(self) -> str:
        return "".join(path.read_text() for path in self.directory.glob("*.log"))


@contextlib.contextmanager
def running(portolan: str) -> Iterator[Mesh]:
    with tempfile.TemporaryDirectory() as directory:
        mesh = Mesh(portolan, Path(directory))
        up = mesh.spawn("up", "up", "--port", "0", "--data", f"{directory}/mesh")
        try:
            wait_for("the mesh starts", lambda: "Ctrl-C" in mesh.logs())
            mesh.facts = json.loads((mesh.directory / "mesh/mesh.json").read_text())
            yield mesh
        except BaseException:
            print("\n".join([line for line in mesh.logs().splitlines() if "WARN" in line or "ERROR" in line][-40:]))
            raise
        finally:
            processes = [*mesh.restarted.values(), up]
            for process in processes:
                process.terminate()
            for process in processes:
                process.wait()
