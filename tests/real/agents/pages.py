"""Reads configurations from the how-to pages, so that what the pages show is what runs."""

import re
from dataclasses import dataclass
from pathlib import Path

import yaml

from imitations.script import Json

DOCS = Path(__file__).resolve().parents[3] / "docs"
# What the pages write for the reader's own values.
URL, KEY, MODEL = "https://gateway.example", "sk-portolan-…", "coder"


@dataclass(frozen=True)
class Block:
    """A fenced code block. `path` is the file that it shows, if its first line names one."""

    language: str
    path: str
    text: str


def blocks_of(page: str) -> list[Block]:
    found = re.findall(r"^```(\w+) ?(\S*)\n(.*?)^```$", (DOCS / page).read_text(), re.DOTALL | re.MULTILINE)
    return [Block(*groups) for groups in found]


def mesh_configuration(page: str) -> dict[str, list[Json]]:
    """The page's YAML blocks, as one configuration."""
    merged: dict[str, list[Json]] = {}
    for block in blocks_of(page):
        for kind, objects in (yaml.safe_load(block.text) if block.language == "yaml" else {}).items():
            merged.setdefault(kind, []).extend(objects)
    return merged
