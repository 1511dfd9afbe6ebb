"""Brings a new cluster to the state that it has after an hour of work."""

import sys
import time
from argparse import Namespace
from collections.abc import Callable

from clusters import Cluster, CorelogNode
from loads import (
    FEW,
    SINGLE,
    Load,
    batches,
    checked,
    has_written_enough,
    temporary_topic,
)

# Each core of each node gets some.
PARTITIONS = 24
# Large batches go around the journal.
THROUGH_THE_JOURNAL = batches(7, in_flight=32)
# A longer load that saturates the disk would go around the journal too.
BURST_SECONDS = 1
# A producer and a consumer with one record in flight take other paths than a full pipeline does.
TRICKLE = ["--rate", "max", "--mode", "both", "--in-flight", "1"]
# A JVM has settled when so many runs in a row have lowered its CPU time by less than this share in all.
SETTLED_RUNS = 3
SETTLED_GAIN_MAX = 0.05
SETTLING_RUNS_MAX = 45


def until_cpu_settles(run: Callable[[], float]) -> list[float]:
    """Repeats a run, which returns its CPU time per record, until that no longer falls. Returns the times."""
    times: list[float] = []
    while len(times) < SETTLING_RUNS_MAX:
        times.append(run())
        print(f"warm-up {len(times)}, until Kafka's CPU time settles: {times[-1]:.0f} µs per record", file=sys.stderr, flush=True)

        earlier, latest = times[:-SETTLED_RUNS], times[-SETTLED_RUNS:]
        if earlier and min(latest) > (1 - SETTLED_GAIN_MAX) * min(earlier):
            return times
    raise RuntimeError(f"the CPU time per record still falls after {SETTLING_RUNS_MAX} runs: use a machine with more CPUs")


def compile_java(cluster: Cluster, options: Namespace) -> None:
    """Java compiles the code that it runs most, so Apache Kafka gets each kind of load for a while."""
    loads = [SINGLE, batches(16), TRICKLE, batches(100)]
    for load in loads:
        left = options.warm_up / len(loads)
        while left > 0:
            with temporary_topic(cluster, FEW, len(cluster.nodes)) as topic:
                arguments = [*load, "--partitions", str(FEW), "--warmup", "0s"]
                begin = time.monotonic()
                Load(cluster, options, topic, arguments, max(left, 0.1)).until(has_written_enough(cluster, options))
                left -= time.monotonic() - begin


def use_journals(cluster: Cluster, options: Namespace) -> None:
    """Writes until each core of corelog reuses its journal's files. Does nothing if they all do."""
    nodes = [node for node in cluster.nodes if isinstance(node, CorelogNode)]

    def are_used() -> bool:
        return all(node.reuses_journals() for node in nodes)

    def write(topic: str) -> None:
        is_enough = has_written_enough(cluster, options)
        arguments = [*THROUGH_THE_JOURNAL, "--partitions", str(PARTITIONS), "--warmup", "0s"]
        while not (is_enough() or are_used()):
            checked(Load(cluster, options, topic, arguments, BURST_SECONDS).result())
            time.sleep(BURST_SECONDS / 2)

    while not are_used():
        with temporary_topic(cluster, PARTITIONS, len(nodes)) as topic:
            write(topic)
