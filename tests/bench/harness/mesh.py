"""Real nodes in a temporary directory, which can be measured, killed, and restarted from any executable."""

import itertools
import json
import os
import shutil
import signal
import subprocess
import tempfile
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from . import catalog
from .checks import wait_for
from .processes import Process, StartError, free_port
from .web import Json, Response, fetch, is_ok


@dataclass
class Node:
    """One edge or central process."""

    name: str
    role: str
    pid: int
    config: str
    log: str
    url: str | None
    region: str = ""
    stopped: bool = False
    """Whether the script ended it on purpose."""
    metrics_url: str | None = None
    """The address of its metrics, if that is not `url`."""

    def metrics(self) -> str:
        """An edge's metrics."""
        return fetch(f"{self.metrics_url or self.url}/metrics").text

    def is_running(self) -> bool:
        """Whether any thread of the process is alive, and so may still hold its ports and locks."""
        try:
            stats = [(task / "stat").read_text() for task in Path(f"/proc/{self.pid}/task").iterdir()]
        except (FileNotFoundError, ProcessLookupError):
            return Path(f"/proc/{self.pid}").exists()
        return any(stat.rsplit(") ", 1)[1][0] not in "ZX" for stat in stats)

    def is_ready(self) -> bool:
        """Whether an edge passes its readiness check."""
        return is_ok(f"{self.url}/readyz")

    def cpu_s(self) -> float:
        """User and system time of the process."""
        fields = Path(f"/proc/{self.pid}/stat").read_text().rsplit(") ", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def memory_mib(self, field: str = "VmRSS") -> int:
        """Resident memory; `VmHWM` gives its peak."""
        lines = Path(f"/proc/{self.pid}/status").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith(field)) // 1024


def request(edge: Node, key: str, path: str, body: Json | bytes | None = None, **headers: str) -> tuple[int, bytes]:
    """One HTTP request on a new connection: a POST if it has a body. Status 0 means that the connection failed."""
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    try:
        response = fetch(f"{edge.url}{path}", body, key, named, timeout_s=60)
    except OSError as error:
        return 0, repr(error).encode()
    return response.status, response.body


class Mesh(ABC):
    """A context manager that starts the nodes and ends them. Its directory is kept if the script fails."""

    def __init__(self, binary: str) -> None:
        self.binary = str(Path(binary).resolve())
        self.home = Path(tempfile.mkdtemp(prefix="portolan-bench-"))
        self.data = self.home / "mesh"
        self.nodes: dict[str, Node] = {}
        self.key = ""
        """The client key that the first start creates."""
        self.central_addresses: list[str] = []
        """Where edges join."""
        self._processes: list[Process] = []
        self._edge_numbers = itertools.count(1)

    @abstractmethod
    def _start(self) -> None:
        """Starts the first nodes, and returns when they serve."""

    def __enter__(self) -> Self:
        try:
            self._start()
        except BaseException as error:
            self.__exit__(type(error), error, None)
            if isinstance(error, StartError):
                raise SystemExit(f"error: {error}") from None
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for process in self._processes:
            process.send_signal(signal.SIGTERM)
        for process in self._processes:
            process.wait()
        if error is None or isinstance(error, KeyboardInterrupt):
            # If a signal killed `up`, its nodes may still be writing.
            wait_for("the nodes to exit", lambda: not any(node.is_running() for node in self.nodes.values()))
            shutil.rmtree(self.home)
        else:
            print(f"logs are kept in {self.home}")

    def spawn(self, command: Sequence[object], log: Path | str, env: Mapping[str, str] | None = None) -> Process:
        """Starts a program in `home`, to which `log` may be relative. It ends with the mesh."""
        process = Process(command, self.home / log, env, self.home)
        self._processes.append(process)
        return process

    def version(self) -> str:
        """What the executable prints for `--version`."""
        return subprocess.run([self.binary, "--version"], capture_output=True, text=True, check=True).stdout.strip()

    def with_role(self, role: str) -> list[Node]:
        """All `edge` or all `central` nodes."""
        return [node for node in list(self.nodes.values()) if node.role == role]

    def edges(self, region: str | None = None) -> list[Node]:
        """The edges that the script has not ended, oldest first."""
        return [edge for edge in self.with_role("edge") if not edge.stopped and region in (None, edge.region)]

    def edge_urls(self, region: str | None = None) -> list[str]:
        """Their addresses."""
        return [str(edge.url) for edge in self.edges(region)]

    def logs(self) -> str:
        """All that the nodes have logged."""
        return "".join(Path(node.log).read_text(errors="replace") for node in self.nodes.values())

    def stop(self, node: Node, how: signal.Signals = signal.SIGKILL) -> None:
        """Signals a node and waits until it is gone."""
        node.stopped = True
        os.kill(node.pid, how)
        wait_for(f"{node.name} to exit", lambda: not node.is_running(), poll_s=0.02)

    def start(self, node: Node, binary: str | None = None, wrapper: Sequence[str] = ()) -> None:
        """Starts a stopped node on its data directory. A `wrapper` must run it in its own process, as valgrind does."""
        executable = Path(binary or self.binary).resolve()
        node.pid = self.spawn([*wrapper, executable, node.role, "--config", node.config], node.log).pid
        node.stopped = False

    def add_edge(self, region: str, settings: str = "", name: str | None = None, binary: str | None = None) -> Node:
        """Joins and starts an edge as the manual does, and waits until it is ready.

        `settings` is TOML for its file: top-level fields, then tables. `name` is that of an ended edge to replace.
        """
        name = name or f"{region}-{next(self._edge_numbers)}"
        disk = self.home / name
        disk.mkdir()
        log = self.home / f"{name}.log"
        token = self.home / f"{region}.token"
        if not token.exists():
            token.write_text(self.query("nodes", "join-tokens", "create", "--region", region, "--ttl", "1d")["token"])
        join = ["nodes", "join", f"--token-file={token}", f"--name={name}", f"--out={disk}/credentials", "--wait=60s"]
        with log.open("a") as out:
            seeds = (f"--central={address}" for address in self.central_addresses)
            subprocess.run([self.binary, *join, *seeds], stdout=out, stderr=out, check=True)
        address = f"127.0.0.1:{free_port()}"
        (disk / "edge.toml").write_text(
            f'data = "{disk}/data"\ncentral = {self.central_addresses}\n{settings}\n'
            f'[mesh]\nlisten = "{address}"\ncredentials = "{disk}/credentials"\n'
            f'[[ingress]]\nlisten = "{address}"\nmetrics = true\n'
        )
        edge = Node(name, "edge", 0, str(disk / "edge.toml"), str(log), f"http://{address}", region)
        self.start(edge, binary)
        self.nodes.pop(name, None)
        self.nodes[name] = edge
        wait_for(f"{name} to be ready; see {log}", edge.is_ready)
        return edge

    def end_edge(self, edge: Node, how: signal.Signals) -> None:
        """Ends an added edge with SIGTERM or SIGKILL, and deletes its disk."""
        self.stop(edge, how)
        shutil.rmtree(self.home / edge.name)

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

    def apply(self, objects: Json | str) -> None:
        """Applies a catalog, given as objects or as YAML text."""
        with tempfile.NamedTemporaryFile("w", suffix=".yaml", dir=self.home) as file:
            file.write(objects if isinstance(objects, str) else json.dumps(objects))
            file.flush()
            self.operate("config", "apply", "-f", file.name)

    def wait_for_configuration(self) -> None:
        """Waits until as many edges as run have the present epoch of the configuration."""

        def has_arrived() -> bool:
            status = self.query("status")
            return sum(edge["epoch"] == status["epoch"] for edge in status["edges"]) >= len(self.edges())

        wait_for("the edges to have the configuration", has_arrived)

    def publish(self, objects: Json | str) -> None:
        """Applies a catalog, and waits until the edges have it."""
        self.apply(objects)
        self.wait_for_configuration()

    def chat(self, model: str, tag: str = "chat", edge: Node | None = None, **fields: object) -> Response:
        """Sends a short chat request with the first key, by default to the oldest edge."""
        url = (edge or self.edges()[0]).url
        return fetch(f"{url}/v1/chat/completions", catalog.chat(model, tag, **fields), self.key, timeout_s=300)

    def receipts(self, *filters: str) -> list[Json]:
        """The receipts in the usage store."""
        rows: list[Json] = self.query("usage", "receipts", "--limit", "1000000", *filters)["receipts"]
        return rows
