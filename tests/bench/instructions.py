#!/usr/bin/env python3
"""Counts an edge's instructions per request with callgrind, on which other load has little effect.

tests/bench/instructions.py target/release/portolan [CASE...] [--out DIR]

The cases are those of overhead.py with a closed loop. The kernel's work is not counted.
"""

import argparse
import contextlib
import re
import subprocess
import tempfile
from pathlib import Path

from harness import catalog
from harness.processes import install
from overhead import running_portolan, running_serve
from proxies.cases import CASES, KB, MB
from proxies.http1 import Load
from proxies.measure import Trial
from proxies.portolan import Portolan
from proxies.system import Cores

COUNTABLE = [name for name, case in CASES.items() if case.load is Trial.closed_loop and case.keys == 1]


def count(portolan: Portolan, cores: Cores, name: str, directory: Path) -> tuple[int, int]:
    """Returns the instructions of all threads and the number of requests, and saves the profile as NAME.1."""
    case, keys = CASES[name], [catalog.secret(0)]
    workload = case.workload()
    bodies = workload.bodies(portolan.select(case.model))
    requests = 30 * MB // (len(bodies[-1]) + 10 * KB)
    settings = ["--instr-atstart=no", "--fair-sched=yes", f"--callgrind-out-file={directory / name}"]
    portolan.wrapper = ["valgrind", "--tool=callgrind", *settings]
    portolan.start(cores.one, keys)

    def control(command: str) -> None:
        subprocess.run(["callgrind_control", command, str(portolan.edge.pid)], check=True, capture_output=True)

    with contextlib.closing(Load(portolan.port, workload.path, bodies, keys)) as load:
        load.connect(case.connections // 4)
        load.closed_loop(0, at_least=requests // 10)
        warm = load.completed
        control("--instr=on")
        load.closed_loop(0, at_least=requests)
        control("--dump")
    total = re.findall(r"^totals: (\d+)", (directory / f"{name}.1").read_text(), re.MULTILINE)
    return int(total[0]), load.completed - warm


def main() -> None:
    """Counts and reports."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("portolan", help="a release build")
    parser.add_argument("cases", nargs="*", metavar="CASE", help="default: 1kb")
    parser.add_argument("--out", type=Path, metavar="DIR", help="keep DIR/CASE.1 for callgrind_annotate")
    parser.add_argument("--serve", action="store_true", help="count plain `serve` with a provider instead")
    options = parser.parse_intermixed_args()
    if unknown := set(options.cases) - set(COUNTABLE):
        parser.error(f"unknown case {', '.join(sorted(unknown))}; choose from {', '.join(COUNTABLE)}")
    install("from_apt valgrind valgrind")
    cores = Cores.of_this_machine()
    running = running_serve if options.serve else running_portolan
    with tempfile.TemporaryDirectory() as scratch, running(options.portolan, cores) as portolan:
        directory = Path(options.out or scratch).resolve()
        directory.mkdir(parents=True, exist_ok=True)
        for name in options.cases or ["1kb"]:
            instructions, requests = count(portolan, cores, name, directory)
            print(f"{name}: {instructions // requests:,} instructions per request, of {requests:,}", flush=True)


if __name__ == "__main__":
    main()
