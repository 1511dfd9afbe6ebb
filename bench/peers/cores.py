"""How evenly one node spreads a load over its cores: the busiest core's CPU time, times the mean.

It needs no more CPUs than it finds, because the cores park while they are idle. The load is paced, so that they have time for it.
"""

import os
import pathlib
import statistics
import time
from argparse import Namespace
from collections.abc import Iterator

from clusters import Cluster, CorelogNode
from loads import Load, temporary_topic

CORES = 16
PARTITIONS = 64
WARM_UP_SECONDS = 3
# The arguments of each load, of which the names say how many connections produce and consume.
LOADS = {
    "16 producers": ["--mode", "produce", "--connections", "16", "--rate", "2000"],
    "4 producers, 4 consumers": ["--connections", "4", "--consumers", "4", "--batch", "16", "--rate", "8000"],
}


class ManyCores(CorelogNode):
    def command(self) -> list[str]:
        # Small journals, so that the start writes few zeros.
        journals = ["-s", "log.journal_file_bytes=16MiB"]
        return self.serve(str(CORES), "--listen-native", "off", *journals, *self.settings)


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


def measure(cluster: Cluster, options: Namespace, load: str) -> dict[str, float]:
    """Leaves out the start of the load, in which connections are opened and moved."""
    process = pathlib.Path(os.sep, "proc", str(cluster.nodes[0].process.pid))
    arguments = [*LOADS[load], "--partitions", str(PARTITIONS), "--warmup", "0s"]

    with temporary_topic(cluster, PARTITIONS, 1) as topic, Load(cluster, options, topic, arguments) as running:
        time.sleep(WARM_UP_SECONDS)
        before = core_seconds(process)
        time.sleep(options.seconds)
        after = core_seconds(process)
        rate = running.end()["rate_per_s"]
    return {"rate": rate, "busiest": busiest_times_mean(before, after)}


def spread(options: Namespace) -> Iterator[tuple[str, str, dict[str, float]]]:
    binaries = {"corelog": options.binary} | ({"before": options.before} if options.before else {})
    for name, binary in binaries.items():
        with Cluster(ManyCores, Namespace(**{**vars(options), "binary": binary}), [0]) as cluster:
            for load in list(LOADS) * options.rounds:
                yield name, load, measure(cluster, options, load)
