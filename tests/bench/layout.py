#!/usr/bin/env python3
"""Prints the linker script that places the functions of requests, and then those of a start, next to each other.

tests/bench/layout.py target/release/portolan > deploy/cli/layout.ld

It profiles a plain release build, and needs perf, Valgrind and nm.
"""

import argparse
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import serve
from harness.model_server import ModelServer

BENCH = Path(__file__).parent
ONE_ROUND = ("--train", "--rounds", "1", "--seconds", "2")
LOADS = {
    "Local requests and streams": ("overhead.py", "1kb", "streams", *ONE_ROUND),
    "Other requests": ("overhead.py", "peer", "relay", "100kb", "1kb-converted", "1kb-messages", "http2", *ONE_ROUND),
    "The cache, guardrails and MCP": ("features.py", "--rounds", "1", "--seconds", "0.5"),
    "Minting keys": ("keys.py", "--keys", "2000"),
}
MIN_SAMPLES = 3
HOT_SHARE, START_SHARE = 0.7, 0.3
"""The least part of a pattern's bytes that must be in use. A lower share gives fewer patterns."""
MAX_GENERIC_BYTES = 16_384
"""The instances of a generic function differ only in their hashes, so a pattern selects all of them."""
SYMBOL = re.compile(r"_ZN[\w$.]+17h[0-9a-f]{16}E")
HASH_CHARS = 17


@dataclass(frozen=True)
class Function:
    """A function with a symbol in rustc's legacy mangling."""

    symbol: str
    size: int

    def prefix_after(self, prefix: str) -> str:
        """Extends a prefix of the symbol by one part of its path, but never into the hash."""
        name = self.symbol[:-HASH_CHARS]
        length = re.match(r"\d+", name[len(prefix) :])
        return name[: len(prefix) + length.end() + int(length[0])] if length else name


def output(*command: str) -> str:
    """The standard output of a command that must succeed."""
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout


def functions_of(portolan: str) -> list[Function]:
    """The executable's Rust functions."""
    rows = re.findall(rf"^\w+ (\w+) [tT] ({SYMBOL.pattern})", output("nm", "--print-size", portolan), re.MULTILINE)
    return [Function(symbol, int(size, 16)) for size, symbol in rows]


def sampled(portolan: str, home: Path, script: str, *options: str) -> set[str]:
    """The symbols that a benchmark spends time in. It may miss its targets under the profiler."""
    data, load = str(home / "perf.data"), [sys.executable, str(BENCH / script), portolan, *options]
    subprocess.run(["perf", "record", "-qN", "--all-user", "-o", data, "--", *load], stdout=sys.stderr, check=False)
    report = output("perf", "report", "-i", data, "--stdio", "--no-demangle", "--fields", "sample,sym", "--sort", "sym")
    rows = re.findall(rf"(\d+) +\[\.\] ({SYMBOL.pattern})", report)
    if not rows:
        raise SystemExit(f"error: the profile of {script} has no function of Portolan; see the messages above")
    return {symbol for samples, symbol in rows if int(samples) >= MIN_SAMPLES}


def executed_at_start(portolan: str, home: Path) -> set[str]:
    """Every symbol that `serve` runs from a start or a restart to its first response."""
    symbols: set[str] = set()
    config, wrapper = home / "config.yaml", home / "traced"
    serve.write_config(config, ModelServer(output_tokens=8, tokens_per_s=100_000).url)
    tracer = [str(shutil.which("valgrind")), "--tool=callgrind", "--demangle=no", f"--callgrind-out-file={home}/calls"]
    wrapper.write_text(f'#!/bin/sh\nexec {shlex.join([*tracer, portolan])} "$@"\n')
    wrapper.chmod(0o700)
    for _start in range(2):
        with serve.gateway(str(wrapper), config, home / "data", signal.SIGTERM):
            pass
        symbols.update(SYMBOL.findall((home / "calls").read_text()))
    return symbols


def prefixes(functions: list[Function], used: set[str], is_hot: bool, parent: str = "_ZN") -> Iterator[str]:
    """The shortest prefixes that select the used functions and few others."""
    groups: dict[str, list[Function]] = defaultdict(list)
    for function in functions:
        groups[function.prefix_after(parent)].append(function)
    for prefix, group in sorted(groups.items()):
        size, used_size = sum(each.size for each in group), sum(each.size for each in group if each.symbol in used)
        if not used_size:
            continue
        if used_size >= size * (HOT_SHARE if is_hot else START_SHARE):
            yield prefix
        elif prefix != parent:
            yield from prefixes(group, used, is_hot, prefix)
        elif not is_hot or size <= max(MAX_GENERIC_BYTES, 4 * used_size):
            yield prefix


def main() -> None:
    """Profiles the loads, and prints the script."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("portolan", help="a release build without PGO")
    portolan = parser.parse_args().portolan
    if missing := [name for name in (portolan, "perf", "valgrind", "nm") if not shutil.which(name)]:
        parser.error(f"not found: {', '.join(missing)}")
    with tempfile.TemporaryDirectory() as home:
        at_start = executed_at_start(portolan, Path(home))
        profiles = {title: sampled(portolan, Path(home), *load) for title, load in LOADS.items()}
    profiles["The start, and generic functions with many instances"] = at_start.union(*profiles.values())
    functions = functions_of(portolan)
    print("/* Generated by tests/bench/layout.py. A pattern that matches nothing has no effect. */")
    print("SECTIONS { .text.used : {")
    for title, used in profiles.items():
        chosen = tuple(prefixes(functions, used, title in LOADS))
        functions = [function for function in functions if not function.symbol.startswith(chosen)]
        print(f"/* {title} */", *(f"*(.text.{prefix}*)" for prefix in chosen), sep="\n")
    print("*(.text.unlikely.*)\n} } INSERT BEFORE .text;")


if __name__ == "__main__":
    main()
