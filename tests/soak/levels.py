"""Measures what a node uses, judges whether it levels off, and plots it.

The first third of a run fills caches and logs. A resource is level if its mean in the last third exceeds that of the
second third by no more than a tolerance. Both means cover whole cycles of faults, so restarts weigh the same in each.
A restart clears a leak, so one node must have had the same process throughout.
"""

import contextlib
import os
from dataclasses import dataclass
from pathlib import Path
from statistics import fmean
from typing import NamedTuple

MIB = 1 << 20
SAMPLES_MIN = 10
# Each resource's unit and tolerance: an amount or a share of the earlier mean, whichever is more.
RESOURCES = {"memory": ("MiB", 4, 0.05), "descriptors": ("open", 10, 0), "disk": ("MiB", 4, 0.05)}


class Sample(NamedTuple):
    seconds: float
    node: int
    pid: int
    memory: float
    descriptors: int
    disk: float


@dataclass(frozen=True)
class Trend:
    node: int
    resource: str
    earlier: float
    later: float
    is_restarted: bool

    @property
    def tolerance(self) -> float:
        """Each process settles at a level of its own, so the memory of a restarted node scatters more."""
        _, amount, share = RESOURCES[self.resource]
        return max(amount, share * self.earlier) * (2 if self.is_restarted and self.resource == "memory" else 1)

    @property
    def grows(self) -> bool:
        return self.later - self.earlier > self.tolerance

    def __str__(self) -> str:
        means = f"{self.earlier:.1f} to {self.later:.1f} {RESOURCES[self.resource][0]}"
        return f"node {self.node} {self.resource}: {means}, tolerance {self.tolerance:.1f}: {'GROWS' if self.grows else 'level'}"


class NoVerdict(Exception):
    """These samples could hide a leak. The text says why."""


def measure(seconds: float, node: int, pid: int, directory: str) -> Sample | None:
    """None if the process is gone. Memory leaves out the program's file, whose pages the kernel drops as it likes."""
    try:
        descriptors = len(os.listdir(f"/proc/{pid}/fd"))
        status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
        memory = sum(int(status[name].split()[0]) for name in ["RssAnon", "RssShmem", "VmSwap"]) * 1024
    except (OSError, KeyError):
        return None
    disk = 0
    for parent, folders, files in os.walk(directory):
        for name in folders + files:
            with contextlib.suppress(FileNotFoundError):
                disk += os.lstat(f"{parent}/{name}").st_blocks * 512
    return Sample(round(seconds, 1), node, pid, round(memory / MIB, 2), descriptors, round(disk / MIB, 2))


def judge(samples: list[Sample], round_ends: list[float], rounds_per_cycle: int) -> list[Trend]:
    """A round has one fault. The compared spans are the last ones, of as many cycles as fit into a third of the rounds."""
    rounds = len(round_ends) // 3 // rounds_per_cycle * rounds_per_cycle
    if rounds == 0:
        raise NoVerdict(f"it takes {3 * rounds_per_cycle} faults")
    start, middle, end = (round_ends[-1 - back * rounds] for back in (2, 1, 0))
    nodes = by_node(samples)
    restarted = {node for node, own in nodes.items() if len({sample.pid for sample in own}) > 1}
    if restarted == set(nodes):
        raise NoVerdict("no node ran without a restart")
    trends = []
    for node, own in nodes.items():
        spans = [[sample for sample in own if low <= sample.seconds < high] for low, high in [(start, middle), (middle, end)]]
        if min(map(len, spans)) < SAMPLES_MIN:
            raise NoVerdict(f"node {node} has too few samples")
        for resource in RESOURCES:
            earlier, later = (fmean(getattr(sample, resource) for sample in span) for span in spans)
            trends.append(Trend(node, resource, earlier, later, is_restarted=node in restarted))
    return trends


def by_node(samples: list[Sample]) -> dict[int, list[Sample]]:
    return {node: [sample for sample in samples if sample.node == node] for node in sorted({sample.node for sample in samples})}


def plot(samples: list[Sample]) -> str:
    """An SVG with a row per resource and a column per node. A line breaks at each restart."""
    parts = ['<rect width="100%" height="100%" fill="white"/>']
    seconds_max = max([1, *(sample.seconds for sample in samples)])
    for row, (resource, (unit, _, _)) in enumerate(RESOURCES.items()):
        top = 1.1 * max([1, *(getattr(sample, resource) for sample in samples)])
        for column, (node, own) in enumerate(by_node(samples).items()):
            parts.append(f'<g transform="translate({50 + 470 * column} {30 + 260 * row})">')
            parts.append(f'<text y="-10" font-weight="bold">node {node}: {resource} ({unit})</text>')
            for step in range(5):
                parts.append(f'<path d="M0 {50 * step}h400M{100 * step} 0v200" stroke="#ddd"/>')
                parts.append(f'<text x="-6" y="{204 - 50 * step}" text-anchor="end">{top * step / 4:.0f}</text>')
                parts.append(f'<text x="{100 * step}" y="218" text-anchor="middle">{seconds_max / 60 * step / 4:.1f} min</text>')
            line, pid = "", None
            for sample in own:
                x, y = 400 * sample.seconds / seconds_max, 200 - 200 * getattr(sample, resource) / top
                line += f"{'L' if sample.pid == pid else 'M'}{x:.1f} {y:.1f}"
                pid = sample.pid
            parts.append(f'<path d="{line}" fill="none" stroke="#1565c0"/></g>')
    head = '<svg xmlns="http://www.w3.org/2000/svg" width="1430" height="780" font-family="sans-serif" font-size="12">'
    return "\n".join([head, *parts, "</svg>\n"])
