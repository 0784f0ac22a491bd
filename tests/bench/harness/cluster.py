"""A mesh started by `portolan up`, whose nodes can be measured, killed, and restarted from any executable."""

import http.client
import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Any, Self
from urllib.parse import urlparse

Json = dict[str, Any]


def wait_for(what: str, condition: Callable[[], object], timeout_s: float = 60, poll_s: float = 0.02) -> None:
    """Polls until `condition` is true. Raises TimeoutError, naming `what`, if it never is."""
    deadline = time.monotonic() + timeout_s
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out after {timeout_s} s waiting for {what}")
        time.sleep(poll_s)


@dataclass
class Node:
    """One edge or central process."""

    name: str
    role: str
    pid: int
    config: str
    log: str
    url: str | None
    stopped: bool = False
    """Whether the script ended it on purpose."""

    def is_running(self) -> bool:
        """Whether any thread of the process is alive, and so may still hold its ports and locks."""
        try:
            stats = [(task / "stat").read_text() for task in Path(f"/proc/{self.pid}/task").iterdir()]
        except (FileNotFoundError, ProcessLookupError):
            return Path(f"/proc/{self.pid}").exists()
        return any(stat.rsplit(") ", 1)[1][0] not in "ZX" for stat in stats)

    def cpu_s(self) -> float:
        """User and system time of the process."""
        fields = Path(f"/proc/{self.pid}/stat").read_text().rsplit(") ", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def memory_mib(self, field: str = "VmRSS") -> int:
        """Resident memory; `VmHWM` gives its peak."""
        lines = Path(f"/proc/{self.pid}/status").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith(field)) // 1024


class Cluster:
    """Context manager around `portolan up` on free ports. Its directory is kept if the script fails."""

    def __init__(self, binary: str, *options: str) -> None:
        self.binary = str(Path(binary).resolve())
        self.home = Path(tempfile.mkdtemp(prefix="portolan-bench-"))
        self.data = self.home / "mesh"
        self.nodes: dict[str, Node] = {}
        self._options = options
        self._processes: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Self:
        log = self.home / "up.log"
        up = self._spawn([self.binary, "up", "--port", "0", "--data", str(self.data), *self._options], log)
        try:
            wait_for("the mesh to start", lambda: "Ctrl-C" in log.read_text() or up.poll() is not None, 120)
            if up.poll() is not None:
                raise SystemExit(f"error: `{self.binary} up` exited with status {up.returncode}; see {log}")
            for node in json.loads((self.data / "mesh.json").read_text())["nodes"]:
                facts = {field: node[field] for field in ("name", "role", "pid", "config", "log")}
                self.nodes[node["name"]] = Node(**facts, url=node.get("plain"))
        except BaseException as error:
            self.__exit__(type(error), error, None)
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for process in self._processes:
            process.terminate()
        for process in self._processes:
            try:
                process.wait(30)
            except subprocess.TimeoutExpired:
                process.kill()
        if error is None or isinstance(error, KeyboardInterrupt):
            # If a signal killed `up`, its nodes may still be writing.
            wait_for("the nodes to exit", lambda: not any(node.is_running() for node in self.nodes.values()))
            shutil.rmtree(self.home)
        else:
            print(f"logs are kept in {self.home}")

    def _spawn(self, command: list[str], log: Path) -> subprocess.Popen[bytes]:
        with log.open("a") as out:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=out, stderr=out)
        self._processes.append(process)
        return process

    def version(self) -> str:
        """What the executable prints for `--version`."""
        return subprocess.run([self.binary, "--version"], capture_output=True, text=True, check=True).stdout.strip()

    def with_role(self, role: str) -> list[Node]:
        """All `edge` or all `central` nodes."""
        return [node for node in self.nodes.values() if node.role == role]

    def stop(self, node: Node, how: signal.Signals = signal.SIGKILL) -> None:
        """Signals a node and waits until it is gone."""
        node.stopped = True
        os.kill(node.pid, how)
        wait_for(f"{node.name} to exit", lambda: not node.is_running())

    def start(self, node: Node, binary: str | None = None, wrapper: Sequence[str] = ()) -> None:
        """Starts a stopped node on its data directory. A `wrapper` must run it in its own process, as valgrind does."""
        command = [*wrapper, binary or self.binary, node.role, "--config", node.config]
        node.pid, node.stopped = self._spawn(command, Path(node.log)).pid, False

    def exited_by_themselves(self) -> list[str]:
        """Nodes that are gone although the script did not stop them."""
        return [node.name for node in self.nodes.values() if not node.stopped and not node.is_running()]

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Runs an operator command."""
        command = [self.binary, *arguments, "--mesh", str(self.data)]
        return subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)

    def operate(self, *arguments: str) -> str:
        """Runs an operator command that must succeed, and returns its output."""
        done = self.run(*arguments)
        if done.returncode != 0:
            raise RuntimeError(f"portolan {' '.join(arguments)}: {done.stderr}")
        return done.stdout

    def query(self, *arguments: str) -> Any:  # noqa: ANN401 - the shape depends on the command
        """The parsed `--json` output of an operator command."""
        return json.loads(self.operate(*arguments, "--json"))

    def apply(self, catalog: Json | str) -> None:
        """Applies a catalog, given as objects or as YAML text."""
        with tempfile.NamedTemporaryFile("w", suffix=".yaml", dir=self.home) as file:
            file.write(catalog if isinstance(catalog, str) else json.dumps(catalog))
            file.flush()
            self.operate("apply", "-f", file.name)

    def receipts(self) -> list[Json]:
        """Every receipt in the usage store."""
        rows: list[Json] = self.query("receipts", "--limit", "1000000")["receipts"]
        return rows


def request(edge: Node, key: str, path: str, body: Json | bytes | None = None, **headers: str) -> tuple[int, bytes]:
    """One HTTP request on a new connection: a POST if it has a body. Status 0 means that the connection failed."""
    address = urlparse(edge.url or "")
    connection = http.client.HTTPConnection(address.hostname or "", address.port, timeout=60)
    sent = {"authorization": f"Bearer {key}", "content-type": "application/json"}
    sent |= {name.replace("_", "-"): value for name, value in headers.items()}
    try:
        raw = json.dumps(body).encode() if isinstance(body, dict) else body
        connection.request("GET" if raw is None else "POST", path, raw, sent)
        response = connection.getresponse()
        return response.status, response.read()
    except (OSError, http.client.HTTPException) as error:
        return 0, repr(error).encode()
    finally:
        connection.close()


class Verdicts:
    """Prints each requirement with its measurement, and remembers whether all were met."""

    def __init__(self) -> None:
        self._failed: list[str] = []

    def check(self, requirement: str, met: bool, measured: object) -> None:
        """Records one requirement."""
        print("PASS" if met else "FAIL", f"{requirement}: {measured}", flush=True)
        if not met:
            self._failed.append(requirement)

    def finish(self) -> None:
        """Exits with status 1 if a requirement was missed."""
        if self._failed:
            raise SystemExit(f"{len(self._failed)} requirements missed")
