"""Prints the number of written words in each page of the manual, and the totals for users and for contributors.

A word has a letter or a digit, so the marks of tables and lists are none. Examples count; generated text does not.
"""

import re
from pathlib import Path

DOCS = Path(__file__).resolve().parents[2] / "docs"
UNWRITTEN = re.compile(
    r"<!-- The rest is generated.*|<!-- generated: [^\n]*\n+(?:\|[^\n]*\n)+|<!--.*?-->",
    re.DOTALL,
)


def count_words(page: Path) -> int:
    text = UNWRITTEN.sub("", page.read_text(encoding="utf-8"))
    return sum(any(map(str.isalnum, word)) for word in text.split())


def main() -> None:
    totals = {"users": 0, "contributors": 0}
    for page in sorted(DOCS.rglob("*.md")):
        words = count_words(page)
        totals["contributors" if page.parent.name == "design" else "users"] += words
        print(f"{words:6} {page.relative_to(DOCS)}")
    for readers, words in totals.items():
        print(f"{words:6} for {readers}")


if __name__ == "__main__":
    main()
