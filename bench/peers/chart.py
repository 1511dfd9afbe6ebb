"""Draws README's picture from the yardstick's tables in the manual, and prints it as SVG."""

import pathlib
from typing import NamedTuple

from yardstick_report import COLUMNS, KAFKA, NOT_VALID, mark_of

BENCHMARKS = pathlib.Path(__file__).resolve().parents[2] / "docs" / "benchmarks.md"
# The part of the yardstick, the load in its table, and the label of each pair of bars.
LOADS = [("replicas", "5 MB/s", "5 MB/s"), ("replicas", "25 MB/s", "25 MB/s"), ("openmessaging", "small-machine", "OpenMessaging")]
# The figure, the title and the unit of each panel.
PANELS = [("cpu", "CPU time per record", "µs"), ("p99", "Latency, p99", "ms")]
BROKERS = {"corelog": ("#0969da", "corelog, flushed"), KAFKA: ("#8c959f", "Apache Kafka, not flushed")}
# In pixels.
LABEL_WIDTH, PANEL_WIDTH, BAR_WIDTH_MAX = 130, 330, 190
HEAD_HEIGHT, LOAD_HEIGHT, BAR_HEIGHT = 78, 54, 18


class Cell(NamedTuple):
    median: float
    text: str


def read_cell(page: str, part: str, load: str, broker: str, figure: str) -> Cell:
    """Returns a cell of a marked table. One without enough valid runs has the median 0."""
    lines = [line for line in page.split(mark_of(part))[1].splitlines() if line.startswith("| ")]
    head, *rows = ([cell.strip(" *") for cell in line.split("|")[1:-1]] for line in lines)
    text = next(row for row in rows if row[:2] == [load, broker])[head.index(COLUMNS[figure])]
    return Cell(0 if text == NOT_VALID else float(text.split()[0].replace(",", "")), text)


def label(x: float, y: float, text: str, weight: str = "normal") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" font-weight="{weight}">{text}</text>'


def bar(x: float, y: float, width: float, colour: str) -> str:
    return f'<rect x="{x:.0f}" y="{y:.0f}" width="{width:.0f}" height="{BAR_HEIGHT - 2}" fill="{colour}"/>'


def pair_of_bars(x: float, y: float, cells: dict[str, Cell]) -> list[str]:
    """The loads differ too much for one scale, so the longer bar of each pair has the full width."""
    longest = max(cell.median for cell in cells.values()) or 1
    shapes = []
    for place, (broker, cell) in enumerate(cells.items()):
        top, width = y + place * BAR_HEIGHT, BAR_WIDTH_MAX * cell.median / longest
        shapes += [bar(x, top, width, BROKERS[broker][0]), label(x + width + 6, top + 13, cell.text)]
    return shapes


def draw(page: str) -> str:
    shapes = [label(14, 26, "Three replicas", "bold")]
    for place, (colour, name) in enumerate(BROKERS.values()):
        x = LABEL_WIDTH + place * 150
        shapes += [bar(x, 13, 16, colour), label(x + 22, 26, name)]

    for column, (figure, title, unit) in enumerate(PANELS):
        x = LABEL_WIDTH + column * PANEL_WIDTH
        shapes.append(label(x, HEAD_HEIGHT - 14, f"{title}, in {unit}", "bold"))
        for row, (part, load, _) in enumerate(LOADS):
            cells = {broker: read_cell(page, part, load, broker, figure) for broker in BROKERS}
            shapes += pair_of_bars(x, HEAD_HEIGHT + row * LOAD_HEIGHT, cells)
    shapes += [label(14, HEAD_HEIGHT + row * LOAD_HEIGHT + 22, name) for row, (_, _, name) in enumerate(LOADS)]

    width, height = LABEL_WIDTH + len(PANELS) * PANEL_WIDTH, HEAD_HEIGHT + len(LOADS) * LOAD_HEIGHT + 18
    shapes.append(label(LABEL_WIDTH, height - 12, "Shorter is better. Medians, with the range of the runs. Each pair has its own scale."))
    frame = f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" font-family="sans-serif" font-size="13">'
    return "\n".join([frame, '<rect width="100%" height="100%" rx="6" fill="white"/>', *shapes, "</svg>", ""])


if __name__ == "__main__":
    print(draw(BENCHMARKS.read_text()), end="")
