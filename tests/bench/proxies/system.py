"""The kernel's accounting of processes, and their placement on cores."""

import contextlib
import os
import platform
import re
import resource
import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from harness.web import Json


class MeasurementError(Exception):
    """A gateway or a tool did not do what a measurement relies on, so its figures are void."""


def require(condition: object, problem: str) -> None:
    """Raises MeasurementError unless `condition` is true."""
    if not condition:
        raise MeasurementError(problem)


def cpu_s(pid: int) -> float:
    """User and system time of all threads that a process has had. /proc/PID/stat rounds the same figure to 10 ms."""
    # The id that clock_getcpuclockid(3) returns on Linux.
    return time.clock_gettime((~pid << 3) | 2)


def status(pids: Iterable[int], field: str) -> int:
    """The sum of a field of /proc/PID/status, such as `Threads`, or `VmRSS` in KiB."""
    return sum(int(Path(f"/proc/{pid}/status").read_text().split(f"\n{field}:")[1].split()[0]) for pid in pids)


def reset_peak_memory(pids: Iterable[int]) -> None:
    """Lowers `VmHWM` to the present resident size."""
    for pid in pids:
        Path(f"/proc/{pid}/clear_refs").write_text("5")


def threads(pid: int) -> list[int]:
    """The thread ids of a process."""
    return [int(task) for task in os.listdir(f"/proc/{pid}/task")]


def family(pid: int) -> list[int]:
    """A process and its descendants."""
    parents = {}
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            parents[int(stat.parent.name)] = int(stat.read_text().rsplit(") ", 1)[1].split()[1])
    found = [pid]
    for member in found:
        found.extend(child for child, parent in parents.items() if parent == member)
    return found


def pin(pid: int, cores: set[int]) -> None:
    """Restricts all threads of a running process to `cores`."""
    for thread in threads(pid):
        with contextlib.suppress(ProcessLookupError):
            os.sched_setaffinity(thread, cores)


def set_idle_priority(pid: int, idle: bool) -> None:
    """Lets a process run only while its core is otherwise idle. Only root can undo this, so others change nothing."""
    for thread in threads(pid) if os.geteuid() == 0 else ():
        with contextlib.suppress(ProcessLookupError):
            os.sched_setscheduler(thread, os.SCHED_IDLE if idle else os.SCHED_OTHER, os.sched_param(0))


@contextlib.contextmanager
def running_on(cores: set[int]) -> Iterator[None]:
    """Processes started in this context inherit `cores`, and so size their thread pools for them."""
    before = os.sched_getaffinity(0)
    os.sched_setaffinity(0, cores)
    try:
        yield
    finally:
        os.sched_setaffinity(0, before)


@dataclass(frozen=True)
class Cores:
    """Which cores run what. On a small machine, later roles share the load generator's core."""

    one: set[int]
    two: set[int]
    load: set[int]
    mock: set[int]
    background: set[int]
    """For the nodes of the mesh that a case does not measure."""

    @classmethod
    def of_this_machine(cls) -> Self:
        """Divides the cores that this process may use."""
        cores = sorted(os.sched_getaffinity(0))
        require(len(cores) >= 2, "the benchmark needs two cores")
        rest = cores[:-2] or cores[:1]
        return cls({cores[-1]}, set(cores[-2:]), set(rest[:1]), set(rest[1:2] or rest[:1]), set(rest[2:] or rest[-1:]))


class Machine:
    """Describes the hardware, and what else it was busy with since this object was made."""

    def __init__(self) -> None:
        self._began, self._busy, self._own = time.monotonic(), self._busy_s(), self._own_s()
        self._load = os.getloadavg()[0]

    @staticmethod
    def _busy_s() -> float:
        user, nice, system, _idle, _iowait, irq, softirq, steal = Path("/proc/stat").read_text().split()[1:9]
        return sum(map(int, (user, nice, system, irq, softirq, steal))) / os.sysconf("SC_CLK_TCK")

    @staticmethod
    def _own_s() -> float:
        usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
        return sum(usage.ru_utime + usage.ru_stime for usage in usages)

    def facts(self) -> Json:
        """Call this after all child processes have ended, because their CPU time is known only then."""
        model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
        others = (self._busy_s() - self._busy) - (self._own_s() - self._own)
        available = (time.monotonic() - self._began) * (os.cpu_count() or 1)
        return {
            "processor": model[1] if model else platform.machine(),
            "cores": os.cpu_count(),
            "kernel": platform.release(),
            "load_average_before": round(self._load, 2),
            "other_programs_cpu_percent": round(max(0, others) / available * 100, 1),
        }
