"""Reports measurements with their targets. `.ci/full` collects and judges them, so a missed target fails no script."""

from typing import Literal

Comparison = Literal["<", "<=", ">", ">="]


def figure(name: str, value: float, unit: str, comparison: Comparison, target: float, note: object = "") -> None:
    """Prints the line that `.ci/full` reads. The unit may be empty, and has no comma."""
    measured = f"{_decimal(value)} {unit}".rstrip()
    remark = f" ({note})" if note else ""
    print(f"FIGURE {name}: {measured}, target {comparison} {_decimal(target)}{remark}", flush=True)


def _decimal(number: float) -> str:
    """Four decimal places at most, and no exponent."""
    return f"{number:.4f}".rstrip("0").removesuffix(".")
