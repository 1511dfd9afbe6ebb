"""Three nodes of corelog beside three of Apache Kafka, at fixed rates. This is the yardstick's part `replicas`."""

import contextlib
from argparse import Namespace
from collections.abc import Callable, Iterator
from functools import partial

from clusters import NODES, Cluster, CorelogNode, KafkaNode
from costs import counting
from loads import LATE_PERCENT_MAX, SIZE, Load, temporary_topic, valid_latencies
from matrix import options_with
from turns import RunFigures, Runs, Turns, repeat_while_flawed, shuffled
from warm_up import until_cpu_settles, use_journals
from yardstick_report import KAFKA

# Each core of each node leads two.
PARTITIONS = 12
# Batches grow with the rate, as those of a producer with `linger.ms=1` do.
REQUESTS_PER_SECOND = 1000
# The length of each run of Apache Kafka's warm-up.
WARM_UP_RUN_SECONDS = 20


@contextlib.contextmanager
def both_clusters(options: Namespace) -> Iterator[dict[str, Cluster]]:
    """Starts three nodes of each broker, and warms them up. Each cluster is idle while the other is measured."""
    with contextlib.ExitStack() as stack:
        clusters = {"corelog": stack.enter_context(Cluster(CorelogNode, options))}
        use_journals(clusters["corelog"], options)

        if not options.alone:
            kafka = clusters[KAFKA] = stack.enter_context(Cluster(KafkaNode, options, range(NODES, 2 * NODES)))
            warm_up_run = partial(measure, kafka, options_with(options, seconds=WARM_UP_RUN_SECONDS), min(options.replica_rates))
            until_cpu_settles(lambda: warm_up_run()["cpu"])
        yield clusters


def steady_load(rate: int, requests_per_second: int = REQUESTS_PER_SECOND) -> list[str]:
    """Returns the benchmark's arguments for so many records per second, which consumers read as they come."""
    return [
        "--mode", "both", "--rate", str(rate), "--batch", str(max(1, rate // requests_per_second)), "--warmup", "2s",
        "--partitions", str(PARTITIONS), "--connections", str(2 * NODES), "--consumers", str(NODES),
    ]


def measure(cluster: Cluster, options: Namespace, rate: int) -> dict[str, float]:
    """Runs the steady load at this rate. The CPU time is that of all nodes."""
    with temporary_topic(cluster, PARTITIONS) as topic, counting(cluster, topic) as cost:
        result = Load(cluster, options, topic, steady_load(rate), options.seconds).result()
    return {"rate": result["rate_per_s"], "held": float(result["held"]), "cpu": cost.cpu_us_per_record()} | valid_latencies(result)


def until_on_time(label: str, run: Callable[[], RunFigures]) -> RunFigures:
    """Repeats a run whose generator was late, and returns the last one.

    A run that missed the rate is kept, because that may be the broker's fault.
    """

    def flaw_of(figures: RunFigures) -> str | None:
        if figures["held"] and figures["late"] > LATE_PERCENT_MAX:
            return f"{label}: {figures['late']:.2f} % of the requests started late"
        return None

    return repeat_while_flawed(run, flaw_of)[-1]


def in_turns(options: Namespace) -> Runs:
    with both_clusters(options) as clusters:
        for rate in options.replica_rates * options.rounds:
            load = f"{rate * SIZE / 1e6:g} MB/s"
            turns: Turns = {}
            for name, cluster in clusters.items():
                turns[name] = partial(until_on_time, f"{name} {load}", partial(measure, cluster, options, rate))
            yield from shuffled(load, turns)
