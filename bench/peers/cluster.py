"""Three nodes of corelog beside three of Apache Kafka: rates, costs, and how long clients feel what happens.

Both have three replicas, `min.insync.replicas=2` and producers with `acks=all`. corelog flushes each record
first, Apache Kafka does not. One cluster runs at a time, in turns, with fresh folders. A pause is the
longest that a record waited for its acknowledgement. Each figure is printed as soon as it is measured; a table
of all figures follows at the end. docs/internals/bench-cluster.md describes the parts.
"""

import contextlib
import functools
import json
import os
import signal
import sys

import costs
import real_clients
import repairs
from clusters import Cluster, CorelogNode, KafkaNode
from loads import FEW, SINGLE, Load, batches, flat_out, steady, temporary_topic
from matrix import parser_of
from report import median_and_range
from warm_up import compile_java, use_journals

KINDS = {"corelog": CorelogNode, "kafka": KafkaNode}
# A part that is over its time is told again after so long, in case its clean-up hangs too.
CLEAN_UP_SECONDS = 60


def rates(cluster, options):
    use_journals(cluster, options)
    # Kafka works on one request of a connection at a time, so only a client that gathers records into batches gets
    # this rate from it.
    with temporary_topic(cluster, FEW) as topic:
        load = Load(cluster, options, topic, steady(options, FEW), options.seconds)
        load.result()
        yield f"p99 at {options.rate} records/s, ms", load.p99_ms()
    for what, arguments in [("batches of 100", batches(100, in_flight=8)), ("single records", SINGLE)]:
        with temporary_topic(cluster, FEW) as topic:
            yield f"{what}, records/s", flat_out(cluster, options, topic, FEW, arguments)["rate_per_s"]


# These parts share one cluster, in this order: a restarted node of Apache Kafka is cold. Each part has the kinds
# of cluster that it is for.
SHARED = [
    ("rates", rates, KINDS),
    ("bytes", costs.on_used_journals, KINDS),
    ("cpu", costs.cpu, KINDS),
    ("disk", repairs.lose_disk, ["kafka"]),
    ("clients-kill", real_clients.kill, KINDS),
    ("clients-hang", real_clients.hang, KINDS),
    ("clients-restart", real_clients.restart, KINDS),
]
# These parts make their own clusters of corelog.
ALONE = {"fresh": costs.on_new_journals, "disk": repairs.disk, "grow": repairs.grow}
PARTS = list(dict.fromkeys([*(name for name, _, _ in SHARED), *ALONE]))


class Record:
    """The figures of all parts, which are printed and saved as they come, and the parts that failed."""

    def __init__(self, options):
        self.path = os.path.join(options.build, "cluster.json")
        self.limit = options.part_limit
        self.rows, self.failures, self.round = [], [], 0
        if options.append and os.path.exists(self.path):
            with open(self.path) as file:
                self.rows = json.load(file)

    def attempt(self, kind, part, work):
        """Whether the work ended in time and without an error."""
        try:
            with time_limit(self.limit):
                work()
            return True
        except Exception as error:
            self.failures.append(f"{kind}: {part}: {str(error) or repr(error)}")
            print(f"  left out: {self.failures[-1]}", file=sys.stderr)
            return False

    def measure(self, kind, part, figures):
        """Whether the part gave all its figures. `figures` starts it."""

        def work():
            with contextlib.closing(figures()) as running:
                for what, value in running:
                    self.add(kind, what, value)

        return self.attempt(kind, part, work)

    def add(self, kind, what, value):
        print(f"round {self.round + 1}: {kind}: {what}: {value:,g}", file=sys.stderr)
        self.rows.append({"cluster": kind, "round": self.round, "what": what, "value": value})
        with open(self.path, "w") as file:
            json.dump(self.rows, file, indent=1)


@contextlib.contextmanager
def time_limit(seconds):
    def expire(*_):
        raise RuntimeError(f"not done after {seconds} s: see --part-limit")

    signal.signal(signal.SIGALRM, expire)
    signal.setitimer(signal.ITIMER_REAL, seconds, CLEAN_UP_SECONDS)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)


def shared_parts(kind, options):
    # Apache Kafka's limit of the repair rate is set per partition, and is not compared.
    left_out = ["disk"] if options.repair_rate else []
    return [(name, part) for name, part, kinds in SHARED if name in options.parts and name not in left_out and kind in kinds]


def turn(kind, cluster, parts, options, record):
    """Starts, measures and stops one cluster. After a failed part it is recovered, or else started anew."""

    def start():
        cluster.stop()
        cluster.start()
        if kind == "kafka":
            compile_java(cluster, options)

    is_ready = False
    try:
        for name, part in parts:
            if not is_ready and not record.attempt(kind, f"the start, for {name} and the parts after it", start):
                return
            is_ready = record.measure(kind, name, functools.partial(part, cluster, options))
            if not is_ready and name != parts[-1][0]:
                is_ready = record.attempt(kind, f"the recovery after {name}", cluster.recover)
    finally:
        cluster.stop()


def one_round(options, record):
    for kind in options.only:
        turn(kind, Cluster(KINDS[kind], options), shared_parts(kind, options), options, record)
    for name, part in ALONE.items():
        if name in options.parts and "corelog" in options.only:
            record.measure("corelog", name, functools.partial(part, options))


def table(rows):
    """A line for each figure: the median, the range and the number of its values."""
    names = [name for name in KINDS if any(row["cluster"] == name for row in rows)]
    lines = ["| | " + " | ".join(names) + " |", "|---" * (len(names) + 1) + "|"]
    for what in dict.fromkeys(row["what"] for row in rows):
        cells = []
        for name in names:
            values = [row["value"] for row in rows if (row["cluster"], row["what"]) == (name, what)]
            cells.append(f"{median_and_range(values)} of {len(values)}" if values else "–")
        lines.append(f"| {what} | " + " | ".join(cells) + " |")
    return "\n".join(lines)


def parse(arguments=None):
    parser = parser_of(__doc__, 3, 10, 25700, "forty")
    add = parser.add_argument
    add("--jars", required=True)
    add("--only", nargs="*", choices=KINDS, default=list(KINDS))
    add("--parts", nargs="*", choices=PARTS, default=PARTS)
    add("--rate", type=int, default=1000, help="records per second of steady loads")
    add("--megabytes", type=int, default=1000, help="that are copied to new disks")
    add("--repair-rate", type=int, default=0, help="MB/s that a new disk may get; 0 is no limit")
    add("--spread", nargs="+", type=int, default=costs.PARTITIONS, metavar="N", help="partitions of bytes and fresh")
    add("--batches", nargs="+", choices=costs.BATCHES, default=list(costs.BATCHES), help="of the part cpu")
    add("--events", type=int, default=real_clients.EVENTS, help="kills, hangs and restarts, beside Java and librdkafka")
    add("--warm-up", type=int, default=60, metavar="SECONDS", help="of Apache Kafka, once for all parts of a round")
    add("--load-gigabytes", type=float, default=6, metavar="GB", help="a load ends early when the nodes wrote so much")
    add("--part-limit", type=int, default=900, metavar="SECONDS", help="a part that takes longer is left out")
    add("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting of corelog's nodes")
    add("--append", action="store_true", help="keep the figures of the last run, and print them with the new ones")
    return parser.parse_args(arguments)


def main():
    options = parse()
    os.makedirs(options.build, exist_ok=True)
    record = Record(options)
    # Also `timeout` and `kill` leave no node behind.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    code = 0
    try:
        for record.round in range(options.rounds):
            one_round(options, record)
    except KeyboardInterrupt:
        code = 128 + signal.SIGINT
    print(table(record.rows))
    for failure in record.failures:
        print(f"left out: {failure}", file=sys.stderr)
    return code or (0 if record.rows else 1)


if __name__ == "__main__":
    sys.exit(main())
