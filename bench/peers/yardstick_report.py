"""The yardstick's tables and plots. A ratio is the median of the ratios of each round."""

import html
import math
import pathlib
import statistics
from typing import NamedTuple

import builds
import everyday_loads

Run = tuple[str, str, dict[str, float]]
# Who, the load, and the name of a figure.
Cell = tuple[str, str, str]

FLUSHED, WRITTEN, KAFKA = "corelog, flushed", "corelog, written", "Apache Kafka"
FLUSHED_KAFKA = "Apache Kafka, flushed"
TAIL = "1000:16:12, half rate"
# The part `one` runs its loads of single records no longer.
SMALL_SECONDS = 5
AIMS_PAGE = "internals/performance.md"
LOAD_COLUMNS = ["partitions", "records per batch", "connections", "in flight on each"]
# The parts that the manual shows, with the titles of their loads. AIMS_PAGE has all parts, brokers and figures.
MANUAL_PARTS = {"latency": ["load"], "one": LOAD_COLUMNS, "three": LOAD_COLUMNS}
MANUAL_BROKERS = (FLUSHED, KAFKA, FLUSHED_KAFKA)
MANUAL_FIGURES = ("rate", "p50", "p99")
COLUMNS = {
    "rate": "records/s", "p50": "p50, ms", "p99": "p99, ms", "p99.9": "p99.9, ms", "bytes": "bytes written per byte",
    "cpu": "CPU per record, µs", "instructions": "instructions per record", "allocations": "allocations per record",
    "background": "background work, MB/s", "steal": "steal, %", "busiest": "busiest core, times the mean",
}
COLOURS = {FLUSHED: "#0072b2", WRITTEN: "#56b4e9", KAFKA: "#999999"}
LINE_COLOURS = {FLUSHED: COLOURS[FLUSHED], KAFKA: "#666666", FLUSHED_KAFKA: "#d55e00"}


class Aim(NamedTuple):
    """A rate should be at least `bound`, and anything else at most."""

    cell: Cell
    divisor: Cell | None
    bound: float


def beside(who: str, other: str, figure: str, bounds: dict[str, float]) -> list[Aim]:
    return [Aim((who, load, figure), (other, load, figure), bound) for load, bound in bounds.items()]


AIMS = {
    "latency": beside(FLUSHED, KAFKA, "p99", {"30 MB/s": 1, "100 MB/s": 1}),
    "beside": [
        aim
        for work in ("a reader", "a compaction")
        for aim in beside(work, "settling alone", "p99", {"30 MB/s": 2}) + beside(work, "fio, new blocks", "background", {"30 MB/s": 0.4})
    ],
    "one": [
        *beside(FLUSHED, KAFKA, "rate", {"6:100:6:5": 1.1, "6:16:6:5": 1.7, "6:100:1:1": 0.6}),
        *beside(WRITTEN, KAFKA, "rate", {"6:100:6:5": 1.5, "6:16:6:5": 2, "6:100:1:1": 1.2}),
        *beside("corelog, memory", KAFKA, "p50", {"1:1:1:1": 1}),
        *beside(FLUSHED, "flush + round trip", "p50", {"1:1:1:1": 1.2}),
        *beside(FLUSHED, "Redis, flushed", "rate", {"1:1:50:16": 2.5}),
    ],
    "three": [
        Aim((FLUSHED, "6:16:6:5", "bytes"), None, 4),
        *beside(FLUSHED, "before, flushed", "p50", {"6:100:1:1": 1}),
        Aim((FLUSHED, "100:16:12:5", "p99"), (FLUSHED, "100:16:12:5", "p50"), 4),
    ],
    "retention": [
        *beside(FLUSHED, "fio, old blocks", "rate", {"6:100:6:5": 0.9}),
        *beside(FLUSHED, "fio, old blocks", "p99.9", {TAIL: 3}),
        Aim((FLUSHED, TAIL, "p99"), (FLUSHED, TAIL, "p50"), 3),
    ],
    "repair": [
        *beside("corelog", "fio, new blocks", "rate", {"no producers": 0.8}),
        Aim(("corelog", "producers", "rate"), ("fio, new blocks", "no producers", "rate"), 0.4),
        *beside("corelog", "no repair", "p99", {"producers": 2}),
    ],
    "counts": [
        Aim(("one node", "6:1:12:16", "instructions"), None, 12000),
        Aim(("one node and a consumer", "1:1:1:1", "instructions"), None, 45000),
        Aim(("three nodes", "6:1:12:16", "instructions"), None, 20000),
        Aim(("one node", "6:1:12:16", "allocations"), None, 10),
        *beside("16 cores", "one core", "instructions", {"100:1:48:16": 1.3}),
    ],
    "cores": [Aim(("corelog", "16 producers", "busiest"), None, 1.5)],
    "everyday": [
        *beside("corelog", KAFKA, "cpu", dict.fromkeys(everyday_loads.LOADS, everyday_loads.CPU_RATIO_MAX)),
        *beside("corelog", KAFKA, "rate", {name: load.rate_ratio_min for name, load in everyday_loads.LOADS.items() if load.rate_ratio_min}),
    ],
}


def rounds(runs: list[Run], cell: Cell) -> list[float | None]:
    return [figures.get(cell[2]) for who, load, figures in runs if (who, load) == cell[:2]]


def median(runs: list[Run], cell: Cell, divisor: Cell | None = None) -> float | None:
    """None unless half of the rounds have the figure: a rate that was held only once has no latency."""
    values = rounds(runs, cell)
    pairs = zip(values, rounds(runs, divisor) if divisor else [1] * len(values), strict=False)
    ratios = [value / by for value, by in pairs if value is not None and by]
    return statistics.median(ratios) if ratios and 2 * len(ratios) >= len(values) else None


def number(value: float | None) -> str:
    if value is None:
        return ""
    rounded = float(f"{value:.3g}")
    return f"{rounded:,.0f}" if rounded >= 100 else f"{rounded:g}"


def table(head: list[str], rows: list[list[str]]) -> str:
    lines = ["| " + " | ".join(row) + " |" for row in [head, *rows]]
    return "\n".join([lines[0], "|---" * len(head) + "|", *lines[1:], ""])


def judged(aim: Aim, value: float) -> str:
    """Formats a figure, in bold if it misses its aim."""
    is_met = value >= aim.bound if aim.cell[2] in ("rate", "background") else value <= aim.bound
    return number(value) if is_met else f"**{number(value)}**"


def aim_row(aim: Aim, value: float) -> list[str]:
    who, load, figure = aim.cell
    what = f"{who}: {COLUMNS[figure].removesuffix(', ms')}"
    if aim.divisor:
        what += f", times {aim.divisor[2] if aim.divisor[0] == who else aim.divisor[0]}"
    return [load, what, judged(aim, value), number(aim.bound)]


def everyday_cell(runs: list[Run], cell: Cell, divisor: Cell | None = None) -> str:
    """Formats a figure or a ratio, unless one of the runs behind it has failed."""
    for who, load, _ in (cell, divisor or cell):
        if any(rounds(runs, (who, load, "failed"))):
            return "**failed**"

    value = median(runs, cell, divisor)
    for aim in AIMS["everyday"]:
        if value is not None and (aim.cell, aim.divisor) == (cell, divisor):
            return judged(aim, value)
    return number(value)


def everyday_table(runs: list[Run]) -> str:
    """A row per load, with corelog's figures and their ratios to those of each other broker."""
    others = dict.fromkeys(who for who, _, _ in runs if who != "corelog")
    head = ["load", "unit", "units/s", "CPU per unit, µs", "bytes read per unit"]
    for other in others:
        head += [f"rate, times {other}", f"CPU, times {other}"]

    rows = []
    for load in dict.fromkeys(load for _, load, _ in runs):
        row = [load, everyday_loads.LOADS[load].unit]
        row += [everyday_cell(runs, ("corelog", load, figure)) for figure in ("rate", "cpu", "read")]
        for other in others:
            row += [everyday_cell(runs, ("corelog", load, figure), (other, load, figure)) for figure in ("rate", "cpu")]
        rows.append(row)
    return table(head, rows)


def tables(part: str, runs: list[Run]) -> str:
    if part == "everyday":
        return everyday_table(runs)

    columns = [name for name in COLUMNS if any(name in figures for _, _, figures in runs)]
    cases = dict.fromkeys((who, load) for who, load, _ in runs)
    rows = [[load, who, *(number(median(runs, (who, load, name))) for name in columns)] for who, load in cases]
    aims = [aim_row(aim, value) for aim in AIMS[part] if (value := median(runs, aim.cell, aim.divisor)) is not None]
    figures = table(["load", "", *(COLUMNS[name] for name in columns)], rows)
    return figures + "\n" + table(["load", "", "reached", "aim"], aims) if aims else figures


def manual_table(part: str, runs: list[Run]) -> str:
    """The main figures of today's brokers, with a column for each number of a load."""
    cases = dict.fromkeys((who, load) for who, load, _ in runs if who in MANUAL_BROKERS)
    rows = [[*load.split(":"), who, *(number(median(runs, (who, load, name))) for name in MANUAL_FIGURES)] for who, load in cases]
    return table([*MANUAL_PARTS[part], "broker", *(COLUMNS[name] for name in MANUAL_FIGURES)], rows)


def plot(runs: list[Run]) -> str:
    """A group of bars per load, each on its own scale."""
    parts, y = [], 0
    for load in dict.fromkeys(load for _, load, _ in runs):
        rates = {who: rate for who in COLOURS if (rate := median(runs, (who, load, "rate")))}
        title = "partitions: {}, records per batch: {}, connections: {}, in flight on each: {}".format(*load.split(":"))
        y += 24
        parts.append(f'<text x="8" y="{y - 6}" font-weight="bold">{title}</text>')
        for who, rate in rates.items():
            width = 380 * rate / max(rates.values())
            parts.append(f'<text x="8" y="{y + 12}">{html.escape(who)}</text>')
            parts.append(f'<rect x="120" y="{y}" width="{width:.0f}" height="15" fill="{COLOURS[who]}"/>')
            parts.append(f'<text x="{126 + width:.0f}" y="{y + 12}">{number(rate)} records/s</text>')
            y += 18
    return svg(parts, y + 8)


def latency_plot(runs: list[Run]) -> str:
    """A line per broker: its p99 on a logarithmic scale, up to the highest rate that it held."""
    loads = dict.fromkeys(load for _, load, _ in runs)
    lines = {who: [(int(load.split()[0]), p99) for load in loads if (p99 := median(runs, (who, load, "p99")))] for who in LINE_COLOURS}
    points = [point for line in lines.values() for point in line]
    rates = sorted({rate for rate, _ in points})
    exponents = [math.log10(p99) for _, p99 in points]
    lowest, highest = math.floor(min(exponents)), math.floor(max(exponents)) + 1
    left, right, top, bottom = 70, 610, 56, 310

    def x_of(rate: int) -> int:
        return round(left + (right - left) * rate / rates[-1])

    def y_of(ms: float) -> int:
        return round(bottom - (bottom - top) * (math.log10(ms) - lowest) / (highest - lowest))

    parts = ['<text x="8" y="18" font-weight="bold">p99 of produce requests against load: one node, 16 partitions, batches of 16 kB</text>']
    for ms in (10.0**exponent for exponent in range(lowest, highest + 1)):
        parts.append(f'<path d="M{left} {y_of(ms)}H{right}" stroke="#dddddd"/>')
        parts.append(f'<text x="{left - 6}" y="{y_of(ms) + 4}" text-anchor="end">{number(ms)} ms</text>')
    parts += [f'<text x="{x_of(rate)}" y="{bottom + 16}" text-anchor="middle">{rate}</text>' for rate in rates]
    parts.append(f'<text x="{(left + right) // 2}" y="{bottom + 34}" text-anchor="middle">MB/s</text>')
    for place, who in enumerate(who for who in lines if lines[who]):
        colour, corners = LINE_COLOURS[who], [(x_of(rate), y_of(p99)) for rate, p99 in lines[who]]
        path = " ".join(f"{x},{y}" for x, y in corners)
        parts.append(f'<polyline points="{path}" fill="none" stroke="{colour}" stroke-width="2"/>')
        parts += [f'<circle cx="{x}" cy="{y}" r="3" fill="{colour}"/>' for x, y in corners]
        parts.append(f'<text x="{left + 135 * place}" y="40" fill="{colour}">&#9679; {html.escape(who)}</text>')
    return svg(parts, bottom + 44)


def svg(parts: list[str], height: int) -> str:
    head = f'<svg xmlns="http://www.w3.org/2000/svg" width="640" height="{height}" font-family="sans-serif" font-size="12">'
    return "\n".join([head, '<rect width="100%" height="100%" fill="white"/>', *parts, "</svg>\n"])


def replace(path: pathlib.Path, part: str, text: str) -> None:
    """Replaces what stands between the two marks of a part."""
    mark = f"<!-- yardstick: {part} -->\n"
    pieces = path.read_text().split(mark)
    if len(pieces) != 3:
        raise SystemExit(f"{path} needs the line {mark.strip()} twice, around the table to replace")
    path.write_text(mark.join([pieces[0], text.rstrip() + "\n\n", pieces[2]]))


def rewrite(page: str, part: str, runs: list[Run], seconds: float, build: str, build_before: str | None = None) -> None:
    """Writes the main figures of a part to the users' page, and all figures and aims to the developers' page if that lies below it."""
    path = pathlib.Path(page)
    count = len(rounds(runs, (*runs[0][:2], "")))
    method = f"Medians of {count} rounds" if count > 1 else "One run"
    method += "." if part in ("repair", "counts") else f" of {seconds} s."
    if part == "one":
        method += f" Loads of single records run for {min(seconds, SMALL_SECONDS)} s."
        path.with_name("one-node.svg").write_text(plot(runs))
    if part == "latency":
        path.with_name("latency.svg").write_text(latency_plot(runs))
    if part in MANUAL_PARTS:
        replace(path, part, f"{method} {builds.caption(build)}\n\n{manual_table(part, runs)}")
    if (developers := path.parent / AIMS_PAGE).exists():
        replace(developers, part, f"{method} {builds.caption(build, build_before)}\n\n{tables(part, runs)}")
