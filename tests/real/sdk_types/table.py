"""Compares the table of conversions with the types of the official SDKs, and with the gateway's behaviour."""

import argparse
import difflib
import os
import re
from pathlib import Path

from probe import Probe
from samples import APIS
from sdks import Entry, entries

from harness.checks import require
from harness.gateway import Gateway

PAGE = Path(__file__).resolve().parents[3] / "docs/reference/api-types.md"
KINDS = {
    "tool": "Tools",
    "input": "Request content",
    "output": "Response content",
    "event": "Stream events",
    "stop": "Stop reasons",
    "usage": "Usage fields",
}


def named(tables: str) -> set[Entry]:
    """The types in the first column of the tables."""
    found: set[Entry] = set()
    api = kind = ""
    for line in tables.splitlines():
        if line.startswith("## "):
            api = line[3:]
        elif line.startswith("| "):
            cell = line.split("|")[1].strip()
            kind = next((name for name, title in KINDS.items() if title == cell), kind)
            found |= {(api, kind, name) for name in re.findall("`(.*?)`", cell)}
    return found


def render(probe: Probe, types: set[Entry]) -> str:
    """One table for each API and kind. Types with the same treatment share a row."""
    lines = []
    for api in APIS:
        others = [other for other in APIS if other != api]
        lines += [f"## {api}", ""]
        for kind, title in KINDS.items():
            rows: dict[str, list[str]] = {}
            for name in sorted(entry[2] for entry in types if entry[:2] == (api, kind)):
                cells = " | ".join(probe.describe(api, kind, name, other) for other in (api, *others))
                rows.setdefault(cells, []).append(f"`{name}`")
            lines += [f"| {title} | Same API | {' | '.join(others)} |", "|---|---|---|---|---|"]
            lines += [*(f"| {', '.join(names)} | {cells} |" for cells, names in sorted(rows.items())), ""]
    return "\n".join(lines)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sdks", type=Path, help="a directory with the packages openai, anthropic and google-genai")
    parser.add_argument("--write", action="store_true", help="rewrite the tables")
    options = parser.parse_args()
    introduction, heading, rest = PAGE.read_text().partition(f"## {APIS[0]}\n")
    tables, types = heading + rest, entries(options.sdks)
    print(*sorted(path.stem for path in options.sdks.glob("*.dist-info")))
    if not options.write:
        missing = "".join(
            f"\n{api}, {KINDS[kind].lower()}: {name}" for api, kind, name in sorted(types - named(tables))
        )
        require(f"the table names all {len(types)} types of the SDKs", not missing, missing)
    with Gateway(os.environ["PORTOLAN"]) as gateway:
        probe = Probe(gateway)
        measured, unknown = render(probe, types | named(tables)), probe.unknown_counters()
    if options.write:
        PAGE.write_text(introduction + measured)
    else:
        changes = difflib.unified_diff(tables.splitlines(), measured.splitlines(), "the table", "the gateway", n=0)
        require("the gateway treats each type as the table says", tables == measured, "\n".join(changes))
    require("the gateway knows every usage counter", not unknown, unknown)


if __name__ == "__main__":
    main()
