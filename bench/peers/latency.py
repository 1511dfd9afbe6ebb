"""Latency in an open loop, alone and beside the disk's background work. This is the yardstick's part `beside`."""

import contextlib
import os
import time
from argparse import Namespace
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import fio
from clusters import Cluster, CorelogNode
from loads import SIZE, Load, batches, temporary_topic, valid_latencies
from matrix import options_with
from turns import RunFigures, repeat_while_flawed
from warm_up import use_journals
from yardstick_report import Run

PARTITIONS = 16
OPEN_LOOP = ["--mode", "produce", "--partitions", str(PARTITIONS), "--batch", "16", "--connections", "4"]
STEAL_PERCENT_MAX = 1
BESIDE_MEGABYTES_PER_SECOND = 30


def cpu_ticks() -> tuple[int, int]:
    """The ticks in which the host ran other machines, and all ticks."""
    with open("/proc/stat") as file:
        ticks = [int(word) for word in file.readline().split()[1:9]]
    return ticks[7], sum(ticks)


def quietly(measure: Callable[[], RunFigures]) -> RunFigures:
    """Repeats a run while the host takes too much of the CPU. Returns the quietest one."""

    def flaw_of(figures: RunFigures) -> str | None:
        if figures["steal"] > STEAL_PERCENT_MAX:
            return f"{figures['steal']:.1f} % of steal"
        return None

    return min(repeat_while_flawed(measure, flaw_of), key=lambda figures: figures["steal"])


def open_loop(cluster: Cluster, options: Namespace, topic: str, megabytes: int, warm_up_seconds: float) -> RunFigures:
    """Offers so many MB/s. The figures have no latencies if the run is not valid."""
    rate = megabytes * 1_000_000 // SIZE
    arguments = [*OPEN_LOOP, "--rate", str(rate), "--warmup", f"{round(warm_up_seconds * 1e3)}ms"]
    stolen_before, all_before = cpu_ticks()
    result = Load(cluster, options, topic, arguments, options.seconds).result()
    stolen_after, all_after = cpu_ticks()
    figures = {"rate": result["rate_per_s"], "steal": 100 * (stolen_after - stolen_before) / (all_after - all_before)}
    return figures | valid_latencies(result)


def fill(cluster: Cluster, options: Namespace, topic: str) -> None:
    """Writes more than background work gets through in one run."""
    arguments = [*batches(100), "--partitions", "2", "--key-bytes", "16", "--warmup", "0s"]
    Load(cluster, options, topic, arguments, 1.5 * options.seconds).result()


def read_old(cluster: Cluster, options: Namespace, topic: str) -> Load:
    folder = os.path.join(options.build, "reader")
    os.makedirs(folder, exist_ok=True)
    arguments = ["--mode", "consume", "--rate", "max", "--partitions", "2"]
    return Load(cluster, options_with(options, build=folder), topic, arguments)


@contextlib.contextmanager
def compact(cluster: Cluster, topic: str) -> Iterator[None]:
    cluster.do("topic", "alter", topic, "--set", "cleanup.policy=compact")
    cluster.wait(lambda: sum(cluster.nodes[0].metric("corelog_background_backlog_bytes", 'kind="compaction"')), "not compacting")
    yield


def beside(options: Namespace) -> Iterator[Run]:
    """A steady producer alone, beside a consumer of old records, and beside a compaction."""
    topic = "steady"
    load = f"{BESIDE_MEGABYTES_PER_SECOND} MB/s"
    with Cluster(CorelogNode, options, [0]) as cluster:
        use_journals(cluster, options)

        def measure(kind: str, work: Callable[[], contextlib.AbstractContextManager[Any]]) -> RunFigures:
            done = partial(cluster.nodes[0].metric, "corelog_background_bytes_total", f'kind="{kind}"')
            with work():
                bytes_before, began = sum(done()), time.monotonic()
                figures = open_loop(cluster, options, topic, BESIDE_MEGABYTES_PER_SECOND, 1)
                return figures | {"background": (sum(done()) - bytes_before) / 1e6 / (time.monotonic() - began)}

        for _ in range(options.rounds):
            with temporary_topic(cluster, 2, 1, f"segment.bytes={128 << 20}") as old:
                fill(cluster, options, old)
                # This creates the topic, and lasts until the backlog is level.
                open_loop(cluster, options, topic, BESIDE_MEGABYTES_PER_SECOND, 0)
                yield "settling alone", load, quietly(partial(measure, "settling", contextlib.nullcontext))
                yield "a reader", load, quietly(partial(measure, "cold_read", partial(read_old, cluster, options, old)))
                # The records are compacted only once, so this run can't be repeated.
                yield "a compaction", load, measure("compaction", partial(compact, cluster, old))
                cluster.do("topic", "delete", topic)
            disk = fio.on_new_blocks(options.build, options.seconds, 6, 4 << 20, options.megabytes * 1e6)
            yield "fio, new blocks", load, {"background": disk["bw_bytes"] / 1e6}
