"""Background processes, their ports and environment, and the installation of third-party programs."""

import contextlib
import os
import random
import signal
import socket
import subprocess
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Self

from .checks import wait_for

PEERS = Path(__file__).resolve().parents[2] / "real/peers"
REAL_HOME = Path(os.environ.get("REAL_HOME", Path.home() / ".cache/portolan/peers"))
SEARCH_PATH = os.environ.get("PATH", os.defpath) + ":/usr/sbin"
STOP_TIMEOUT_S = 30
PORTS = range(10_000, 18_000, 2)
"""Below the ports of tests/real/peers, `portolan up` and the kernel. Even, since `serve` also takes the next one."""

_unused_ports = iter(random.SystemRandom().sample(PORTS, len(PORTS)))


def free_port() -> int:
    """A loopback port that is free for TCP and UDP, for a program that cannot listen on port 0. None comes twice."""
    for port in _unused_ports:
        with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp, contextlib.suppress(OSError):
            tcp.bind(("127.0.0.1", port))
            udp.bind(("127.0.0.1", port))
            return port
    raise RuntimeError("no loopback port is free")


def is_listening(port: int) -> bool:
    """Whether a loopback port accepts TCP connections."""
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def isolated(home: Path, **more: str) -> dict[str, str]:
    """An environment without the user's keys and proxy settings."""
    return {"HOME": str(home), "PATH": SEARCH_PATH, "LANG": "C.UTF-8", "DO_NOT_TRACK": "1", **more}


def install(command: str) -> None:
    """Runs one of the installers of tests/real/peers/lib.sh, which do nothing if their package is there."""
    if subprocess.run(["bash", "-c", f'source "$0" && {command}', PEERS / "lib.sh"], check=False).returncode != 0:
        raise SystemExit(f"error: the installation failed: {command}")


class StartError(RuntimeError):
    """A process exited before it was ready."""


class Process:
    """A running program that appends its output to `log`. As a context manager, it stops at the end."""

    def __init__(
        self, command: Sequence[object], log: Path, env: Mapping[str, str] | None = None, cwd: Path | None = None
    ) -> None:
        self.log = log
        words = [str(word) for word in command]
        with log.open("ab") as out:
            self._log_start = out.tell()
            self._child = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=out, stderr=out, env=env, cwd=cwd)
        self.pid = self._child.pid

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.stop()

    def output(self) -> str:
        """What was added to the log since its start."""
        return self.log.read_bytes()[self._log_start :].decode(errors="replace")

    def is_running(self) -> bool:
        """Whether it has not exited."""
        return self._child.poll() is None

    def wait_until(
        self, what: str, is_ready: Callable[[], object], timeout_s: float = 120, poll_s: float = 0.1
    ) -> None:
        """As `wait_for`, but raises StartError, with the end of the log, as soon as the process exits."""
        wait_for(f"{what}; see {self.log}", lambda: not self.is_running() or is_ready(), timeout_s, poll_s)
        if not self.is_running():
            status = self._child.returncode
            raise StartError(f"{what} exited with status {status}; see {self.log}\n{self.output()[-2000:]}")

    def send_signal(self, how: signal.Signals) -> None:
        """Signals it, unless it has exited."""
        self._child.send_signal(how)

    def stop(self, how: signal.Signals = signal.SIGTERM) -> int:
        """Signals it, and then does as `wait`."""
        self.send_signal(how)
        return self.wait()

    def wait(self) -> int:
        """Returns its exit status. After `STOP_TIMEOUT_S` it is killed."""
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._child.wait(STOP_TIMEOUT_S)
        self._child.kill()
        return self._child.wait()
