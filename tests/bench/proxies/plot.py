"""Draws rows of the table as an SVG bar chart, with one panel and scale for each row."""

from collections.abc import Iterator
from html import escape

from harness.web import Json

from .report import number

COLOURS = {"nginx": "#8c959f", "Envoy": "#57606a", "Portolan": "#0969da"}
"""The gateways that are drawn. LiteLLM's figures would dwarf the others."""
COLUMNS, PANEL_WIDTH, PANEL_HEIGHT = 2, 420, 104
MARGIN, LABEL_WIDTH, BAR_LENGTH, BAR_HEIGHT, LINE_HEIGHT = 16, 66, 280, 14, 20


def _panel(row: Json) -> Iterator[str]:
    figures = {name: row["gateways"][name] for name in COLOURS if row["gateways"].get(name)}
    scale = BAR_LENGTH / max(1e-9, *(max(figure["rounds"]) for figure in figures.values()))
    yield f'<text y="12" font-weight="bold">{escape(row["title"])}</text>'
    for line, (name, figure) in enumerate(figures.items()):
        top, rounds = (line + 1) * LINE_HEIGHT, figure["rounds"]
        median, low, high = (max(0, value) * scale for value in (figure["median"], min(rounds), max(rounds)))
        yield f'<text y="{top + 11}">{name}</text><g transform="translate({LABEL_WIDTH} {top})">'
        yield f'<rect width="{median:.0f}" height="{BAR_HEIGHT}" fill="{COLOURS[name]}"/>'
        yield f'<path d="M{low:.0f} {BAR_HEIGHT // 2}H{high:.0f}" stroke="black"/>'
        yield f'<text x="{high + 6:.0f}" y="11">{number(figure["median"])}</text></g>'


def svg(rows: list[Json]) -> str | None:
    """Those of `rows` that compare gateways, if any. A bar is the median of the rounds, and a line is their range."""
    drawn = [row for row in rows if sum(bool(row["gateways"].get(name)) for name in COLOURS) > 1]
    if not drawn:
        return None
    width, height = COLUMNS * PANEL_WIDTH + MARGIN, -(-len(drawn) // COLUMNS) * PANEL_HEIGHT + MARGIN
    size = f'viewBox="0 0 {width} {height}" width="{width}" height="{height}"'
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">',
        '<rect width="100%" height="100%" fill="white"/>',
    ]
    for index, row in enumerate(drawn):
        x, y = MARGIN + index % COLUMNS * PANEL_WIDTH, MARGIN + index // COLUMNS * PANEL_HEIGHT
        lines += [f'<g transform="translate({x} {y})">', *_panel(row), "</g>"]
    return "\n".join([*lines, "</svg>\n"])
