"""Brings a new cluster to the state that it has after an hour of work."""

import time
from argparse import Namespace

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
# A producer and a consumer with one record in flight take other paths than a full pipeline does.
TRICKLE = ["--rate", "max", "--mode", "both", "--in-flight", "1"]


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
        checked(Load(cluster, options, topic, arguments).until(lambda: is_enough() or are_used()))

    while not are_used():
        with temporary_topic(cluster, PARTITIONS, len(nodes)) as topic:
            write(topic)
