"""What a record costs on 1, 8 and 32 cores, and how evenly one node spreads a load over them.

It needs no more CPUs than it finds, because the cores park while they are idle. The load is paced, so that they have time for it.
"""

import os
import pathlib
import statistics
import time
from argparse import Namespace
from collections.abc import Iterator
from typing import NamedTuple

from clusters import Cluster, CorelogNode
from loads import Load, temporary_topic

CORE_COUNTS = [1, 8, 32]
PARTITIONS = 64
WARM_UP_SECONDS = 3
# The arguments of each load, of which the names say how many connections produce and consume.
LOADS = {
    "16 producers": ["--mode", "produce", "--connections", "16", "--rate", "2000"],
    "4 producers, 4 consumers": ["--connections", "4", "--consumers", "4", "--batch", "16", "--rate", "8000"],
}


class Sample(NamedTuple):
    """The counters of one node at one moment."""

    records: int
    messages: float
    flushes: float
    core_seconds: dict[str, float]


class ManyCores(CorelogNode):
    def command(self) -> list[str]:
        # Small journals, so that the start writes few zeros.
        journals = ["-s", "log.journal_file_bytes=16MiB"]
        return self.serve(str(self.options.cores), "--listen-native", "off", *journals, *self.settings)


def core_seconds(process: pathlib.Path) -> dict[str, float]:
    """Returns the CPU time of each core's thread, from a process's folder in /proc."""
    seconds = {}
    for task in (process / "task").iterdir():
        try:
            name, times = (task / "comm").read_text().strip(), (task / "schedstat").read_text()
        except OSError:
            # One of the kernel's workers has ended.
            continue
        if name.removeprefix("core-").isdecimal():
            seconds[name] = int(times.split()[0]) / 1e9
    return seconds


def busiest_times_mean(before: dict[str, float], after: dict[str, float]) -> float:
    used = [after[core] - before[core] for core in before]
    return max(used) / statistics.mean(used)


def take_sample(cluster: Cluster, topic: str) -> Sample:
    node = cluster.nodes[0]
    return Sample(
        records=cluster.records(topic),
        messages=sum(node.metric("corelog_mesh_messages_total")),
        flushes=sum(node.metric("corelog_journal_frames_total")),
        core_seconds=core_seconds(pathlib.Path(os.sep, "proc", str(node.process.pid))),
    )


def figures_between(before: Sample, after: Sample) -> dict[str, float]:
    records = after.records - before.records
    cpu_seconds = sum(after.core_seconds.values()) - sum(before.core_seconds.values())
    return {
        "cpu": cpu_seconds * 1e6 / records,
        "messages": (after.messages - before.messages) / records,
        "flushes": (after.flushes - before.flushes) / records,
        "busiest": busiest_times_mean(before.core_seconds, after.core_seconds),
    }


def measure(cluster: Cluster, options: Namespace, load: str) -> dict[str, float]:
    """Leaves out the start of the load, in which connections are opened and moved."""
    arguments = [*LOADS[load], "--partitions", str(PARTITIONS), "--warmup", "0s"]

    with temporary_topic(cluster, PARTITIONS, 1) as topic, Load(cluster, options, topic, arguments) as running:
        time.sleep(WARM_UP_SECONDS)
        before = take_sample(cluster, topic)
        time.sleep(options.seconds)
        after = take_sample(cluster, topic)
        rate = running.end()["rate_per_s"]
    return {"rate": rate} | figures_between(before, after)


def spread(options: Namespace) -> Iterator[tuple[str, str, dict[str, float]]]:
    for cores in CORE_COUNTS:
        with Cluster(ManyCores, Namespace(**vars(options), cores=cores), [0]) as cluster:
            for load in list(LOADS) * options.rounds:
                yield "1 core" if cores == 1 else f"{cores} cores", load, measure(cluster, options, load)
