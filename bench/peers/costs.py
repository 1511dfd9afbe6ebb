"""What a produced byte costs: bytes that are written, the share of the disk's own rate, and CPU time."""

import contextlib
import dataclasses
import statistics
import time
from argparse import Namespace
from collections.abc import Iterator

import device
from clusters import NODES, Cluster, CorelogNode
from loads import FEW, SINGLE, SIZE, Figures, batches, flat_out, temporary_topic
from warm_up import use_journals

PARTITIONS = [FEW, 100]
BATCHES = {"100 kB": batches(100), "16 kB": batches(16), "single": SINGLE}
NEW_JOURNALS = ", new journals"
WRITTEN = "bytes written per byte produced"
AT_THE_DEVICE = "bytes at the device per byte produced"
SHARE = "3 × produced, of the disk's rate"
CPU_RATIO = "CPU per record, times that with one replica"

# The nodes are done with a load when they write less than so much in so long.
IDLE_BYTES, IDLE_SECONDS = 1 << 20, 0.3


@dataclasses.dataclass
class Cost:
    """Of all nodes, from before a load until they have written what it left in their memory."""

    records: int = 0
    cpu_seconds: float = 0
    written_bytes: int = 0
    # None if the disk has no counters.
    device_bytes: int | None = None

    def written(self, case: str) -> Figures:
        produced = self.records * SIZE
        yield f"{case}: {WRITTEN}", self.written_bytes / produced
        if self.device_bytes is not None:
            yield f"{case}: {AT_THE_DEVICE}", self.device_bytes / produced

    def cpu_us_per_record(self) -> float:
        return self.cpu_seconds * 1e6 / self.records

    def figures(self) -> dict[str, float]:
        """Returns the costs by the names of the yardstick's columns."""
        return {"bytes": self.written_bytes / (self.records * SIZE), "cpu": self.cpu_us_per_record()}


@contextlib.contextmanager
def counting(cluster: Cluster, topic: str) -> Iterator[Cost]:
    """Counts what is done to an empty topic meanwhile. The cost is filled in at the end."""
    cost = Cost()
    at_device = device.written_bytes(cluster.folder)
    written, unsettled, cpu = cluster.written_bytes(), cluster.unsettled_bytes(), cluster.cpu_seconds()
    yield cost
    wait_until_written(cluster)
    cost.cpu_seconds = cluster.cpu_seconds() - cpu
    # Records that are only in a journal will be written to a segment, so a short load must not look cheaper.
    owed = cluster.unsettled_bytes() - unsettled
    cost.written_bytes = cluster.written_bytes() - written + owed
    at_device_after = device.written_bytes(cluster.folder)
    if at_device is not None and at_device_after is not None:
        cost.device_bytes = at_device_after - at_device + owed
    cost.records = cluster.records(topic)
    if not cost.records:
        raise RuntimeError(f"{cluster.name} took no records")


def wait_until_written(cluster: Cluster) -> None:
    while True:
        before = cluster.written_bytes()
        time.sleep(IDLE_SECONDS)
        if cluster.written_bytes() - before < IDLE_BYTES:
            return


def disk_rate(options: Namespace) -> float:
    """In bytes per second. A virtual disk changes its rate within a minute, so ask before and after a load."""
    return device.flushed_rate(options.build, min(1, options.seconds / 5))


def large_batches(cluster: Cluster, options: Namespace, partitions: int, journals: str = "") -> Figures:
    case = f"{partitions} partitions{journals}"
    with temporary_topic(cluster, partitions) as topic:
        rates = [disk_rate(options)]
        with counting(cluster, topic) as cost:
            produced = flat_out(cluster, options, topic, partitions, BATCHES["100 kB"])["bytes_per_s"]
        rates.append(disk_rate(options))
        yield from cost.written(case)
        yield f"{case}: MB/s produced", produced / 1e6
        for rate in rates:
            yield f"{case}: the disk's rate, MB/s", rate / 1e6
        yield f"{case}: {SHARE}", NODES * produced / statistics.mean(rates)


def on_used_journals(cluster: Cluster, options: Namespace) -> Figures:
    use_journals(cluster, options)
    for partitions in options.spread:
        yield from large_batches(cluster, options, partitions)


def on_new_journals(options: Namespace) -> Figures:
    """The first load that a cluster of corelog gets."""
    for partitions in options.spread:
        with Cluster(CorelogNode, options) as cluster:
            yield from large_batches(cluster, options, partitions, NEW_JOURNALS)


def cpu_us_per_record(cluster: Cluster, options: Namespace, load: list[str], replicas: int) -> float:
    with temporary_topic(cluster, FEW, replicas) as topic, counting(cluster, topic) as cost:
        flat_out(cluster, options, topic, FEW, load)
    return cost.cpu_us_per_record()


def cpu(cluster: Cluster, options: Namespace) -> Figures:
    """Three replicas and one in turns, with the same load.

    corelog's one replica is on a node of its own. Apache Kafka's is on the three nodes that are warmed up.
    """
    use_journals(cluster, options)
    with contextlib.ExitStack() as stack:
        alone = cluster
        if cluster.kind is CorelogNode:
            alone = stack.enter_context(Cluster(CorelogNode, options, numbers=[NODES]))
            use_journals(alone, options)
        for name in options.batches:
            three = cpu_us_per_record(cluster, options, BATCHES[name], NODES)
            yield f"{name}: CPU per record, three replicas, µs", three
            one = cpu_us_per_record(alone, options, BATCHES[name], 1)
            yield f"{name}: CPU per record, one replica, µs", one
            yield f"{name}: {CPU_RATIO}", three / one
