"""One measurement of one gateway: start it, check it, warm it up, and load it while the kernel's counters are read."""

import contextlib
import json
import os
import re
import signal
import statistics
import subprocess
import time
from array import array
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from harness import catalog
from harness.checks import wait_for
from harness.processes import REAL_HOME, isolated

from . import system, wire
from .gateways import BENCH, Gateway, fetch
from .http1 import STREAMS_OPENED_PER_S, Load
from .portolan import Portolan
from .system import require
from .workloads import Workload

Sample = dict[str, float]
"""Figures of one measurement, by name."""

RATE = 2_000
SETTLE_S = 0.3
"""Time after a load in which a gateway's deferred work, such as writing records, still counts."""
DECAY_S = 12
"""jemalloc returns free pages within this time. Until then, streams would reuse them and seem smaller."""
SOAK_WINDOWS = 20


@dataclass
class Trial:
    """A gateway with a workload. Its methods without arguments are the kinds of load."""

    gateway: Gateway
    workload: Workload
    model: str
    connections: int
    key_count: int
    seconds: float
    stream_count: int = 0
    profile: Path | None = None
    """Where `perf` saves a profile of the measured time."""
    sample: Sample = field(default_factory=dict)
    _requests: int = 0

    def run(self, cores: set[int], load: Callable[["Trial"], None]) -> Sample:
        """Starts the gateway on `cores`, and measures it under `load`."""
        upstream = self.gateway.site.upstream
        try:
            self.gateway.start(cores, self._keys())
            before = upstream.control()
            load(self)
            served = upstream.control() - before
            require(served == self._requests, f"the upstream served {served} of {self._requests} requests")
            self.gateway.check_requests(self._requests)
        finally:
            self.gateway.stop()
        return self.sample

    def _keys(self) -> list[str]:
        return [catalog.secret(number) for number in range(self.key_count)]

    def _verify(self) -> None:
        """The largest request must reach the upstream unchanged, and its response must be in the client's API."""
        body, upstream = self.workload.bodies(self.model)[-1], self.gateway.site.upstream
        upstream.control(digest=True)
        try:
            response = fetch(self.gateway.port, self.workload.path, body, catalog.secret(0))
        finally:
            upstream.control()
        self._requests += 1
        require(response.status == 200, f"status {response.status}: {response.body[:400]!r}")
        self.sample |= self.gateway.inspect(response)
        text = self.workload.answer(json.loads(response.body))
        require(text == wire.digest(json.loads(body)), "the prompt changed on its way to the upstream")

    @contextlib.contextmanager
    def _load(self, connections: int, workload: Workload | None = None) -> Iterator[Load]:
        workload = workload or self.workload
        with contextlib.closing(
            Load(self.gateway.port, workload.path, workload.bodies(self.model), self._keys())
        ) as load:
            load.connect(connections)
            yield load
            self._requests += load.completed

    @contextlib.contextmanager
    def _profiled(self, pids: list[int]) -> Iterator[None]:
        if self.profile is None:
            yield
            return
        with _start_perf(pids, self.profile) as perf:
            try:
                yield
            finally:
                perf.send_signal(signal.SIGINT)
                perf.wait()

    @contextlib.contextmanager
    def _metered(self, settle_s: float = SETTLE_S) -> Iterator[None]:
        """Adds the CPU time, duration, memory and threads of the enclosed load to the sample."""
        pids = self.gateway.pids()
        everyone = self.gateway.all_pids() if isinstance(self.gateway, Portolan) else pids
        with self._profiled(pids):
            time.sleep(settle_s)
            before, began = {pid: system.cpu_s(pid) for pid in everyone}, time.monotonic()
            yield
            self.sample["seconds"] = time.monotonic() - began
            self.sample |= {"threads": system.status(pids, "Threads"), "rss_kib": system.status(pids, "VmRSS")}
            time.sleep(settle_s)
            used = {pid: system.cpu_s(pid) - before[pid] for pid in everyone}
        self.sample |= {"cpu_s": sum(used[pid] for pid in pids), "all_nodes_cpu_s": sum(used.values())}
        self.sample["load_average"] = os.getloadavg()[0]

    def _divide_by(self, count: int) -> None:
        """Derives the figures per request or chunk."""
        require(count > 0, "nothing was served in the measured time")
        sample = self.sample
        sample |= {"count": count, "per_s": count / sample["seconds"], "cpu_us": sample["cpu_s"] * 1e6 / count}
        sample["all_nodes_cpu_us"] = sample["all_nodes_cpu_s"] * 1e6 / count
        sample["busy_percent"] = sample["cpu_s"] / sample["seconds"] * 100

    def closed_loop(self) -> None:
        """As many requests as the gateway serves. The warm-up uses every key once."""
        pids = self.gateway.pids()
        with self._load(self.connections, self.workload.shortened()) as load:
            load.closed_loop(min(1, self.seconds / 4), at_least=self.key_count)
        system.reset_peak_memory(pids)
        resident = system.status(pids, "VmRSS")
        self._verify()
        with self._load(self.connections) as load:
            load.closed_loop(0)
            warm = load.completed
            with self._metered():
                load.closed_loop(self.seconds)
            self._divide_by(load.completed - warm)
        self.sample["peak_kib"] = (system.status(pids, "VmHWM") - resident) / self.connections

    @contextlib.contextmanager
    def _load_generator_first(self) -> Iterator[None]:
        """Keeps the unmeasured nodes from delaying the load generator, whose core they may share."""
        mesh = self.gateway.all_pids() if isinstance(self.gateway, Portolan) else []
        others = set(mesh) - set(self.gateway.pids())
        for pid in others:
            system.set_idle_priority(pid, True)
        try:
            yield
        finally:
            for pid in others:
                system.set_idle_priority(pid, False)

    def fixed_rate(self) -> None:
        """`RATE` requests a second."""
        self._verify()
        latencies = array("d")
        with self._load(self.connections) as load, self._load_generator_first():
            load.closed_loop(0)
            load.fixed_rate(RATE, min(1, self.seconds / 4), lambda _latency: None)
            with self._metered():
                load.fixed_rate(RATE, self.seconds, latencies.append)
        self._divide_by(len(latencies))
        self.sample |= _percentiles(latencies)

    def streams(self) -> None:
        """Parallel streams, measured while all are open. One stream before them loads what all share."""
        self._verify()
        upstream, pids = self.gateway.site.upstream, self.gateway.pids()
        chunks = int((self.seconds + self.stream_count / STREAMS_OPENED_PER_S) / wire.CHUNK_GAP_S)
        workload = self.workload.streaming(max_tokens=chunks * 16)
        cold = self._idle_memory_kib(pids)
        upstream.control(chunks=2)
        with self._load(0, workload) as load:
            load.streams(1, 2, contextlib.nullcontext())
        resident = self._idle_memory_kib(pids)
        upstream.control(chunks=chunks)
        with self._load(0, workload) as load:
            self._divide_by(load.streams(self.stream_count, chunks, self._metered(settle_s=0)))
        self.sample["stream_kib"] = (self.sample["rss_kib"] - resident) / self.stream_count
        self.sample["first_stream_mib"] = (resident - cold) / 1024

    def _idle_memory_kib(self, pids: list[int]) -> int:
        """Resident memory without the free pages of earlier work."""
        if isinstance(self.gateway, Portolan):
            time.sleep(DECAY_S)
        return _settled_memory_kib(pids)

    def _with_tool(self, send: Callable[[Path, int], None]) -> None:
        """Measures a tool that sends a given number of requests. Two warm-ups find the number that fills the time."""
        self._verify()
        body = self.gateway.site.home / "body.json"
        body.write_bytes(self.workload.bodies(self.model)[0])
        count = 10 * self.connections
        for seconds in (min(1, self.seconds / 2), self.seconds):
            began = time.monotonic()
            send(body, count)
            self._requests += count
            count = max(10 * self.connections, int(count * seconds / (time.monotonic() - began)))
        with self._metered():
            send(body, count)
        self._requests += count
        self._divide_by(count)

    def _tool(self, *command: object) -> str:
        environment = isolated(self.gateway.site.home)
        done = subprocess.run(
            list(map(str, command)),
            cwd=BENCH,
            env=environment,
            capture_output=True,
            text=True,
            timeout=600,
            check=False,
        )
        require(done.returncode == 0, f"{command[0]} failed: {done.stderr[-600:]}")
        return done.stdout

    def _h2load(self, origin: str, protocol: str, *options: object) -> None:
        def send(body: Path, count: int) -> None:
            headers = ["-H", f"authorization: Bearer {catalog.secret(0)}", "-H", "content-type: application/json"]
            output = self._tool("h2load", "-n", count, "-d", body, *headers, *options, origin + self.workload.path)
            data = re.search(r"\((\d+)\) data", output)
            complete = f" {count} succeeded" in output and f" {count} 2xx" in output
            require(complete and data and int(data[1]) > count * len(wire.ANSWER), f"h2load: {output[-900:]}")
            require(f"Application protocol: {protocol}" in output, f"h2load did not use {protocol}")

        self._with_tool(send)

    def h2load_http1(self) -> None:
        """The closed loop, sent by h2load."""
        self._h2load(f"http://127.0.0.1:{self.gateway.port}", "http/1.1", "--h1", "-c", self.connections)

    def h2load_http2(self) -> None:
        """A closed loop on four TLS connections."""
        self._h2load(f"https://127.0.0.1:{self.gateway.tls_port}", "h2", "-c", 4, "-m", self.connections // 4)

    def http3(self) -> None:
        """A closed loop on one QUIC connection."""
        command = [REAL_HOME / "venv-quic/bin/python", "-Bm", "proxies.http3", self.gateway.tls_port]

        def send(body: Path, count: int) -> None:
            self._tool(*command, self.gateway.site.ca, catalog.secret(0), body, count)

        self._with_tool(send)

    def _capacity(self, gateway: Portolan, seconds: float) -> float:
        """Requests served and billed per second. An edge alone can be faster, until its receipt spool is full."""
        self._verify()
        with self._load(self.connections) as load:
            began = time.monotonic()
            load.closed_loop(seconds)
            self.sample["served_per_s"] = load.completed / (time.monotonic() - began)
        wait_for("all receipts to reach central", lambda: gateway.unbilled(self._requests) == 0, 120 + seconds, 0.2)
        self.sample["per_s"] = load.completed / (time.monotonic() - began)
        return self.sample["per_s"]

    def soak(self, seconds: float) -> list[Sample]:
        """Finds Portolan's capacity, and then sends half of it without a pause. Returns a sample of each window."""
        assert isinstance(self.gateway, Portolan)
        rate = self._capacity(self.gateway, max(self.seconds, seconds / SOAK_WINDOWS)) / 2
        latencies, edge = array("d"), self.gateway.pids()
        central = [node.pid for node in self.gateway.mesh.with_role("central")]
        per_window = max(2, int(rate * seconds / SOAK_WINDOWS))
        windows: list[Sample] = []
        parts = {"edge": edge, "central": central, "load": [os.getpid(), self.gateway.site.upstream.pid]}
        used = {part: sum(map(system.cpu_s, pids)) for part, pids in parts.items()}

        def record(latency: float) -> None:
            latencies.append(latency)
            if len(latencies) % per_window == 0:
                window = {"rate": rate, "at_s": time.monotonic() - began}
                for role, pids in (("edge", edge), ("central", central)):
                    window[f"{role}_mib"] = max(system.status([pid], "VmRSS") for pid in pids) / 1024
                    window[f"{role}_threads"] = max(system.status([pid], "Threads") for pid in pids)
                for part, pids in parts.items():
                    before, used[part] = used[part], sum(map(system.cpu_s, pids))
                    window[f"{part}_cpu_us"] = (used[part] - before) * 1e6 / per_window
                windows.append(window)

        with self._load(2 * self.connections) as load:
            began = time.monotonic()
            load.fixed_rate(rate, seconds, record)
        require(len(windows) >= SOAK_WINDOWS - 1, f"{len(latencies)} requests were served of {rate * seconds:.0f}")
        # Sorting during the load would delay its requests.
        return [w | _percentiles(latencies[n * per_window : (n + 1) * per_window]) for n, w in enumerate(windows)]


def _settled_memory_kib(pids: list[int]) -> int:
    """Resident memory once it has stopped growing, for a gateway may load a tokenizer in the background."""
    resident = 0
    for _ in range(30):
        time.sleep(SETTLE_S)
        before, resident = resident, system.status(pids, "VmRSS")
        if resident <= before:
            break
    return resident


def _start_perf(pids: list[int], output: Path) -> subprocess.Popen[bytes]:
    """Returns once `perf` is recording. It may exit instead if a thread ends while it attaches."""
    command = ["perf", "record", "-qF4999", "--control=fd:0,1", "-o", str(output), "-p", ",".join(map(str, pids))]
    for _attempt in range(20):
        perf = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        assert perf.stdin and perf.stdout
        perf.stdin.write(b"ping\n")
        if perf.stdout.readline():
            break
        perf.communicate()
    require(perf.returncode is None, f"`{' '.join(command)}` ended with status {perf.returncode}")
    return perf


def _percentiles(latencies: Sequence[float]) -> Sample:
    cuts = statistics.quantiles(latencies, n=100, method="inclusive")
    return {"p50_ms": cuts[49] * 1000, "p99_ms": cuts[98] * 1000}
