"""The registry's speed on one node. These measurements print figures, and judge none."""

import json
import shutil
import statistics
import subprocess
import time

from confluent_topic import schema_record
from latency import cpu_ticks
from loads import errors, quantile_of
from nodes import RegistryCluster
from rest import WAIT_SECONDS, numbered_schema

VERSION_COUNT = 100_000
VERSIONS_PER_SUBJECT = 10
ROUND_COUNT = 5
ROUND_SECONDS = 10
WARM_UP_SECONDS = 2
REGISTRATIONS_PER_SECOND = 100
# A registry that completes less of that rate doesn't hold it.
HELD_SHARE_MIN = 0.97
# A round has 12,500 requests, and a p99 needs 10,000.
PRODUCERS = ["--mode", "produce", "--partitions", "16", "--batch", "16", "--connections", "4", "--rate", "20000"]


class Steal:
    """The share of CPU time that the host has given to other machines since this object's creation."""

    def __init__(self):
        self.stolen, self.total = cpu_ticks()

    def __str__(self):
        stolen, total = cpu_ticks()
        return f"steal {100 * (stolen - self.stolen) / max(total - self.total, 1):.1f} %"


def start_load(context, registry, kind, *arguments):
    command = [context.build / "go/load", kind, registry.url.removeprefix("http://"), *map(str, arguments)]
    load = context.cleanup.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
    context.cleanup.callback(load.kill)
    return load


def figures_of(load):
    output, _ = load.communicate(timeout=WAIT_SECONDS)
    assert load.returncode == 0, "the load has failed"
    return json.loads(output)


def filled_node(context):
    """Returns a cluster of one node, whose topic is full and whose registry is still off."""
    cluster = RegistryCluster(context, 1)
    cluster.nodes[0].has_registry = False
    cluster.start_and_heal()
    cluster.write_topic(
        schema_record(f"subject-{index // VERSIONS_PER_SUBJECT}", index % VERSIONS_PER_SUBJECT + 1, index + 1, numbered_schema(index + 1))
        for index in range(VERSION_COUNT)
    )
    return cluster


def look_ups_by_id(context):
    cluster, rates = filled_node(context), []
    cluster.restart_all()
    assert cluster.registry.schema_of(VERSION_COUNT) == numbered_schema(VERSION_COUNT)

    for _ in range(ROUND_COUNT):
        steal = Steal()
        figures = figures_of(start_load(context, cluster.registry, "look-up", ROUND_SECONDS, VERSION_COUNT))
        rates.append(figures["rate"])
        print(f"    {figures['rate']:,.0f} per second; the generator took {figures['cpus']:.2f} CPUs; {steal}")
    print(f"    median: {statistics.median(rates):,.0f} look-ups per second among {VERSION_COUNT:,} ids")


def start_with_many_versions(context):
    """The node's files are in the page cache. The registry is polled ten times per second."""
    [node], times = filled_node(context).nodes, []
    node.has_registry = True
    for _ in range(ROUND_COUNT):
        node.stop()
        steal, started = Steal(), time.monotonic()
        node.spawn()
        assert node.registry.schema_of(VERSION_COUNT) == numbered_schema(VERSION_COUNT)
        times.append(time.monotonic() - started)
        print(f"    {times[-1]:.1f} s; {steal}")
    print(f"    median: {statistics.median(times):.1f} s from the start to the last of {VERSION_COUNT:,} versions")


def producers_p99_ms(context, cluster):
    out = context.folder / "bench"
    shutil.rmtree(out, ignore_errors=True)
    times = ["--warmup", f"{WARM_UP_SECONDS}s", "--duration", f"{ROUND_SECONDS}s"]
    done = cluster.attempt("bench", "run", "--topic", "load", "--out", str(out), *PRODUCERS, *times)
    assert (out / "result.json").exists(), done.stdout + done.stderr

    result = json.loads((out / "result.json").read_text())
    assert errors(result) == 0, done.stdout + done.stderr
    if result["reasons"]:
        print(f"    this run is not valid: {'; '.join(result['reasons'])}")
    return quantile_of((out / "publish.hgrm").read_text().splitlines())


def producers_beside_registrations(context):
    cluster, ratios = RegistryCluster(context, 1), []
    cluster.start_and_heal()
    cluster.registry.register("first", numbered_schema(0))
    # The first run also pays for the first writes to the journals.
    print(f"    warm-up: p99 {producers_p99_ms(context, cluster):.2f} ms")

    def alone(_):
        steal = Steal()
        p99 = producers_p99_ms(context, cluster)
        print(f"    alone:  p99 {p99:.2f} ms; {steal}")
        return p99

    def beside(number):
        # The load outlasts the benchmark, which needs a moment to start.
        seconds, steal = WARM_UP_SECONDS + ROUND_SECONDS + 2, Steal()
        load = start_load(context, cluster.registry, "register", seconds, REGISTRATIONS_PER_SECOND, f"round_{number}")
        p99, rate = producers_p99_ms(context, cluster), figures_of(load)["rate"]
        if rate < HELD_SHARE_MIN * REGISTRATIONS_PER_SECOND:
            print("    this run is not valid: the registry did not hold the rate")
        print(f"    beside: p99 {p99:.2f} ms; {rate:.0f} registrations per second; {steal}")
        return p99

    for number in range(ROUND_COUNT):
        p99s = {run: run(number) for run in ([alone, beside] if number % 2 else [beside, alone])}
        ratios.append(p99s[beside] / p99s[alone])
    print(f"    median ratio: {statistics.median(ratios):.2f}, from {min(ratios):.2f} to {max(ratios):.2f}")


ALL = [look_ups_by_id, start_with_many_versions, producers_beside_registrations]
