"""Runs of several brokers in turns, which make one round of a comparison."""

import random
import sys
from collections.abc import Callable, Iterator

from yardstick_report import Run

# The figures of one run, by name, such as `rate` and `p99`.
RunFigures = dict[str, float]
Runs = Iterator[Run]
# A run of each broker, by the broker's name. It returns its figures.
Turns = dict[str, Callable[[], RunFigures]]

REPEATS_MAX = 5


def shuffled(load: str, turns: Turns) -> Runs:
    """A run inherits the state of the disk from the one before, so they take place in random order."""
    figures = {name: turns[name]() for name in random.sample(list(turns), len(turns))}
    return ((name, load, figures[name]) for name in turns)


def repeat_while_flawed(measure: Callable[[], RunFigures], flaw_of: Callable[[RunFigures], str | None]) -> list[RunFigures]:
    """Repeats a run while it has a flaw, a few times at most. Returns all runs."""
    runs = [measure()]
    while (flaw := flaw_of(runs[-1])) and len(runs) <= REPEATS_MAX:
        print(f"{flaw}: the run is repeated", file=sys.stderr, flush=True)
        runs.append(measure())
    return runs
