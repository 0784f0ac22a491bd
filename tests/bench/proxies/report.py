"""Turns samples into the table and the verdicts."""

import itertools
import statistics
from collections.abc import Iterator
from dataclasses import dataclass, field

from harness.web import Json

from .cases import ALL, LINEAR_SERIES, Row
from .measure import Sample

LINEAR_LIMIT = 15
"""The most that a request of ten times the size may cost, as a multiple."""
CONFIRMATION_LIMIT = 1.25
"""The factor by which h2load's figure may differ from that of the benchmark's own load generator."""
SOAK_LIMITS = {"edge_mib": 1.1, "central_mib": 1.1, "edge_threads": 1.25, "central_threads": 1.25, "p99_ms": 1.5}
"""The most that a figure may grow from the second quarter of a soak to the last, as a multiple."""
SOAK_P50_LIMIT_MS = 20
"""A window with a higher median has a standing queue, so its p99 is no basis for a comparison."""


@dataclass(frozen=True)
class Verdict:
    """Whether a target or a check is met. None means that a figure that it needs was not measured."""

    title: str
    met: bool | None
    detail: str

    def __str__(self) -> str:
        return f"{ {True: 'PASS', False: 'FAIL', None: 'SKIPPED'}[self.met] } {self.title}: {self.detail}"


def number(value: float) -> str:
    """A figure with about three significant digits."""
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.1f}" if abs(value) >= 10 else f"{value:.2f}"


def _summary(values: list[float]) -> Json | None:
    """The median, and the noise: half the range of the rounds, relative to the median."""
    if not values:
        return None
    median = statistics.median(values)
    noise = (max(values) - min(values)) / 2 / median * 100 if len(values) > 1 and median > 0 else None
    return {"median": median, "noise_percent": noise, "rounds": values}


def _cell(summary: Json | None, unit: str = "") -> str:
    if summary is None:
        return "-"
    noise = summary["noise_percent"]
    return number(summary["median"]) + unit + ("" if noise is None else f" ±{noise:.0f} %")


def markdown(lines: list[list[str]]) -> str:
    """A table whose first line is the heading."""
    widths = [max(3, *map(len, column)) for column in zip(*lines, strict=True)]
    lines = [lines[0], ["-" * width for width in widths], *lines[1:]]
    return "\n".join("| " + " | ".join(map(str.ljust, line, widths)) + " |" for line in lines)


@dataclass
class Results:
    """Everything that a run has measured."""

    samples: dict[str, dict[str, list[Sample]]] = field(default_factory=dict)
    """By case and gateway; one for each round."""
    failures: dict[str, dict[str, str]] = field(default_factory=dict)
    """By case and gateway. A gateway that fails in one round has no samples for the case."""
    soak: list[Sample] = field(default_factory=list)
    checks: list[Verdict] = field(default_factory=list)

    def _values(self, case: str, gateway: str, figure: str) -> list[float]:
        return [sample[figure] for sample in self.samples.get(case, {}).get(gateway, [])]

    def _ratios(self, row: Row) -> list[float]:
        """One ratio for each round."""
        own = self._values(row.case, "Portolan", row.figure)
        base = self._values(row.base_case or row.case, row.base, row.figure)
        return [value / divisor for value, divisor in zip(own, base, strict=False) if divisor > 0]

    def rows(self, rows: list[Row]) -> list[Json]:
        """Those rows whose case was run."""
        return [
            {
                "title": row.title,
                "case": row.case,
                "figure": row.figure,
                "gateways": {
                    name: _summary(self._values(row.case, name, row.figure)) for name in self.samples[row.case]
                },
                "ratio": _summary(self._ratios(row)),
                "ratio_to": f"the case {row.base_case}" if row.base_case else row.base,
                "limit": row.limit,
            }
            for row in rows
            if row.case in self.samples
        ]

    def _gateway_cell(self, row: Json, name: str) -> str:
        if name in self.failures.get(row["case"], {}):
            return "failed"
        forwarded = any(sample.get("forwarded_to_python") for sample in self.samples[row["case"]].get(name, []))
        return _cell(row["gateways"].get(name)) + (" (Python)" if forwarded else "")

    def table(self, rows: list[Row]) -> str:
        """The same rows as text, with a column for each gateway that has a figure or a failure in them."""
        measured = self.rows(rows)
        names = [name for name in ("direct", *ALL) if any(name in row["gateways"] for row in measured)]
        lines = [["", *names, "Portolan's ratio", "Target"]]
        for row in measured:
            cells = [self._gateway_cell(row, name) for name in names]
            target = f"≤ {row['limit']:g} ×" if row["limit"] else ""
            lines.append([row["title"], *cells, _cell(row["ratio"], f" × {row['ratio_to']}"), target])
        return markdown(lines) if measured else ""

    def verdicts(self, targets: list[Row]) -> list[Verdict]:
        """All verdicts. A failure of LiteLLM is reported, but misses no target."""
        verdicts = [*self._targets(targets), *self._confirmation(), *self._linearity(), *self._flatness(), *self.checks]
        for case, failures in self.failures.items():
            for name, problem in failures.items():
                verdicts.append(Verdict(f"{name} in the case {case}", None if name == "LiteLLM" else False, problem))
        return verdicts

    def _targets(self, targets: list[Row]) -> Iterator[Verdict]:
        for row in targets:
            if row.case not in self.samples or row.limit is None:
                continue
            base = f"the case {row.base_case}" if row.base_case else row.base
            title = f"{row.title.rsplit(', ', 1)[0]} ≤ {row.limit:g} × {base}"
            if ratios := self._ratios(row):
                close = ", within the noise" if min(ratios) <= row.limit < max(ratios) else ""
                yield Verdict(title, statistics.median(ratios) <= row.limit, _cell(_summary(ratios), " ×") + close)
            else:
                yield Verdict(title, None, f"it needs one run that measures both this case and {base}")

    def _own_ratio(self, case: str, base_case: str, figure: str) -> float | None:
        ratios = self._ratios(Row("", case, figure, base="Portolan", base_case=base_case))
        return statistics.median(ratios) if ratios else None

    def _confirmation(self) -> Iterator[Verdict]:
        if ratio := self._own_ratio("h2load", "1kb", "cpu_us"):
            title = f"h2load confirms the CPU per request within a factor of {CONFIRMATION_LIMIT}"
            yield Verdict(title, max(ratio, 1 / ratio) <= CONFIRMATION_LIMIT, f"{ratio:.2f} ×")

    def _linearity(self) -> Iterator[Verdict]:
        figures = {"cpu_us": "CPU", "peak_kib": "Memory"}
        for (kind, series), (figure, name) in itertools.product(LINEAR_SERIES.items(), figures.items()):
            if all(case in self.samples for case in series):
                steps = [self._own_ratio(large, small, figure) for small, large in itertools.pairwise(series)]
                known = [step for step in steps if step is not None]
                title = f"{name} is linear from 100 KB to 10 MB of {kind}, ≤ {LINEAR_LIMIT} × for each tenfold size"
                met = max(known) <= LINEAR_LIMIT if known == steps else None
                yield Verdict(title, met, ", then ".join("unknown" if s is None else f"{s:.1f} ×" for s in steps))

    def _flatness(self) -> Iterator[Verdict]:
        if not self.soak:
            return
        worst = max(window["p50_ms"] for window in self.soak)
        title = f"Soak: p50_ms ≤ {SOAK_P50_LIMIT_MS} in every window"
        yield Verdict(title, worst <= SOAK_P50_LIMIT_MS, f"at most {number(worst)}")
        quarter = len(self.soak) // 4
        for figure, limit in SOAK_LIMITS.items():
            values = [window[figure] for window in self.soak]
            early, late = statistics.median(values[quarter : 2 * quarter]), statistics.median(values[-quarter:])
            detail = f"{number(early)} in the second quarter, {number(late)} in the last"
            yield Verdict(f"Soak: {figure} grows ≤ {limit} ×", late <= early * limit, detail)

    def soak_table(self) -> str:
        """The windows of the soak."""
        if not self.soak:
            return ""
        return markdown([list(self.soak[0]), *([number(value) for value in row.values()] for row in self.soak)])
