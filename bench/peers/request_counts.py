"""What a produce request and its fetch cost in the kernel, summed over the nodes: with three replicas and one, on both protocols.

It needs `perf`, with the right to read tracepoints. The TCP segments are those of the whole network namespace, so they include the clients'.
The simulator counts the work in user space: see tests/simkafka/tests/listeners/budget.rs.
"""

import subprocess
import sys
import time
from argparse import Namespace

import yardstick_report
from clusters import NODES, Cluster, CorelogNode
from loads import SIZE, Load, temporary_topic
from matrix import parser_of
from replicas import PARTITIONS, REQUESTS_PER_SECOND, steady_load
from turns import RunFigures, Runs

RECORDS_PER_REQUEST = 5
# The load's warm-up ends within this time of its first records.
START_SECONDS = 3
# A run counts if it reaches this part of its rate.
RATE_FRACTION_MIN = 0.95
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


def wait_for_records(cluster: Cluster, record_bytes: int) -> None:
    """Waits until the journals have taken so many more bytes. On a busy machine, the load takes seconds to start."""

    def journal_bytes() -> float:
        return sum(sum(node.metric("corelog_journal_bytes_total")) for node in cluster.nodes)

    target = journal_bytes() + record_bytes
    cluster.wait(lambda: journal_bytes() >= target, "not receiving the load")


def measure(cluster: Cluster, options: Namespace, driver: list[str], requests_per_second: int) -> RunFigures:
    """Returns the counts per request. A run that misses its rate has none."""
    records_per_second = RECORDS_PER_REQUEST * requests_per_second
    arguments = [*driver, *steady_load(records_per_second, requests_per_second)]
    with temporary_topic(cluster, PARTITIONS, len(cluster.nodes)) as topic, Load(cluster, options, topic, arguments) as load:
        wait_for_records(cluster, records_per_second * SIZE)
        time.sleep(START_SECONDS)
        started, segments, cpu_seconds = time.monotonic(), sent_segments(), cluster.cpu_seconds()
        events = count_events(cluster, options.seconds)
        totals = {"segments": sent_segments() - segments, "request cpu": (cluster.cpu_seconds() - cpu_seconds) * 1e6}
        elapsed = time.monotonic() - started
        result = load.end()

    # The benchmark's own verdict is of no use here: it never holds for a run that was ended early.
    if result["rate_per_s"] < RATE_FRACTION_MIN * records_per_second or result["consumers_lagged"]:
        print(f"a run has missed its rate: {'; '.join(result['reasons'])}", file=sys.stderr)
        return {}

    per_second = {name: total / elapsed for name, total in totals.items()}
    per_second |= {name: count / options.seconds for name, count in events.items()}
    return {name: rate / requests_per_second for name, rate in per_second.items()}


def per_request(options: Namespace, requests_per_second: int = REQUESTS_PER_SECOND) -> Runs:
    for load, node_count in (("three replicas", NODES), ("one replica", 1)):
        with Cluster(CorelogNode, options, range(node_count)) as cluster:
            for protocol in list(PROTOCOLS) * options.rounds:
                yield protocol, load, measure(cluster, options, PROTOCOLS[protocol], requests_per_second)


def main() -> None:
    parser = parser_of(__doc__, 1, 5, 25400, "thirty")
    parser.add_argument("--requests-per-second", type=int, default=REQUESTS_PER_SECOND, help="lower it for a slow build or a busy machine")
    options = parser.parse_args()
    print(yardstick_report.table_of_cases(list(per_request(options, options.requests_per_second))))


if __name__ == "__main__":
    main()
