"""How much of a limited disk's rate becomes records, counted at the device of a real file system.

Each node has its own device. The producers are Java's, at their defaults. A run lasts from its first record until the nodes have stopped
and everything is synced, so nothing that a broker still owes the disk is left out.
"""

import contextlib
import json
import os
import re
import shutil
import subprocess
import time
from argparse import Namespace
from collections.abc import Iterator
from functools import partial
from typing import NamedTuple

import device
import yardstick_report
from clusters import Cluster, CorelogNode, KafkaNode
from limited_device import Limit, limited, mounted
from loads import SIZE, temporary_topic
from matrix import options_with
from turns import RunFigures, Runs
from warm_up import use_journals

LIMITS = {"60 MB/s": Limit("bps", 60_000_000), "3,000 operations/s": Limit("iops", 3_000)}
DEVICE_BYTES = 12 << 30
# A run ends early when its device has less space than this.
FREE_BYTES_MIN = 2 << 30
# A stop writes all that is in memory, at the limited rate.
STOP_SECONDS_MAX = 300
# The share of a load's highest rate that its open loop offers.
OPEN_LOOP_SHARE = 0.9
# A line of ProducerPerformance, which it prints every five seconds.
PROGRESS = re.compile(r"([\d.]+) records/sec .* ([\d.]+) ms avg latency, ([\d.]+) ms max latency\.$", re.MULTILINE)


class ProducerLoad(NamedTuple):
    producer_count: int
    partitions: int
    compression: str = "none"


LOADS = {
    "16": ProducerLoad(1, 16),
    "100": ProducerLoad(3, 100),
    "1000": ProducerLoad(3, 1000),
    "100-zstd": ProducerLoad(3, 100, "zstd"),
}


@contextlib.contextmanager
def cluster_on_own_devices(kind: type, options: Namespace, file_system: str) -> Iterator[Cluster]:
    cluster = Cluster(kind, options, range(options.limited_nodes))
    with contextlib.ExitStack() as stack:
        for node in cluster.nodes:
            folder = os.path.join(node.options.build, "disk")
            stack.enter_context(mounted(folder, file_system, DEVICE_BYTES))
            node.dir = os.path.join(folder, "data")

        stack.enter_context(cluster)
        use_journals(cluster, options)
        yield cluster


def start_producer(cluster: Cluster, options: Namespace, topic: str, load: ProducerLoad, rate: float, log: str) -> subprocess.Popen[bytes]:
    """Starts one of a load's producers. All of them together send `rate` records per second, or as many as they can if that is 0."""
    command = [
        "java", "-Xmx256m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", f"{options.jars}/*",
        "org.apache.kafka.tools.ProducerPerformance", "--bootstrap-server", cluster.address, "--topic", topic,
        "--num-records", "1000000000", "--record-size", str(SIZE), "--throughput", str(round(rate / load.producer_count) or -1),
        "--command-property", f"compression.type={load.compression}",
    ]
    with open(log, "wb") as file:
        return subprocess.Popen(command, stdout=file, stderr=file)


def late_figures(logs: list[str]) -> RunFigures:
    """Returns the rate and the latencies of the second half of a run, as its producers report them."""
    figures = {"late rate": 0.0, "mean latency": 0.0, "longest latency": 0.0}
    for log in logs:
        with open(log) as file:
            lines = [tuple(map(float, line)) for line in PROGRESS.findall(file.read())]
        if not lines:
            raise RuntimeError(f"a producer has reported no progress: see {log}")

        rates, means, maxima = zip(*lines[len(lines) // 2 :], strict=True)
        figures["late rate"] += sum(rates) / len(rates)
        figures["mean latency"] = max(figures["mean latency"], *means)
        figures["longest latency"] = max(figures["longest latency"], *maxima)
    return figures


def device_counts(cluster: Cluster) -> tuple[float, float]:
    """Returns the written bytes and the writes of a node's device, as a mean of the nodes."""

    def mean(column: int) -> float:
        return sum(device.counter(node.dir, column) or 0 for node in cluster.nodes) / len(cluster.nodes)

    return mean(device.SECTORS_WRITTEN) * device.SECTOR_BYTES, mean(device.WRITES)


def topic_bytes(cluster: Cluster, topic: str) -> float:
    """Returns the size of a topic's batches on one node."""
    topics = json.loads(cluster.do("topic", "list", "--format", "json"))
    return next(float(listed["size_bytes"]) for listed in topics if listed["name"] == topic) / len(cluster.nodes)


def measure(cluster: Cluster, options: Namespace, limit: Limit, load: ProducerLoad, rate: float = 0) -> RunFigures:
    """Runs a load at `rate` records per second, or at its highest rate."""
    logs = [os.path.join(options.build, f"limited-producer-{number}.log") for number in range(load.producer_count)]
    with temporary_topic(cluster, load.partitions, len(cluster.nodes)) as topic:
        os.sync()
        files_before = cluster.stored_bytes()
        with contextlib.ExitStack() as limits:
            for node in cluster.nodes:
                limits.enter_context(limited(node.dir, limit))
            bytes_before, writes_before = device_counts(cluster)

            with contextlib.ExitStack() as producers:
                for log in logs:
                    producer = producers.enter_context(start_producer(cluster, options, topic, load, rate, log))
                    producers.callback(producer.kill)
                cluster.wait(lambda: cluster.records(topic) > 0, "not receiving the load")
                began, cpu_before = time.monotonic(), cluster.cpu_seconds()
                while time.monotonic() < began + options.seconds and shutil.disk_usage(cluster.nodes[0].dir).free > FREE_BYTES_MIN:
                    time.sleep(0.5)

            cpu_seconds = cluster.cpu_seconds() - cpu_before
            for node in cluster.nodes:
                node.process.terminate()
            for node in cluster.nodes:
                node.process.wait(STOP_SECONDS_MAX)
            os.sync()
            elapsed = time.monotonic() - began
            bytes_after, writes_after = device_counts(cluster)

        file_bytes = (cluster.stored_bytes() - files_before) / len(cluster.nodes)
        for node in cluster.nodes:
            node.spawn()
        for node in cluster.nodes:
            node.wait_until_ready()
        cluster.wait(lambda: cluster.serves(topic, len(cluster.nodes)), "not serving after its restart")
        records, stored_bytes = cluster.records(topic), topic_bytes(cluster, topic)

    # Batches that a stop has left in a journal must still be written to their segments.
    owed_bytes = max(0, stored_bytes - file_bytes)
    elapsed *= 1 + owed_bytes / (bytes_after - bytes_before)
    written_bytes = bytes_after - bytes_before + owed_bytes
    figures = {
        "rate": records / elapsed, "bytes": written_bytes / stored_bytes, "cpu": cpu_seconds * 1e6 / records,
        "device rate": written_bytes / elapsed / 1e6, "device writes": (writes_after - writes_before) / elapsed,
    }
    if limit.unit == "bps":
        figures["disk share"] = stored_bytes / elapsed / limit.per_second
    return figures | late_figures(logs)


def in_turns(options: Namespace) -> Runs:
    """One broker after the other, because each needs its own devices. Only corelog also runs the open loop."""
    brokers: dict[str, tuple[type, Namespace]] = {"corelog": (CorelogNode, options)}
    if options.before:
        brokers["before"] = (CorelogNode, options_with(options, binary=options.before))
    if not options.alone:
        brokers[yardstick_report.KAFKA] = (KafkaNode, options)

    for file_system in options.file_systems * options.rounds:
        for who, (kind, own) in brokers.items():
            with cluster_on_own_devices(kind, own, file_system) as cluster:
                for limit in options.limits:
                    for load in options.limited_loads:
                        case = f"{file_system}, {limit}, {load} partitions"
                        run = partial(measure, cluster, own, LIMITS[limit], LOADS[load])
                        yield who, case, (highest := run())
                        if who == "corelog" and not options.closed_loop_only:
                            yield who, f"{case}, {OPEN_LOOP_SHARE} of the rate", run(OPEN_LOOP_SHARE * highest["rate"])
