"""Runs of `corelog bench` against a cluster, and topics that exist for one run."""

import contextlib
import itertools
import json
import os
import shutil
import signal
import subprocess
import time
from argparse import Namespace
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Self

import device
from clusters import NODES, Cluster

# What a part of the comparison gives: the name of each figure, and its value.
Figures = Iterator[tuple[str, float]]

SIZE = 1000
# The limit of `corelog bench` for a valid run.
LATE_PERCENT_MAX = 1
# So many partitions have the topics that are measured by their rate, or filled.
FEW = 6
FLAT_OUT = ["--rate", "max", "--mode", "produce"]
SINGLE = [*FLAT_OUT, "--connections", "48", "--in-flight", "16"]
# The metadata and the offsets of groups grow while a topic exists.
LEFT_BYTES_MAX = 64 << 20
WATCH_SECONDS = 0.1

topic_numbers = itertools.count(1)


class Load:
    """A run of the benchmark. Without `seconds` it goes on until it is ended."""

    def __init__(
        self, cluster: Cluster, options: Namespace, topic: str, arguments: list[str], seconds: float = 3600
    ) -> None:
        self.out = os.path.join(options.build, "cluster-run")
        self.path = os.path.join(self.out, "result.json")
        self.log = os.path.join(options.build, "cluster-run.log")
        shutil.rmtree(self.out, ignore_errors=True)
        address = cluster.native_address() if "native" in arguments else cluster.address
        command = [
            options.binary, "bench", "run", "--bootstrap", address, "--topic", topic,
            "--size", str(SIZE), "--duration", f"{round(seconds * 1e3)}ms", "--out", self.out, *arguments,
        ]
        with open(self.log, "w") as log:
            self.process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=log)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """It ends with the work beside it, also where that has failed."""
        if self.process.poll() is None:
            self.process.kill()
            self.process.wait()

    def result(self) -> dict[str, Any]:
        """Waits for its end."""
        with self:
            self.process.wait()
        if not os.path.exists(self.path):
            with open(self.log) as log:
                raise RuntimeError(f"the benchmark failed: {log.read().strip()[-500:]}")
        with open(self.path) as file:
            return json.load(file)

    def end(self) -> dict[str, Any]:
        """What it has measured until now."""
        self.process.send_signal(signal.SIGINT)
        return self.result()

    def until(self, is_enough: Callable[[], bool]) -> dict[str, Any]:
        """Waits for its end, or ends it early."""
        with self:
            while self.process.poll() is None and not is_enough():
                time.sleep(WATCH_SECONDS)
            return self.end()

    def p99_ms(self) -> float:
        with open(os.path.join(self.out, "publish.hgrm")) as file:
            return quantile_of(file)


def quantile_of(lines: Iterable[str], quantile: float = 0.99) -> float:
    """Of a percentile distribution, however few samples it has."""
    rows = [line.split() for line in lines]
    return next(float(row[0]) for row in rows if row and row[0][0].isdigit() and float(row[1]) >= quantile)


def errors(result: dict[str, Any]) -> int:
    """Requests that the client gave up."""
    counted = result["counted"]
    return sum(counted["requests_refused"].values()) + counted["requests_unanswered"] + counted["requests_unsent"]


def latencies_of(result: dict[str, Any]) -> dict[str, float]:
    """Returns a run's percentiles in ms. The benchmark leaves out one for which it has too few samples."""
    publish, end_to_end = result["publish_latency_us"] or {}, result["end_to_end_latency_us"] or {}
    latencies = {"p50": publish.get("p50"), "p99": publish.get("p99"), "p99.9": publish.get("p99_9"), "end p99": end_to_end.get("p99")}
    return {name: value / 1e3 for name, value in latencies.items() if value}


def valid_latencies(result: dict[str, Any]) -> dict[str, float]:
    """Returns the share of late requests in an open loop, and its latencies if the run is valid."""
    counted = result["counted"]
    figures = {"late": 100 * counted["requests_late"] / max(counted["requests_scheduled"], 1)}
    if not (result["valid"] and result["held"]):
        return figures
    return figures | latencies_of(result)


def checked(result: dict[str, Any]) -> dict[str, Any]:
    """The result of a load at the highest rate. A run that was only ended early is good."""
    reasons = [reason for reason in result["reasons"] if not reason.startswith("interrupted")]
    if reasons:
        raise RuntimeError(f"the run is not valid: {'; '.join(reasons)}")
    return result


def steady(options: Namespace, partitions: int) -> list[str]:
    """A load at the rate that both kinds of cluster bear, by a client that finds new leaders."""
    return ["--driver", "client", "--mode", "produce", "--rate", str(options.rate), "--partitions", str(partitions)]


def batches(records: int, in_flight: int = 5) -> list[str]:
    """Two producers with one connection per node. Java's producer has at most 5 requests in flight on each."""
    return [*FLAT_OUT, "--batch", str(records), "--connections", str(2 * NODES), "--in-flight", str(in_flight)]


def has_written_enough(cluster: Cluster, options: Namespace) -> Callable[[], bool]:
    """Bounds the disk space of a load that starts now."""
    limit = cluster.written_bytes() + options.load_gigabytes * 1e9
    return lambda: cluster.written_bytes() >= limit


def warm_up_ms(options: Namespace) -> float:
    """Returns how long a load at the highest rate runs before it is measured."""
    return min(1000, options.seconds * 200)


def flat_out(cluster: Cluster, options: Namespace, topic: str, partitions: int, load: list[str]) -> dict[str, Any]:
    """A load at the highest rate. The rate leaves out the start, in which the brokers' memory fills."""
    arguments = [*load, "--partitions", str(partitions), "--warmup", f"{warm_up_ms(options)}ms"]
    is_enough = has_written_enough(cluster, options)
    return checked(Load(cluster, options, topic, arguments, options.seconds).until(is_enough))


@contextlib.contextmanager
def temporary_topic(
    cluster: Cluster, partitions: int, replicas: int = NODES, *settings: str, left_bytes_max: float = LEFT_BYTES_MAX
) -> Iterator[str]:
    """Its name. Afterwards the disk has its space back, and is idle."""
    name, before = f"load-{next(topic_numbers)}", cluster.stored_bytes()
    minimum = f"min.insync.replicas={min(2, replicas)}"
    configs = [word for setting in (minimum, *settings) for word in ("-c", setting)]
    cluster.do("topic", "create", name, "-p", str(partitions), "-r", str(replicas), *configs)
    cluster.wait(lambda: cluster.serves(name, replicas), "not serving a new topic")
    yield name
    cluster.do("topic", "delete", name)
    cluster.wait(lambda: cluster.stored_bytes() <= before + left_bytes_max, "keeping a deleted topic")
    device.wait_until_idle(cluster.folder)
