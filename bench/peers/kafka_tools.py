"""A second opinion: Apache Kafka's own `ProducerPerformance` and `EndToEndLatency`, against either cluster."""

import os
import random
import re
import string
import subprocess
from argparse import Namespace

from clusters import NODES, Cluster
from costs import counting
from loads import FEW, SIZE, Figures, temporary_topic
from warm_up import use_journals

# The producer's own default is 16 KiB.
PRODUCERS = {
    "ProducerPerformance, defaults": [],
    "ProducerPerformance, 100 kB": ["batch.size=102400"],
}
RATE = "records/s"
END_TO_END = "EndToEndLatency: mean, ms"
# The tools take a number of records, not a time. These are the records per second of `--seconds`.
PRODUCED, ROUND_TRIPS = 60_000, 500


def tool(options: Namespace, name: str, *arguments: str) -> str:
    command = [
        "java", "-Xmx512M", "-Duser.language=en", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
        "-cp", f"{options.jars}/*", f"org.apache.kafka.tools.{name}", *arguments,
    ]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"{name} failed: {(done.stdout + done.stderr).strip()[-500:]}")
    return done.stdout


def numbers(pattern: str, said: str) -> list[float]:
    found = re.search(pattern, said)
    if not found:
        raise RuntimeError(f"the tool printed no result: {said.strip()[-500:]}")
    return [float(number) for number in found.groups()]


def of_producer(said: str) -> list[float]:
    """Records per second, and p99 in milliseconds, after the producer's own warm-up."""
    return numbers(r"steady state records sent, ([\d.]+) records/sec.* (\d+) ms 99th", said)


def of_end_to_end(said: str) -> list[float]:
    """The mean and p99 in milliseconds. The tool cuts percentiles to whole milliseconds."""
    return numbers(r"Avg latency: ([\d.]+) ms\s+Percentiles: 50th = \d+, 99th = (\d+)", said)


def payloads(options: Namespace) -> str:
    """A file of values. Without one, the tool spends most of its time on drawing random letters."""
    path = os.path.join(options.build, "payloads.txt")
    with open(path, "w") as file:
        file.write("\n".join("".join(random.choices(string.ascii_uppercase, k=SIZE)) for _ in range(100)))
    return path


def producer_performance(cluster: Cluster, options: Namespace, case: str) -> Figures:
    records = int(min(options.seconds * PRODUCED, options.load_gigabytes * 1e9 / NODES / SIZE))
    with temporary_topic(cluster, FEW) as topic:
        with counting(cluster, topic) as cost:
            said = tool(
                options, "ProducerPerformance", "--bootstrap-server", cluster.address, "--topic", topic,
                "--num-records", str(records), "--warmup-records", str(records // 3), "--throughput", "-1",
                "--payload-file", payloads(options), "--command-property", "acks=all", *PRODUCERS[case],
            )
        # The tool prints a failed send, and still exits with 0.
        if cost.records != records:
            raise RuntimeError(f"{cluster.name} has {cost.records} of the {records} records that were sent")
        rate, p99 = of_producer(said)
        yield f"{case}: {RATE}", rate
        yield f"{case}: p99, ms", p99
        yield from cost.written(case)


def second_opinion(cluster: Cluster, options: Namespace) -> Figures:
    use_journals(cluster, options)
    for case in PRODUCERS:
        yield from producer_performance(cluster, options, case)
    with temporary_topic(cluster, 1) as topic:
        mean, p99 = of_end_to_end(tool(
            options, "EndToEndLatency", "--bootstrap-server", cluster.address, "--topic", topic,
            "--num-records", str(options.seconds * ROUND_TRIPS), "--producer-acks", "all", "--record-size", str(SIZE),
        ))
        yield END_TO_END, mean
        yield "EndToEndLatency: p99, whole ms", p99
