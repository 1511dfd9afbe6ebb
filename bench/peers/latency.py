"""One record in flight, beside the least that three flushed replicas can take on this machine."""

from argparse import Namespace
from collections.abc import Iterable
from typing import Any

from clusters import Cluster, CorelogNode
from floors import floors
from loads import FLAT_OUT, Figures, Load, checked, temporary_topic
from warm_up import use_journals

PROTOCOLS = {"native": "native", "kafka": "Kafka's protocol"}
RATIO = "one in flight, p50, times (flush + two round trips)"


def least_us(lines: Iterable[dict[str, Any]]) -> float:
    """One round trip is the client's, and one is the leader's to a follower."""
    p50 = {line["what"]: line["p50"] for line in lines}
    return p50["write and flush 4 KiB"] + 2 * p50["loopback round trip of 64 B"]


def p50_us(cluster: Cluster, options: Namespace, topic: str, driver: str) -> float:
    arguments = [*FLAT_OUT, "--driver", driver, "--connections", "1", "--in-flight", "1", "--warmup", "500ms"]
    p50 = checked(Load(cluster, options, topic, arguments, options.seconds / 2).result())["publish_latency_us"]["p50"]
    if p50 is None:
        raise RuntimeError("too few records for a median: give more --seconds")
    return p50


def one_in_flight(cluster: Cluster, options: Namespace) -> Figures:
    """Each protocol runs before and after the machine is measured."""
    use_journals(cluster, options)
    drivers = list(PROTOCOLS) if cluster.kind is CorelogNode else ["kafka"]
    with temporary_topic(cluster, 1) as topic:
        times = [(driver, p50_us(cluster, options, topic, driver)) for driver in drivers]
        least = least_us(floors(options))
        times += [(driver, p50_us(cluster, options, topic, driver)) for driver in drivers]
        yield "flush + two round trips, µs", least
        for driver, p50 in times:
            yield f"{PROTOCOLS[driver]}: one in flight, p50, µs", p50
            yield f"{PROTOCOLS[driver]}: {RATIO}", p50 / least
