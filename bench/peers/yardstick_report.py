"""The yardstick's tables. Each cell has the median and the range of the rounds. A ratio is taken within each round."""

import pathlib

import builds
import everyday_loads
from report import median_and_range

Run = tuple[str, str, dict[str, float]]
# Who, the load, and the name of a figure.
Cell = tuple[str, str, str]

KAFKA = "Apache Kafka"
IGGY = "Apache Iggy"
# A page has no figure from fewer valid runs.
PUBLISHED_RUNS_MIN = 3
# Stands for a figure that too few valid runs have.
NOT_VALID = "–"
# The part `one` runs its loads of single records no longer.
SMALL_SECONDS = 5
# Two brokers that both hold a fixed rate differ by up to this share: the records in flight at the ends of a run.
TIE_SHARE_MAX = 0.02
COLUMNS = {
    "rate": "records/s", "p50": "p50, ms", "p99": "p99, ms", "p99.9": "p99.9, ms", "end p99": "end to end p99, ms",
    "read": "read, MB/s", "bytes": "bytes written per byte", "cpu": "CPU per record, µs",
    "instructions": "instructions per record", "allocations": "allocations per record",
    "request cpu": "CPU per request, µs", "segments": "TCP segments per request", "enters": "`io_uring_enter` per request",
    "switches": "context switches per request",
    "disk share": "records, of the disk's rate", "device rate": "device, MB/s", "device writes": "device, writes/s",
    "late rate": "records/s in the second half", "mean latency": "worst mean of 5 s then, ms", "longest latency": "longest latency then, ms",
    "background": "background work, MB/s", "late": "late requests, %", "delay p99": "the generator's delay, p99, ms", "steal": "steal, %",
    "messages": "messages between cores per record", "flushes": "flushes per record", "busiest": "busiest core, times the mean",
}
HIGHER_IS_BETTER = ("rate", "read")
LOWER_IS_BETTER = ("p50", "p99", "p99.9", "end p99", "bytes", "cpu")


def rounds(runs: list[Run], cell: Cell) -> list[float | None]:
    return [figures.get(cell[2]) for who, load, figures in runs if (who, load) == cell[:2]]


def valid_values(runs: list[Run], cell: Cell, divisor: Cell | None = None) -> list[float]:
    """Returns a figure of each round that has it, or nothing if too few rounds have it."""
    values = rounds(runs, cell)
    pairs = zip(values, rounds(runs, divisor) if divisor else [1] * len(values), strict=False)
    ratios = [value / by for value, by in pairs if value is not None and by]
    return ratios if len(ratios) >= min(PUBLISHED_RUNS_MIN, len(values)) else []


def is_higher(runs: list[Run], cell: Cell, other: Cell) -> bool:
    """Whether a figure's range lies wholly above another's. Too few rounds have no range."""
    ours, theirs = valid_values(runs, cell), valid_values(runs, other)
    if min(len(ours), len(theirs)) < PUBLISHED_RUNS_MIN:
        return False
    return min(ours) > max(theirs) * (1 + TIE_SHARE_MAX)


def table(head: list[str], rows: list[list[str]]) -> str:
    lines = ["| " + " | ".join(row) + " |" for row in [head, *rows]]
    return "\n".join([lines[0], "|---" * len(head) + "|", *lines[1:], ""])


def cell_text(runs: list[Run], cell: Cell, divisor: Cell | None = None) -> str:
    """Formats a figure or a ratio, unless one of the runs behind it has failed. A ratio is bold if its range excludes 1."""
    for who, load, _ in (cell, divisor or cell):
        if any(rounds(runs, (who, load, "failed"))):
            return "failed"

    values = valid_values(runs, cell, divisor)
    if not values:
        return NOT_VALID

    is_a_tie = min(values) <= 1 + TIE_SHARE_MAX and max(values) >= 1 - TIE_SHARE_MAX
    if divisor and len(values) >= PUBLISHED_RUNS_MIN and not is_a_tie:
        return f"**{median_and_range(values)}**"
    return median_and_range(values)


def beats_its_peer(runs: list[Run], cell: Cell) -> bool:
    """Whether a figure of corelog or of the broker beside it is better than the other's, beyond both ranges."""
    who, load, figure = cell
    peer = IGGY if rounds(runs, (IGGY, load, figure)) else KAFKA
    peers = {"corelog": peer, peer: "corelog"}
    if who not in peers:
        return False

    other = (peers[who], load, figure)
    if figure in HIGHER_IS_BETTER:
        return is_higher(runs, cell, other)
    return figure in LOWER_IS_BETTER and is_higher(runs, other, cell)


def everyday_table(runs: list[Run]) -> str:
    """A row per load, with corelog's figures and their ratios to those of each other broker."""
    others = dict.fromkeys(who for who, _, _ in runs if who != "corelog")
    head = ["load", "unit", "units/s", "CPU per unit, µs"]
    for other in others:
        head += [f"rate, times {other}", f"CPU, times {other}"]

    rows = []
    for load in dict.fromkeys(load for _, load, _ in runs):
        row = [load, everyday_loads.LOADS[load].unit]
        row += [cell_text(runs, ("corelog", load, figure)) for figure in ("rate", "cpu")]
        for other in others:
            row += [cell_text(runs, ("corelog", load, figure), (other, load, figure)) for figure in ("rate", "cpu")]
        rows.append(row)
    return table(head, rows)


def variants_table(runs: list[Run]) -> str:
    """A row per variant. The first has its figures, and the others have their ratios to those."""
    first, *others = dict.fromkeys(who for who, _, _ in runs)
    columns = [(load, figure) for load in dict.fromkeys(load for _, load, _ in runs) for figure in ("rate", "cpu")]

    rows = [[first, *(cell_text(runs, (first, *column)) for column in columns)]]
    for other in others:
        rows.append([f"{other}, times that", *(cell_text(runs, (other, *column), (first, *column)) for column in columns)])
    return table(["", *(f"{load}: {COLUMNS[figure]}" for load, figure in columns)], rows)


def table_of_cases(runs: list[Run]) -> str:
    """A row per load and broker, and a column per figure that any run has."""
    columns = [name for name in COLUMNS if any(name in figures for _, _, figures in runs)]
    loads = dict.fromkeys(load for _, load, _ in runs)

    rows = []
    for who, load in dict.fromkeys((who, load) for load in loads for who, own_load, _ in runs if own_load == load):
        row = [load, who]
        for name in columns:
            text = cell_text(runs, (who, load, name))
            row.append(f"**{text}**" if beats_its_peer(runs, (who, load, name)) else text)
        rows.append(row)
    return table(["load", "", *(COLUMNS[name] for name in columns)], rows)


def tables(part: str, runs: list[Run]) -> str:
    if part == "everyday":
        return everyday_table(runs)
    if part == "variants":
        return variants_table(runs)
    return table_of_cases(runs)


def line_of(run: Run) -> str:
    """Formats one run, for the progress of a comparison."""
    who, load, figures = run
    return " ".join([who, load, *(f"{name}={value:.4g}" for name, value in figures.items())])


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
    method = f"{len(rounds(runs, (*runs[0][:2], '')))} runs"
    method += "." if part in ("repair", "counts") else f" of {seconds} s."
    if part == "one" and seconds > SMALL_SECONDS:
        method += f" Loads of single records run for {SMALL_SECONDS} s."

    before, _, after = page.read_text().split(mark_of(part))
    text = f"{method} {builds.caption(build)}\n\n{tables(part, runs)}\n"
    page.write_text(mark_of(part).join([before, text, after]))
