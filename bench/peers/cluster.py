"""Three nodes of corelog beside three of Apache Kafka: rates, and how long producers feel what happens.

Both have three copies, `min.insync.replicas=2` and producers with `acks=all`. corelog flushes each record
first, Apache Kafka does not. One cluster runs at a time, in turns, with fresh folders. A pause is the
longest that a record waited for its acknowledgement.
"""

import json
import os
import signal
import subprocess
import sys
import time

from clusters import Cluster, CorelogNode, KafkaNode
from matrix import parser_of
from report import median

KINDS = {"corelog": CorelogNode, "kafka": KafkaNode}
# What is done to both kinds of cluster, and what to a cluster of corelog that is made for it.
COMPARED = ["rates", "kill", "hang", "restart"]
ALONE = ["disk", "grow"]
PARTS = COMPARED + ALONE
SIZE = 1000
# So many partitions have the topics that are measured by their rate, or filled.
FEW = 6
# Java compiles what it runs most before it is fast.
FEW_COPIED = ["--partitions", str(FEW), "--replicas", "3", "--warmup", "8s"]
BATCHES = ["--rate", "max", "--batch", "100", "--connections", "6", "--in-flight", "8", "--mode", "produce"]
SINGLE = ["--rate", "max", "--connections", "48", "--in-flight", "16", "--mode", "produce"]
WARM_UP = ["--warmup", "30s"]
FILL_RATE = 100_000
# Nothing else tells a client that a node hangs. It waits twice as long, because the broker may wait, too.
IMPATIENT = ["--request-timeout", "250ms"]
# After a harm, until producers go on: Apache Kafka takes ten seconds to miss a node.
AFTER_SECONDS = {"corelog": 6, "kafka": 25}


class Load:
    """A run of the benchmark. Without `seconds` it goes on until it is ended."""

    def __init__(self, cluster, options, topic, arguments, seconds=3600):
        self.out = os.path.join(options.build, "cluster-run")
        self.path = os.path.join(self.out, "result.json")
        if os.path.exists(self.path):
            os.remove(self.path)
        self.process = subprocess.Popen(
            [
                options.binary, "bench", "run", "--bootstrap", cluster.address, "--topic", topic,
                "--size", str(SIZE), "--duration", f"{seconds}s", "--out", self.out, *arguments,
            ],
            stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True,
        )

    def __enter__(self):
        return self

    def __exit__(self, *_):
        """It ends with the work beside it, also where that has failed."""
        if self.process.poll() is None:
            self.process.kill()
            self.process.wait()

    def result(self):
        """Waits for its end."""
        said = self.process.communicate()[1]
        if not os.path.exists(self.path):
            raise RuntimeError(f"the benchmark failed: {said.strip()[-500:]}")
        with open(self.path) as file:
            return json.load(file)

    def end(self):
        """What it has measured until now."""
        self.process.send_signal(signal.SIGINT)
        return self.result()

    def p99_ms(self):
        with open(os.path.join(self.out, "publish.hgrm")) as file:
            return p99_of(file)


def p99_of(lines):
    """Of a percentile distribution, however few samples it has."""
    rows = [line.split() for line in lines]
    return next(float(row[0]) for row in rows if row and row[0][0].isdigit() and float(row[1]) >= 0.99)


def errors(result):
    """Requests that the client gave up."""
    counted = result["counted"]
    return sum(counted["requests_refused"].values()) + counted["requests_unanswered"] + counted["requests_unsent"]


def steady(options, partitions):
    """A load at the rate that both bear, by a client that finds new leaders."""
    return ["--driver", "client", "--rate", str(options.rate), "--partitions", str(partitions)]


def rates(cluster, options):
    # First, while nothing is left over from other loads. Kafka works on one request of a connection at a time, so only
    # a client that gathers records into batches gets this rate from it.
    load = Load(cluster, options, "steady", [*steady(options, FEW), "--replicas", "3", *WARM_UP], options.seconds)
    load.result()
    yield f"p99 at {options.rate} records/s, ms", load.p99_ms()
    for what, arguments in [("batches of 100", BATCHES), ("single records", SINGLE)]:
        load = Load(cluster, options, what.split()[0], [*arguments, *FEW_COPIED], options.seconds)
        yield f"{what}, records/s", load.result()["rate_per_s"]


def many(cluster, options):
    """Makes the topic of which each node leads so many partitions."""
    partitions = options.partitions * len(cluster.nodes)
    cluster.do("topic", "create", "many", "-p", str(partitions), "-r", "3", "--if-not-exists")
    cluster.wait_until_whole()
    return partitions


def harm(cluster, options, name):
    """Sends a signal to each node in turn; it is back and whole before the next one."""
    partitions = many(cluster, options)
    for node in cluster.nodes:
        cluster.wait_until_whole()
        event = ["--at", "2s", "--during", f"kill -{name} {node.process.pid}"]
        event += IMPATIENT if name == "STOP" else []
        seconds = 2 + AFTER_SECONDS[options.kind]
        load = Load(cluster, options, "many", [*steady(options, partitions), *event], seconds)
        result = load.result()
        yield f"pause after SIG{name}, ms", result["event_pause_ms"]["max"]
        yield f"errors after SIG{name}", errors(result)
        if name == "KILL":
            node.process.wait()
            node.spawn()
        else:
            node.process.send_signal(signal.SIGCONT)
        node.wait_until_ready()


def kill(cluster, options):
    return harm(cluster, options, "KILL")


def hang(cluster, options):
    return harm(cluster, options, "STOP")


def restart(cluster, options):
    partitions = many(cluster, options)
    with Load(cluster, options, "many", steady(options, partitions)) as load:
        time.sleep(4)
        for node in cluster.nodes:
            cluster.restart(node)
        cluster.wait_until_whole()
        result = load.end()
    yield "longest pause of a rolling restart, ms", result["longest_pause_ms"]
    yield "errors of a rolling restart", errors(result)


def fill(cluster, options, replicas):
    """Writes so many bytes to a topic; gives how many there are."""
    records = options.megabytes * 1e6 / SIZE
    load = [
        "--rate", str(FILL_RATE), "--batch", "100", "--connections", "6", "--mode", "produce", "--warmup", "0s",
        "--partitions", str(FEW), "--replicas", str(replicas),
    ]
    written = 0
    while written < records:
        Load(cluster, options, "filled", load, max(1, round((records - written) / FILL_RATE))).result()
        before, written = written, sum(part["high_watermark"] for part in cluster.partitions("filled"))
        if written == before:
            raise RuntimeError(f"{cluster.name} takes no records")
    return written * SIZE


def felt(cluster, options, what, work):
    """Does something under load: how long it took, and what producers felt."""
    before = Load(cluster, options, "filled", steady(options, FEW), options.seconds)
    before.result()
    yield f"{what}: p99 before, ms", before.p99_ms()
    with Load(cluster, options, "filled", steady(options, FEW)) as load:
        time.sleep(3)
        begin = time.monotonic()
        work()
        seconds = time.monotonic() - begin
        result = load.end()
    yield f"{what}: seconds", seconds
    yield f"{what}: p99 meanwhile, ms", load.p99_ms()
    yield f"{what}: longest pause, ms", result["longest_pause_ms"]
    yield f"{what}: errors", errors(result)


def disk(options):
    """A node has lost its disk, and is started with the same command."""
    cluster = Cluster(CorelogNode, options)
    lost, what = cluster.nodes[0], "a new disk"
    if options.repair_rate:
        what += f" at {options.repair_rate} MB/s"
        for node in cluster.nodes:
            node.settings = ["-s", f"broker.follower.replication.throttled.rate={options.repair_rate * 10**6}"]

    def refill():
        lost.spawn()
        lost.wait_until_ready()
        cluster.wait(cluster.is_healthy, "not whole")

    try:
        cluster.start()
        written = fill(cluster, options, 3)
        cluster.wait_until_whole()
        # All nodes share one disk here, which takes its time to give up the files.
        lost.process.kill()
        lost.stop()
        for figure, value in felt(cluster, options, what, refill):
            yield figure, value
            if figure.endswith(": seconds"):
                yield f"{what}: MB/s copied", written / 1e6 / value
    finally:
        cluster.stop()


def grow(options):
    """One node with records becomes three, and its topic gets three copies."""
    cluster = Cluster(CorelogNode, options)
    first, *blank = cluster.nodes
    try:
        first.clear()
        first.spawn()
        first.wait_until_ready()
        fill(cluster, options, 1)

        def join():
            for node in blank:
                node.clear()
                node.joining = ["--join", first.peers]
                node.spawn()
            for node in blank:
                node.wait_until_ready()
            # The controller looks once a second which nodes can be reached.
            alter = ["topic", "alter", "filled", "--replicas", "3"]
            cluster.wait(lambda: cluster.ask(*alter)[0] == 0, "giving no copies")
            cluster.wait(lambda: cluster.has_copies("filled") and cluster.is_healthy(), "not whole")

        yield from felt(cluster, options, "one node becomes three", join)
    finally:
        cluster.stop()


def turn(kind, options):
    """Starts, measures and stops one cluster."""
    options.kind = kind
    cluster = Cluster(KINDS[kind], options)
    try:
        cluster.start()
        for part in COMPARED:
            if part in options.parts:
                yield from globals()[part](cluster, options)
    finally:
        cluster.stop()


def table(rows):
    """A line for each figure: the median of all values, and the lowest and highest."""
    names = [name for name in KINDS if any(row["cluster"] == name for row in rows)]
    lines = ["| | " + " | ".join(names) + " |", "|---" * (len(names) + 1) + "|"]
    for what in dict.fromkeys(row["what"] for row in rows):
        cells = []
        for name in names:
            values = [row for row in rows if (row["cluster"], row["what"]) == (name, what)]
            cells.append(cell(values))
        lines.append(f"| {what} | " + " | ".join(cells) + " |")
    return "\n".join(lines)


def cell(rows):
    if not rows:
        return "–"
    values = [row["value"] for row in rows]
    form = lambda value: f"{value:,.0f}" if value >= 100 or value == int(value) else f"{value:.1f}"
    return f"**{form(median(rows, 'value'))}** ({form(min(values))} to {form(max(values))}, {len(values)})"


def main():
    parser = parser_of(__doc__, 3, 10, 25700, "thirty")
    parser.add_argument("--jars", required=True)
    parser.add_argument("--only", nargs="*", choices=KINDS, default=list(KINDS))
    parser.add_argument("--parts", nargs="*", choices=PARTS, default=PARTS)
    parser.add_argument("--partitions", type=int, default=1000, help="that each node leads when it is harmed")
    parser.add_argument("--rate", type=int, default=1000, help="records per second of steady loads")
    parser.add_argument("--megabytes", type=int, default=1000, help="that are copied to new disks")
    parser.add_argument("--repair-rate", type=int, default=0, help="MB/s that a new disk may get; 0 is no limit")
    options = parser.parse_args()
    os.makedirs(options.build, exist_ok=True)
    rows = []
    for round_ in range(options.rounds):
        turns = [(kind, turn(kind, options)) for kind in options.only if set(COMPARED) & set(options.parts)]
        if "corelog" in options.only:
            turns += [("corelog", globals()[part](options)) for part in ALONE if part in options.parts]
        for kind, values in turns:
            try:
                for what, value in values:
                    print(f"round {round_ + 1}: {kind}: {what}: {value:,.1f}", file=sys.stderr)
                    rows.append({"cluster": kind, "round": round_, "what": what, "value": value})
            except (RuntimeError, subprocess.CalledProcessError) as error:
                print(f"  left out: {error}", file=sys.stderr)
            # After each turn, so that an end by Ctrl-C keeps what there is.
            with open(os.path.join(options.build, "cluster.json"), "w") as file:
                json.dump(rows, file, indent=1)
    print(table(rows))
    return 0 if rows else 1


if __name__ == "__main__":
    sys.exit(main())
