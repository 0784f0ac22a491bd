#!/usr/bin/env python3
"""Measures how much input is served from prefix caches, and the time to first token, with default settings.

tests/bench/affinity.py target/release/portolan [ROW...] [--trace conversation_trace.jsonl]

Round robin and SMG, which is installed from PyPI, run beside Portolan on scripted servers of their own. A row takes
about a minute per seed. A figure is the mean over the seeds, and ± is two standard errors.
"""

import argparse
import os
import signal
from collections.abc import Callable
from functools import partial
from pathlib import Path

from caching import rows, workloads
from caching.servers import Hardware
from harness.checks import Verdicts

UNEQUAL = tuple(Hardware(speed) for speed in (2, 2, 1, 1, 0.5, 0.5))
IRREGULAR = (*rows.SIX[:5], Hardware(irregular=True, prefills=2))


def all_rows(trace: workloads.Trace) -> dict[str, Callable[[rows.Bench], None]]:
    """The rows by name."""
    return {
        "agents": partial(rows.compare, workload=workloads.agents),
        "one-opening": partial(rows.compare, workload=partial(workloads.agents, one_opening=True)),
        "documents": partial(rows.compare, workload=workloads.documents),
        "mooncake": partial(rows.compare, workload=partial(workloads.mooncake, trace=trace), p95_ratio=0.7),
        "unequal": partial(rows.compare, workload=workloads.agents, hardware=UNEQUAL),
        "irregular": partial(rows.compare, workload=workloads.agents, hardware=IRREGULAR),
        "regions": rows.regions,
        "accounts": rows.accounts,
        "changes": rows.changes,
        "placement": rows.placement,
    }


def parse_arguments() -> tuple[argparse.Namespace, workloads.Trace]:
    """The checked options, and the trace if there is one."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    names = ", ".join(all_rows([]))
    parser.add_argument("portolan", help="the executable")
    parser.add_argument("rows", nargs="*", metavar="ROW", help=f"{names} (default: all)")
    parser.add_argument("--seeds", type=int, default=4, help="replays of each workload (default: 4)")
    parser.add_argument("--jobs", type=int, default=2, help="seeds that run at once (default: 2)")
    parser.add_argument(
        "--trace",
        type=Path,
        default=os.environ.get("MOONCAKE_TRACE") or None,
        help="FAST25-release/traces/conversation_trace.jsonl of github.com/kvcache-ai/Mooncake (or MOONCAKE_TRACE)",
    )
    parser.add_argument(
        "--at-server",
        action="store_true",
        help="for a busy machine: count only the server's queue and prefill, and the round trip from the first region",
    )
    options = parser.parse_intermixed_args()
    if not (os.path.isfile(options.portolan) and os.access(options.portolan, os.X_OK)):
        parser.error(f"{options.portolan} is not an executable file")
    if unknown := [name for name in options.rows if name not in all_rows([])]:
        parser.error(f"no row `{unknown[0]}`; there are {names}")
    if min(options.seeds, options.jobs) < 1:
        parser.error("--seeds and --jobs must be at least 1")
    if "mooncake" in options.rows and not options.trace:
        parser.error("the row `mooncake` needs --trace")
    try:
        trace = workloads.read_trace(options.trace) if options.trace else []
    except (OSError, ValueError) as error:
        parser.error(f"{options.trace}: {error}")
    if options.trace and not all(workloads.mooncake(seed + 1, trace) for seed in range(options.seeds)):
        parser.error(f"{options.trace}: too few conversations to sample; use the whole trace")
    return options, trace


def main() -> None:
    """Runs the selected rows, and exits with status 1 if a request fails."""
    options, trace = parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    bench = rows.Bench(options.portolan, options.seeds, options.jobs, options.at_server, Verdicts())
    available = all_rows(trace)
    for name in options.rows or available:
        print(f"-- {name}", flush=True)
        bench.row = name
        if name == "mooncake" and not trace:
            print("SKIP it needs --trace")
        else:
            available[name](bench)
    bench.verdicts.finish()


if __name__ == "__main__":
    main()
