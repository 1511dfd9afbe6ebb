"""corelog beside Apache Kafka, Apache Iggy, Redis, fio and an older binary, in turns.

A load is partitions : records per batch : connections : requests in flight. Records have 1,000 B.
The loads of the part `everyday` have names.
"""

import contextlib
import json
import os
import sys
from argparse import Namespace
from collections.abc import Iterator
from functools import partial
from typing import Any

import builds
import cores
import device
import everyday
import everyday_loads
import fio
import floors
import iggy
import instructions
import latency
import limited_device
import limited_disk
import repairs
import replicas
import request_counts
import standard_suite
import variants
import yardstick_report
from brokers import Redis
from clusters import NODES, Cluster, CorelogNode, KafkaNode
from costs import counting
from loads import (
    FLAT_OUT,
    LATE_PERCENT_MAX,
    SIZE,
    Load,
    checked,
    flat_out,
    latencies_of,
    temporary_topic,
    valid_latencies,
)
from matrix import options_with, parser_of
from turns import Runs, Turns, shuffled
from warm_up import compile_java, use_journals

ONE_NODE = ["6:100:6:5", "6:16:6:5", "6:100:1:1", "1:1:50:16", "1:1:1:1"]
THREE_NODES = ["6:100:6:5", "6:16:6:5", "6:100:1:1", "100:16:12:5", "6:1:48:16"]
DURABILITIES = {"flushed": "disk", "written": "written", "memory": "memory"}
# The length of a run without --seconds. The part `everyday` has five times as many loads as any other.
SECONDS = 30
SECONDS_OF_PART = {"everyday": 6, "iggy": 6, "limited": 120}
SHORT = {"rounds": 1, "seconds": 2, "warm_up": 8, "parts": ["one"], "durabilities": ["flushed", "written"]}


def arguments_of(load: str) -> tuple[int, list[str]]:
    partitions, batch, connections, in_flight = load.split(":")
    return int(partitions), ["--batch", batch, "--connections", connections, "--in-flight", in_flight]


def figures_of(result: dict[str, Any]) -> dict[str, float]:
    return {"rate": result["rate_per_s"]} | latencies_of(result)


def measure(cluster: Cluster, options: Namespace, load: str, *settings: str) -> dict[str, float]:
    partitions, arguments = arguments_of(load)
    with temporary_topic(cluster, partitions, len(cluster.nodes), *settings) as topic, counting(cluster, topic) as cost:
        result = flat_out(cluster, options, topic, partitions, [*FLAT_OUT, *arguments])
    return figures_of(result) | cost.figures()


def start_corelogs(stack: contextlib.ExitStack, options: Namespace, nodes: int, kind: type[CorelogNode] = CorelogNode) -> dict[str, Cluster]:
    """With journals that are being reused."""
    binaries = {"corelog": options.binary} | ({"before": options.before} if options.before else {})
    clusters = {}
    for place, (name, binary) in enumerate(binaries.items()):
        own = options_with(options, binary=binary)
        clusters[name] = stack.enter_context(Cluster(kind, own, range(place * nodes, (place + 1) * nodes)))
        use_journals(clusters[name], options)
    return clusters


def chosen(options: Namespace, loads: list[str]) -> list[str]:
    return (options.loads or loads) * options.rounds


def redis(options: Namespace) -> dict[str, float]:
    broker = Redis(options_with(options, port=options.port + 30), "disk")
    broker.start()
    try:
        # Redis keeps all records in memory.
        row = broker.measure(min(options.seconds * 2, 30))
    finally:
        broker.stop()
    return {"rate": row["rate"], "p50": row["p50"] / 1e3, "p99": row["p99"] / 1e3}


def flush_and_round_trip(options: Namespace) -> dict[str, float]:
    times = {line["what"]: line["p50"] / 1e3 for line in floors.floors(options)}
    return {"p50": times["write and flush 4 KiB"] + times["loopback round trip of 64 B"]}


def one(options: Namespace) -> Runs:
    with contextlib.ExitStack() as stack:
        clusters = start_corelogs(stack, options, 1)
        if not options.alone:
            kafka = stack.enter_context(Cluster(KafkaNode, options, [2]))
            compile_java(kafka, options)
        for load in chosen(options, ONE_NODE):
            # Long runs are for loads that fill Apache Kafka's page cache.
            is_small = load.split(":")[1] == "1"
            own = options_with(options, seconds=min(options.seconds, yardstick_report.SMALL_SECONDS)) if is_small else options
            turns: Turns = {
                f"{name}, {durability}": partial(measure, cluster, own, load, f"durability={DURABILITIES[durability]}")
                for durability in options.durabilities or ["flushed", "written", *["memory"] * is_small]
                for name, cluster in clusters.items()
            }
            if not options.alone:
                turns["Apache Kafka"] = partial(measure, kafka, own, load)
                if load == "1:1:50:16":
                    turns["Redis, flushed"] = partial(redis, own)
                if load == "1:1:1:1":
                    turns["flush + round trip"] = partial(flush_and_round_trip, own)
            yield from shuffled(load, turns)


def everyday_with_java(options: Namespace) -> Runs:
    options = everyday.with_certificate(options)
    loads = options.everyday_loads

    with contextlib.ExitStack() as stack:
        clusters = start_corelogs(stack, options, 1, everyday.CorelogWithTls)
        if not options.alone:
            clusters[yardstick_report.KAFKA] = stack.enter_context(Cluster(everyday.KafkaWithTls, options, [2]))

        # The clients need their warm-up even without Apache Kafka.
        clients = stack.enter_context(contextlib.closing(everyday.start_clients(options)))
        everyday.warm_up(clients, clusters.get(yardstick_report.KAFKA, clusters["corelog"]), options, loads)

        for load in loads * options.rounds:
            turns: Turns = {name: partial(everyday.measure, clients, cluster, options, load) for name, cluster in clusters.items()}
            yield from shuffled(load, turns)


def three(options: Namespace) -> Runs:
    with contextlib.ExitStack() as stack:
        clusters = start_corelogs(stack, options, NODES)
        for load in chosen(options, THREE_NODES):
            yield from shuffled(load, {f"{name}, flushed": partial(measure, cluster, options, load) for name, cluster in clusters.items()})


@contextlib.contextmanager
def deleting(cluster: Cluster, partitions: int) -> Iterator[str]:
    """A topic that keeps a GiB, in segments of half a partition."""
    kept = (1 << 30) // partitions
    with temporary_topic(cluster, partitions, 1, f"retention.bytes={kept}", f"segment.bytes={max(kept // 2, 1 << 20)}") as topic:
        yield topic


def retention(options: Namespace) -> Runs:
    own = options_with(options, set=[*options.set, "broker.log.retention.check.interval.ms=1000"])
    with Cluster(CorelogNode, own, [0]) as cluster:
        use_journals(cluster, options)

        def run(topic: str, load: str, rate: str) -> dict[str, float]:
            partitions, arguments = arguments_of(load)
            arguments += ["--mode", "produce", "--rate", rate, "--partitions", str(partitions), "--warmup", "3s"]
            result = Load(cluster, options, topic, arguments, options.seconds).result()
            if rate == "max":
                return figures_of(checked(result))
            return {"rate": result["rate_per_s"]} | valid_latencies(result)

        for _ in range(options.rounds):
            with deleting(cluster, 6) as topic:
                yield "corelog, flushed", "6:100:6:5", run(topic, "6:100:6:5", "max")
            # Each partition has five batches in flight.
            pattern = options.build, options.seconds, 6, 5 * 100 * SIZE
            yield "fio, old blocks", "6:100:6:5", {"rate": fio.on_old_blocks(*pattern)["bw_bytes"] / SIZE}
            yield "fio, new blocks", "6:100:6:5", {"rate": fio.on_new_blocks(*pattern, options.load_gigabytes * 1e9)["bw_bytes"] / SIZE}
            with deleting(cluster, 1000) as topic:
                half = round(run(topic, "1000:16:12:5", "max")["rate"] / 2)
                yield "corelog, flushed", "1000:16:12, half rate", run(topic, "1000:16:12:128", str(half))
            # One write per millisecond.
            floor = fio.on_old_blocks(options.build, options.seconds, 1, half * SIZE // 1000, f"--rate={half * SIZE}")
            yield "fio, old blocks", "1000:16:12, half rate", {"rate": floor["bw_bytes"] / SIZE, "p99.9": fio.p99_9_ms(floor)}


def repair(options: Namespace) -> Runs:
    for _ in range(options.rounds):
        with Cluster(CorelogNode, options) as cluster:
            yield "corelog", "no producers", {"rate": repairs.refill_alone(cluster, options) / SIZE}
        with Cluster(CorelogNode, options) as cluster:
            felt = {name.split(": ")[1]: value for name, value in repairs.lose_disk(cluster, options)}
        during = {"rate": felt["MB/s while it copies"] * 1e6 / SIZE, "late": felt[repairs.LATE]}
        before = {}
        if felt[repairs.LATE] <= LATE_PERCENT_MAX and not felt["errors"]:
            during["p99"], before["p99"] = felt["p99 meanwhile, ms"], felt["p99 before, ms"]
        yield "corelog", "producers", during
        yield "no repair", "producers", before
        floor = fio.on_new_blocks(options.build, options.seconds, 6, 4 << 20, options.megabytes * 1e6)
        yield "fio, new blocks", "no producers", {"rate": floor["bw_bytes"] / SIZE}


def counts(options: Namespace) -> Runs:
    yield from request_counts.per_request(options_with(options, seconds=min(options.seconds, 5)))

    cases = [("one node", 1, 1, "single"), ("three nodes", NODES, 1, "single"), ("one core", 1, 1, "spread"), ("32 cores", 1, 32, "spread")]
    for name, nodes, core_count, load in [*cases, ("one node and a consumer", 1, 1, instructions.CONSUMED)]:
        own = options_with(options, loads=[load], seconds=min(options.seconds, 5))
        counted = instructions.per_record(own, nodes, core_count)[load]
        yield name, ":".join(map(str, instructions.LOADS[load])), counted._asdict()


PARTS = {
    "beside": latency.beside, "one": one, "three": three, "retention": retention, "repair": repair,
    "counts": counts, "cores": cores.spread, "everyday": everyday_with_java,
    "suite": standard_suite.in_turns, "replicas": replicas.in_turns, "variants": variants.in_turns, "limited": limited_disk.in_turns,
    "iggy": iggy.in_turns,
}


def parse() -> Namespace:
    parser = parser_of(__doc__, 3, None, 25400, "sixty")
    parser.add_argument("--jars", required=True)
    parser.add_argument("--short", action="store_true", help="one round of 2 s: `one` in two minutes; Apache Kafka is not warm by then")
    parser.add_argument("--parts", nargs="+", choices=PARTS, help="default: all, but `iggy` only with --iggy")
    parser.add_argument("--loads", nargs="+", help="instead of those of the parts `one` and `three`")
    parser.add_argument(
        "--everyday-loads", nargs="+", choices=everyday_loads.LOADS, default=list(everyday_loads.LOADS), metavar="NAME",
        help="of the part `everyday`: %(choices)s",
    )
    parser.add_argument("--old-records", type=int, default=1_500_000, help="that the part `everyday` replays")
    parser.add_argument("--durabilities", nargs="+", choices=DURABILITIES, help="default: all, and `memory` only for single records")
    parser.add_argument("--before", help="an older binary, which takes turns in the parts `one`, `three`, `everyday` and `limited`")
    parser.add_argument("--guided", help="the guided binary, which takes turns in the part `variants`")
    parser.add_argument("--iggy", type=os.path.abspath, metavar="DIR", help="a folder with iggy-server and iggy-bench, for the part `iggy`")
    parser.add_argument("--iggy-set", action="append", default=[], metavar="KEY=VALUE", help="a setting of Iggy's nodes, such as SHARDING_PIN_CORES=true")
    parser.add_argument("--rates", nargs="+", type=int, default=[10_000, 50_000, 100_000, 200_000], help="records/s of the part `suite`")
    parser.add_argument("--suite-loads", nargs="+", metavar="NAME", help="of the part `suite`, as for `bench suite --only`")
    parser.add_argument("--replica-rates", nargs="+", type=int, default=[5_000, 25_000], help="records/s of the part `replicas`")
    file_systems, limits, limited_loads = list(limited_device.FORMAT_COMMANDS), list(limited_disk.LIMITS), list(limited_disk.LOADS)
    parser.add_argument("--file-systems", nargs="+", choices=file_systems, default=file_systems, help="of the part `limited`")
    parser.add_argument("--limits", nargs="+", choices=limits, default=limits, help="of the part `limited`")
    parser.add_argument("--limited-loads", nargs="+", choices=limited_loads, default=limited_loads, help="partitions of the part `limited`")
    parser.add_argument("--limited-nodes", type=int, choices=[1, NODES], default=1, help="of the part `limited`")
    parser.add_argument("--closed-loop-only", action="store_true", help="the part `limited` without its runs at a fixed rate")
    parser.add_argument("--alone", action="store_true", help="without Apache Kafka and Redis")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of corelog's nodes")
    parser.add_argument("--cpus", type=int, choices=[1, 2], help="run brokers and clients on so many CPUs; for a host that throttles a busy guest")
    parser.add_argument("--warm-up", type=float, default=120, help="seconds of load for Java's compiler; `replicas` waits until it is done")
    parser.add_argument("--load-gigabytes", type=float, default=30, help="a run ends early once it has written so much")
    parser.add_argument("--megabytes", type=int, default=1000, help="that a new disk gets")
    parser.add_argument("--page", nargs="+", help="Markdown files in which the tables of the measured parts are replaced")
    parser.set_defaults(rate=1000)
    if parser.parse_args().short:
        parser.set_defaults(**SHORT)
    options = parser.parse_args()
    options.parts = options.parts or [part for part in PARTS if part != "iggy" or options.iggy]
    if "iggy" in options.parts and (flaw := iggy.flaw_of_options(options)):
        parser.error(flaw)
    for load in options.loads or []:
        if load.count(":") != 3 or not all(number.isdecimal() and int(number) for number in load.split(":")):
            parser.error(f"{load} is no load: give partitions:batch:connections:in-flight, such as 6:100:6:5. Names go to --everyday-loads")
    if options.page and options.before:
        parser.error("a page has the figures of one version: leave out --before or --page")
    if options.page and options.rounds < yardstick_report.PUBLISHED_RUNS_MIN:
        parser.error(f"a page has the range of several runs: give --rounds {yardstick_report.PUBLISHED_RUNS_MIN} or more")
    if options.old_records < 1:
        parser.error("--old-records must be 1 or more")
    return options


def run_part(part: str, options: Namespace) -> list[yardstick_report.Run]:
    """Measures a part, and prints and writes its tables."""
    if options.seconds is None:
        options = options_with(options, seconds=SECONDS_OF_PART.get(part, SECONDS))
    page = yardstick_report.page_of(options.page, part) if options.page else None
    device.wait_until_idle(options.build)

    runs: list[yardstick_report.Run] = []
    for run in PARTS[part](options):
        print(yardstick_report.line_of(run), file=sys.stderr, flush=True)
        runs.append(run)
        with open(os.path.join(options.build, f"yardstick-{part}.json"), "w") as file:
            json.dump(runs, file)

    has_before = any(who.startswith("before") for who, _, _ in runs)
    build = builds.build_of(options.binary)
    build_before = builds.build_of(options.before) if has_before else None
    print(f"{builds.caption(build, build_before)}\n\n{yardstick_report.tables(part, runs)}", flush=True)
    if page:
        yardstick_report.rewrite(page, part, runs, options.seconds, build)
    return runs


def main() -> None:
    options = parse()
    if options.cpus:
        os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[-options.cpus:])

    failed = []
    for part in options.parts:
        failed += [f"{load} on {who}" for who, load, figures in run_part(part, options) if "failed" in figures]
    if failed:
        sys.exit(f"failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
