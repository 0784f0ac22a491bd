"""export.py DIRECTORY: copies the manual for a package, with every file that its links lead to."""

import shutil
import sys
from pathlib import Path

import links

ROOT = Path(__file__).resolve().parents[2]
FIRST_PAGES = ("README.md", "CHANGELOG.md", "SECURITY.md", "docs/SUMMARY.md")


def linked_files() -> set[Path]:
    """The first pages, and what they link to directly or through other pages."""
    found: set[Path] = set()
    pending = [ROOT / name for name in FIRST_PAGES]
    while pending:
        file = pending.pop()
        if file not in found and file.suffix == ".md":
            pending.extend(target for target, _ in links.local_links(file))
        found.add(file)
    return found


def export(directory: Path) -> None:
    for file in linked_files():
        copy = directory / file.relative_to(ROOT)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(file, copy)


if __name__ == "__main__":
    export(Path(sys.argv[1]))
