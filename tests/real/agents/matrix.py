"""Selects cells of the matrix, runs them, and prints a line for each. Start it with run.sh."""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from fnmatch import fnmatchcase
from pathlib import Path

from cells import Cell, run_direct, run_through
from clients import CLIENTS
from harness.cluster import Cluster
from routes import Routes
from targets import TARGETS

# Cells that have not begun by then fail.
DEADLINE_S = 1800
# Each family hands over at least once and takes over at least once. Every client runs two of these.
FAILOVERS = [
    ("gemini", "anthropic"),
    ("anthropic", "openai-responses"),
    ("openai-responses", "gemini"),
    ("deepseek", "bedrock-budget"),
    ("bedrock", "deepseek"),
    ("anthropic-budget", "vertex"),
    ("azure", "anthropic-budget"),
]
# These edit a file of e-mail addresses under reversible masking, each at its own provider and at another.
MASKED = {
    "claude-code": ("anthropic-budget", "openai-chat"),
    "claude-code-opus": ("anthropic", "bedrock"),
    "codex": ("openai-responses", "anthropic-budget"),
    "codex-patch": ("openai-responses", "gemini"),
}


def default_cells() -> list[Cell]:
    cells = []
    for index, client in enumerate(CLIENTS):
        failovers = [FAILOVERS[(2 * index + offset) % len(FAILOVERS)] for offset in range(2)]
        routes: list[tuple[str, ...]] = [(), *((target,) for target in TARGETS), *failovers]
        cells += [Cell(client, route) for route in routes]
        cells += [Cell(client, (target,), is_masked=True) for target in MASKED.get(client, ())]
    return cells


def cells_of(pattern: str) -> list[Cell]:
    """A pattern that names two targets in full selects that failover, whether or not it is in the matrix."""
    clients, _, route = pattern.partition("/")
    if all(name in TARGETS for name in route.split("+")):
        cells = [Cell(client, tuple(route.split("+"))) for client in CLIENTS if fnmatchcase(client, clients)]
    else:
        cells = [cell for cell in default_cells() if fnmatchcase(str(cell), pattern)]
    return cells or sys.exit(f"no cell matches {pattern!r}; --list prints them")


def report(routes: Routes | None, cell: Cell, number: int, root: Path, deadline: float) -> bool:
    began, directory = time.monotonic(), root / str(cell).replace("/masked", "-masked")
    (directory / "work").mkdir(parents=True)
    try:
        if began > deadline:
            faults = [f"not begun within {DEADLINE_S} s"]
        elif routes and cell.targets:
            faults = run_through(routes, cell, number, directory)
        else:
            faults = run_direct(cell, directory)
    except (RuntimeError, OSError, ValueError, subprocess.TimeoutExpired) as error:
        faults = [str(error)]
    verdict = f"FAIL {cell}: {'; '.join(faults)}" if faults else f"PASS {cell} ({time.monotonic() - began:.0f} s)"
    print(verdict.replace("\n", " ") + "\n", end="", flush=True)
    if not faults:
        shutil.rmtree(directory, ignore_errors=True)
    return not faults


def main() -> int:
    parser = argparse.ArgumentParser(prog="run.sh")
    parser.add_argument("cells", nargs="*", default=["*"], help="CLIENT/TARGET, CLIENT/TARGET+TARGET or CLIENT/direct")
    parser.add_argument("--jobs", type=int, default=3, help="cells that run at once")
    parser.add_argument("--list", action="store_true", help="print the selected cells and exit")
    parser.add_argument("--guardrails", action="store_true", help="mask values and add a system prompt on every route")
    options = parser.parse_args()
    cells = list(dict.fromkeys(cell for pattern in options.cells for cell in cells_of(pattern)))
    if options.list:
        print(*cells, sep="\n")
        return 0
    root, deadline = Path(tempfile.mkdtemp(prefix="portolan-agents-")), time.monotonic() + DEADLINE_S
    needs_mesh = any(cell.targets for cell in cells)
    with (
        Cluster(os.environ["PORTOLAN"]) if needs_mesh else nullcontext() as mesh,
        ThreadPoolExecutor(options.jobs) as pool,
    ):
        routes = Routes(mesh) if mesh else None
        if routes and options.guardrails:
            routes.guard()
        passed = sum(pool.map(lambda number: report(routes, cells[number], number, root, deadline), range(len(cells))))
        print(f"{passed} of {len(cells)} cells passed")
        if passed < len(cells):
            sys.exit(f"the clients' output and the requests are kept in {root}")
    shutil.rmtree(root, ignore_errors=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
