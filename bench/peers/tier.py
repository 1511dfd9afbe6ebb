"""Tiered storage on one node, beside the same S3 server alone: uploads, reads, the producers' p99, and many objects.

The server is SeaweedFS on loopback. It shares this host's cores, so each round measures it alone too. It keeps its
objects in memory (up to 3 GB), because a real bucket doesn't use the broker's disk.
"""

import contextlib
import itertools
import json
import os
import tempfile
import threading
import time
from argparse import Namespace
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import device
from clusters import Cluster, CorelogNode
from latency import BESIDE_MEGABYTES_PER_SECOND, PARTITIONS, open_loop
from loads import SIZE, Figures, Load
from matrix import parser_of
from report import median_and_range
from store import Store

TOPIC = "tiered"
PREFIX = "cluster"
# The sizes and the concurrency of the broker's own requests for one partition.
OBJECT_BYTES, RANGE_BYTES, REQUESTS_IN_FLIGHT = 32 << 20, 8 << 20, 4
ENABLED = "remote.storage.enable=true"
FILL_RATE = 100_000
POLL_SECONDS = 0.05
WAIT_SECONDS = 120


@contextlib.contextmanager
def tiered_node(options: Namespace, *settings: str) -> Iterator[tuple[Cluster, Store]]:
    """A new node with an empty bucket."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder, Store(folder, options.port + 10) as store:
        common = [f"tier.credentials=file:{store.key_file}", "broker.log.retention.check.interval.ms=1000"]
        with Cluster(CorelogNode, Namespace(**vars(options), set=[*common, *settings]), range(1)) as cluster:
            cluster.do("tier", "init", f"s3://{store.bucket}/{PREFIX}", "--endpoint", store.endpoint)
            yield cluster, store


def wait_until(holds: Callable[[], bool]) -> float:
    """Returns the time at which the condition was seen."""
    deadline = time.monotonic() + WAIT_SECONDS
    while not holds():
        if time.monotonic() > deadline:
            raise RuntimeError("tiering makes no progress: see the node's log")
        time.sleep(POLL_SECONDS)
    return time.monotonic()


def put(store: Store, number: int, body: bytes) -> None:
    status, answer = store.request("PUT", f"alone/{number}", body, {"content-type": "application/vnd.corelog.tier"})
    if status != 200:
        raise RuntimeError(f"the store refuses an object: {answer!r}")


def get(store: Store, position: int) -> None:
    number, first = divmod(position, OBJECT_BYTES)
    _, body = store.request("GET", f"alone/{number}", headers={"range": f"bytes={first}-{first + RANGE_BYTES - 1}"})
    if len(body) != RANGE_BYTES:
        raise RuntimeError(f"the store refuses a read: {body[:200]!r}")


def data_object_count(store: Store) -> int:
    return sum("/owner/" not in key and not key.endswith(".index") for key in store.keys(PREFIX))


def seconds_for(request: Callable[[int], None], arguments: range) -> float:
    begin = time.monotonic()
    with ThreadPoolExecutor(REQUESTS_IN_FLIGHT) as pool:
        list(pool.map(request, arguments))
    return time.monotonic() - begin


def fill(cluster: Cluster, options: Namespace, partitions: int, total_bytes: int) -> None:
    load = ["--rate", str(FILL_RATE), "--batch", "100", "--mode", "produce", "--warmup", "0s"]
    while (missing := total_bytes / SIZE - cluster.records(TOPIC)) > 0:
        Load(cluster, options, TOPIC, [*load, "--partitions", str(partitions)], max(0.1, missing / FILL_RATE)).result()


def partitions_of(cluster: Cluster) -> list[dict[str, Any]]:
    return json.loads(cluster.do("tier", "status", TOPIC, "--format", "json"))["topics"][0]["partitions"]


def drop_local_records(cluster: Cluster) -> None:
    """Waits until only the last batch of each partition is on the disk."""
    cluster.do("topic", "alter", TOPIC, "-s", ENABLED, "-s", "local.retention.ms=1000")
    wait_until(lambda: all(one["end_offset"] - one["local_start_offset"] <= 100 for one in partitions_of(cluster)))


def rates(options: Namespace) -> Figures:
    """One partition uploads the records that it has on disk, and one consumer reads them from the bucket."""
    count, body = options.objects, os.urandom(OBJECT_BYTES)
    megabytes = count * OBJECT_BYTES / 1e6
    with tiered_node(options, "tier.upload_delay_ms_max=300000") as (cluster, store):
        cluster.do("topic", "create", TOPIC, "-p", "1")
        fill(cluster, options, 1, (REQUESTS_IN_FLIGHT + count) * OBJECT_BYTES)
        device.wait_until_idle(options.build)
        alone = megabytes / seconds_for(lambda number: put(store, number, body), range(count))
        device.wait_until_idle(options.build)
        cluster.do("topic", "alter", TOPIC, "-s", ENABLED)
        # Uploads begin up to two seconds after the setting, so the time counts from the first objects.
        begin = wait_until(lambda: data_object_count(store) >= REQUESTS_IN_FLIGHT)
        end = wait_until(lambda: data_object_count(store) >= REQUESTS_IN_FLIGHT + count)
        yield "PUT, the store alone, MB/s", alone
        yield "uploads, times the store alone", megabytes / (end - begin) / alone
        drop_local_records(cluster)
        device.wait_until_idle(options.build)
        positions = range(0, count * OBJECT_BYTES, RANGE_BYTES)
        alone = megabytes / seconds_for(lambda position: get(store, position), positions)
        consumed = Load(cluster, options, TOPIC, ["--rate", "max", "--mode", "consume", "--warmup", "0s"]).result()
        yield "GET, the store alone, MB/s", alone
        yield "one consumer, times the store alone", consumed["rate_per_s"] * SIZE / 1e6 / alone


@contextlib.contextmanager
def uploading_from_elsewhere(store: Store) -> Iterator[None]:
    """Stores objects at the producers' rate, at even intervals."""
    body, is_over, begin = os.urandom(OBJECT_BYTES), threading.Event(), time.monotonic()
    interval = OBJECT_BYTES / BESIDE_MEGABYTES_PER_SECOND / 1e6

    def upload() -> None:
        for number in itertools.count():
            if is_over.wait(max(0, begin + number * interval - time.monotonic())):
                return
            put(store, number, body)

    with ThreadPoolExecutor(1) as pool:
        uploads = pool.submit(upload)
        try:
            yield
        finally:
            is_over.set()
            uploads.result()


def latency(options: Namespace) -> Figures:
    """The producers' p99 while their records are uploaded, and while the store gets as much from another process."""
    rate = BESIDE_MEGABYTES_PER_SECOND
    first_objects_seconds = PARTITIONS * OBJECT_BYTES / rate / 1e6
    with tiered_node(options) as (cluster, store):
        cluster.do("topic", "create", TOPIC, "-p", str(PARTITIONS), "-c", ENABLED)
        device.wait_until_idle(options.build)
        tiered = open_loop(cluster, options, TOPIC, rate, first_objects_seconds)
        yield "objects uploaded meanwhile", data_object_count(store)
    with tiered_node(options) as (cluster, store):
        cluster.do("topic", "create", TOPIC, "-p", str(PARTITIONS))
        device.wait_until_idle(options.build)
        with uploading_from_elsewhere(store):
            plain = open_loop(cluster, options, TOPIC, rate, 4)
    yield "steal, %", max(tiered["steal"], plain["steal"])
    yield "p99 with the load from elsewhere, ms", plain["p99"]
    yield "p99 with uploads, times that", tiered["p99"] / plain["p99"]


def objects(options: Namespace) -> Figures:
    """A node's start and memory, with the same records in few large objects and in ten times as many small ones."""
    for batches_per_object in (10, 1):
        size = f"tier.object_bytes_max={batches_per_object * 105 * SIZE}"
        with tiered_node(options, size, "tier.upload_delay_ms_max=120000") as (cluster, _):
            cluster.do("topic", "create", TOPIC, "-p", "10")
            fill(cluster, options, 10, 400_000_000)
            drop_local_records(cluster)
            label = f"{round(cluster.records(TOPIC) / 100 / batches_per_object, -2):.0f} objects"
            node = cluster.nodes[0]
            for _ in range(3):
                node.end()
                device.wait_until_idle(options.build)
                begin = time.monotonic()
                node.spawn()
                node.wait_until_ready()
                yield f"{label}: start, ms", (time.monotonic() - begin) * 1e3
                time.sleep(1)
                yield f"{label}: memory, MiB", node.rss_mib()


PARTS = {"rates": rates, "latency": latency, "objects": objects}


def main() -> None:
    parser = parser_of(__doc__, 3, 20, 25900, "17")
    parser.add_argument("--objects", type=int, default=32, help="of 32 MiB, with which the rates are measured")
    parser.add_argument("--parts", nargs="+", choices=list(PARTS), default=list(PARTS), help="what to measure")
    options = parser.parse_args()
    print("| | median | each run |\n|---|---|---|")
    for part in options.parts:
        runs: dict[str, list[float]] = {}
        for _ in range(options.rounds):
            for name, value in PARTS[part](options):
                runs.setdefault(name, []).append(value)
        for name, values in runs.items():
            each = ", ".join(f"{value:.2f}" for value in values)
            print(f"| {name} | {median_and_range(values)} | {each} |", flush=True)


if __name__ == "__main__":
    main()
