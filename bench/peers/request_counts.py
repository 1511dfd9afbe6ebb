"""What a produce request and its fetch cost in the kernel, summed over the nodes: with three replicas and one, on both protocols.

It needs `perf`, with the right to read tracepoints. The TCP segments are those of the whole network namespace, so they include the clients'.
The simulator counts the work in user space: see tests/simkafka/tests/listeners/budget.rs.
"""

import subprocess
import time
from argparse import Namespace

import yardstick_report
from clusters import NODES, Cluster, CorelogNode
from loads import Load, temporary_topic
from matrix import parser_of
from replicas import PARTITIONS, REQUESTS_PER_SECOND, steady_load
from turns import RunFigures, Runs

RECORDS_PER_REQUEST = 5
# The clients connect and reach their rate within this time.
START_SECONDS = 3
# The events of `perf stat`, by the names of their figures.
EVENTS = {"enters": "syscalls:sys_enter_io_uring_enter", "switches": "context-switches"}
PROTOCOLS = {"Kafka's protocol": [], "native protocol": ["--driver", "native"]}


def sent_segments() -> int:
    with open("/proc/net/snmp") as file:
        names, values = (line.split() for line in file if line.startswith("Tcp:"))
    return int(values[names.index("OutSegs")])


def count_events(cluster: Cluster, seconds: float) -> dict[str, float]:
    """Counts the kernel's events in all threads of the nodes, for so long."""
    pids = ",".join(str(node.process.pid) for node in cluster.nodes)
    command = ["perf", "stat", "-x", ",", "-e", ",".join(EVENTS.values()), "-p", pids, "--", "sleep", str(seconds)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"perf can't count system calls. Run this as root: {done.stderr.strip()[-300:]}")

    counts = {fields[2]: fields[0] for line in done.stderr.splitlines() if len(fields := line.split(",")) > 2}
    return {name: float(counts[event]) for name, event in EVENTS.items()}


def measure(cluster: Cluster, options: Namespace, driver: list[str]) -> RunFigures:
    """Returns the counts per request. A run that misses its rate has none."""
    arguments = [*driver, *steady_load(RECORDS_PER_REQUEST * REQUESTS_PER_SECOND)]
    with temporary_topic(cluster, PARTITIONS, len(cluster.nodes)) as topic, Load(cluster, options, topic, arguments) as load:
        time.sleep(START_SECONDS)
        started, segments, cpu_seconds = time.monotonic(), sent_segments(), cluster.cpu_seconds()
        events = count_events(cluster, options.seconds)
        totals = {"segments": sent_segments() - segments, "request cpu": (cluster.cpu_seconds() - cpu_seconds) * 1e6}
        elapsed = time.monotonic() - started
        if not load.end()["held"]:
            return {}

    per_second = {name: total / elapsed for name, total in totals.items()}
    per_second |= {name: count / options.seconds for name, count in events.items()}
    return {name: rate / REQUESTS_PER_SECOND for name, rate in per_second.items()}


def per_request(options: Namespace) -> Runs:
    for load, node_count in (("three replicas", NODES), ("one replica", 1)):
        with Cluster(CorelogNode, options, range(node_count)) as cluster:
            for protocol in list(PROTOCOLS) * options.rounds:
                yield protocol, load, measure(cluster, options, PROTOCOLS[protocol])


def main() -> None:
    options = parser_of(__doc__, 1, 5, 25400, "thirty").parse_args()
    print(yardstick_report.table_of_cases(list(per_request(options))))


if __name__ == "__main__":
    main()
