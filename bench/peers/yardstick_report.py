"""The yardstick's tables. A ratio is the median of the ratios of each round."""

import pathlib
import statistics

import builds
import everyday_loads

Run = tuple[str, str, dict[str, float]]
# Who, the load, and the name of a figure.
Cell = tuple[str, str, str]

KAFKA = "Apache Kafka"
# The part `one` runs its loads of single records no longer.
SMALL_SECONDS = 5
# Two brokers that both hold a fixed rate differ by up to this share: the records in flight at the ends of a run.
TIE_SHARE_MAX = 0.02
COLUMNS = {
    "rate": "records/s", "p50": "p50, ms", "p99": "p99, ms", "p99.9": "p99.9, ms", "bytes": "bytes written per byte",
    "cpu": "CPU per record, µs", "instructions": "instructions per record", "allocations": "allocations per record",
    "background": "background work, MB/s", "steal": "steal, %", "messages": "messages between cores per record",
    "flushes": "flushes per record", "busiest": "busiest core, times the mean",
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


def is_loss(figure: str, ratio: float) -> bool:
    """Whether a ratio to another broker shows a lower rate or a higher cost."""
    if figure == "rate":
        return ratio < 1 - TIE_SHARE_MAX
    return ratio > 1 + TIE_SHARE_MAX


def everyday_cell(runs: list[Run], cell: Cell, divisor: Cell | None = None) -> str:
    """Formats a figure or a ratio, unless one of the runs behind it has failed. A loss is bold."""
    for who, load, _ in (cell, divisor or cell):
        if any(rounds(runs, (who, load, "failed"))):
            return "**failed**"

    value = median(runs, cell, divisor)
    if divisor and value is not None and is_loss(cell[2], value):
        return f"**{number(value)}**"
    return number(value)


def everyday_table(runs: list[Run]) -> str:
    """A row per load, with corelog's figures and their ratios to those of each other broker."""
    others = dict.fromkeys(who for who, _, _ in runs if who != "corelog")
    head = ["load", "unit", "units/s", "CPU per unit, µs"]
    for other in others:
        head += [f"rate, times {other}", f"CPU, times {other}"]

    rows = []
    for load in dict.fromkeys(load for _, load, _ in runs):
        row = [load, everyday_loads.LOADS[load].unit]
        row += [everyday_cell(runs, ("corelog", load, figure)) for figure in ("rate", "cpu")]
        for other in others:
            row += [everyday_cell(runs, ("corelog", load, figure), (other, load, figure)) for figure in ("rate", "cpu")]
        rows.append(row)
    return table(head, rows)


def tables(part: str, runs: list[Run]) -> str:
    if part == "everyday":
        return everyday_table(runs)

    columns = [name for name in COLUMNS if any(name in figures for _, _, figures in runs)]
    loads = dict.fromkeys(load for _, load, _ in runs)
    cases = dict.fromkeys((who, load) for load in loads for who, own_load, _ in runs if own_load == load)
    rows = [[load, who, *(number(median(runs, (who, load, name))) for name in columns)] for who, load in cases]
    return table(["load", "", *(COLUMNS[name] for name in columns)], rows)


def mark_of(part: str) -> str:
    return f"<!-- yardstick: {part} -->\n"


def page_of(pages: list[str], part: str) -> pathlib.Path:
    """Returns the one page that has the table of a part, between two marks."""
    mark = mark_of(part)
    marked = [path for path in map(pathlib.Path, pages) if mark in path.read_text()]
    if len(marked) != 1 or marked[0].read_text().count(mark) != 2:
        raise SystemExit(f"one of the pages needs the line {mark.strip()} twice, around the table to replace")
    return marked[0]


def rewrite(page: pathlib.Path, part: str, runs: list[Run], seconds: float, build: str) -> None:
    """Replaces the table of a part, and the line that states its method."""
    count = len(rounds(runs, (*runs[0][:2], "")))
    method = f"Medians of {count} rounds" if count > 1 else "One run"
    method += "." if part in ("repair", "counts") else f" of {seconds} s."
    if part == "one":
        method += f" Loads of single records run for {min(seconds, SMALL_SECONDS)} s."

    before, _, after = page.read_text().split(mark_of(part))
    text = f"{method} {builds.caption(build)}\n\n{tables(part, runs)}\n"
    page.write_text(mark_of(part).join([before, text, after]))
