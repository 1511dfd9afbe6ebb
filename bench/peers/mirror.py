"""`corelog mirror run` between two nodes: the rate of a first copy, the lag behind a steady source, and its memory.

Both nodes and the mirror share this host's cores and disk. The producer that it is compared with has only one node beside it.
"""

import contextlib
import json
import os
import statistics
import subprocess
import time
from argparse import Namespace
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from brokers import Corelog
from loads import FEW, SIZE
from matrix import WORKLOADS, bench, parser_of

WAIT_SECONDS = 120
POLL_SECONDS = 0.05


class Node(Corelog):
    def __init__(self, options: Namespace, name: str, port: int) -> None:
        super().__init__(Namespace(binary=options.binary, build=os.path.join(options.build, f"mirror-{name}"), port=port), "disk")
        self.address = f"127.0.0.1:{port}"

    def end(self) -> None:
        """Its data is thrown away, so it need not write the segments of thousands of partitions."""
        self.process.kill()
        self.process.wait()

    def words(self, *words: str) -> list[str]:
        return [self.options.binary, *words, "-b", self.address]

    def topic(self, *words: str) -> None:
        subprocess.run(self.words("topic", *words), check=True, stdout=subprocess.DEVNULL)

    def records(self, topic: str) -> int:
        """0 while the topic doesn't exist."""
        said = subprocess.run(self.words("topic", "describe", topic, "--format", "json"), capture_output=True, check=False)
        return 0 if said.returncode else sum(one["high_watermark"] or 0 for one in json.loads(said.stdout)[0]["partitions"])

    def produce(self, topic: str, workload: str, seconds: int, partitions: int = FEW) -> float:
        """Gives the records per second."""
        run = self.words("bench", "run", "--topic", topic, "--partitions", str(partitions), *WORKLOADS[workload])
        row = bench([*run, "--duration", f"{seconds}s", "--warmup", "1s"], os.path.join(self.options.build, "run"))
        if row is None or not row["rate"]:
            raise RuntimeError(f"nothing was written to {topic}")
        return row["rate"]


class Mirror:
    """A process that mirrors one topic."""

    def __init__(self, source: Node, destination: Node, topic: str) -> None:
        self.source, self.destination, self.topic = source, destination, topic
        settings, self.log = (os.path.join(source.options.build, name) for name in ["client.properties", "mirror.log"])
        with open(settings, "w") as file:
            file.write(f"bootstrap.servers={source.address}\n")
        with open(self.log, "w") as log:
            self.process = subprocess.Popen(destination.words("mirror", "run", "--source", settings, "--topics", topic), stdout=log, stderr=log)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()

    def catch_up(self) -> float:
        """Seconds until the destination has what the source has now. They include the time for asking both."""
        begin, records = time.monotonic(), self.source.records(self.topic)
        if not records:
            raise RuntimeError(f"the source doesn't describe {self.topic}: see {self.source.log}")
        while (found := self.destination.records(self.topic)) < records:
            if self.process.poll() is not None or time.monotonic() > begin + WAIT_SECONDS:
                raise RuntimeError(f"the mirror got to {found} of {records} records: see {self.log}")
            time.sleep(POLL_SECONDS)
        return time.monotonic() - begin

    def peak_mib(self) -> float:
        with open(f"/proc/{self.process.pid}/status") as status:
            return next(int(line.split()[1]) for line in status if line.startswith("VmHWM")) / 1024


def first_copy(source: Node, destination: Node, options: Namespace) -> Iterator[str]:
    source.produce("first", "batches", options.seconds)
    # A journal is slower while its files are new.
    destination.produce("produced", "batches", options.seconds)
    records = source.records("first")
    for _ in range(options.rounds):
        produced = destination.produce("produced", "batches", options.seconds)
        with contextlib.closing(Mirror(source, destination, "first")) as mirror:
            copied = records / mirror.catch_up()
            rates = f"{copied * SIZE / 1e6:,.0f} MB/s, {copied / produced:.2f} of a producer's {produced * SIZE / 1e6:,.0f} MB/s"
            yield f"| first copy of {records * SIZE / 1e6:,.0f} MB, with the start | {rates}; {mirror.peak_mib():.0f} MiB | 0.8 |"
        destination.topic("delete", "first", "produced")


def steady_lag(source: Node, destination: Node, options: Namespace) -> Iterator[str]:
    source.produce("steady", "steady", 1)
    with contextlib.closing(Mirror(source, destination, "steady")) as mirror, ThreadPoolExecutor() as pool:
        mirror.catch_up()
        load, lags = pool.submit(source.produce, "steady", "steady", 2 * options.seconds), []
        while not load.done():
            lags.append(mirror.catch_up() * 1e3)
            time.sleep(POLL_SECONDS)
        yield f"| lag at {load.result():,.0f} records/s, at most | median {statistics.median(lags):.0f} ms, worst {max(lags):.0f} ms | 1 s |"


def memory(source: Node, destination: Node, options: Namespace) -> Iterator[str]:
    source.produce("wide", "batches", options.seconds, options.partitions)
    with contextlib.closing(Mirror(source, destination, "wide")) as mirror:
        seconds = mirror.catch_up()
        copied = f"{source.records('wide') * SIZE / 1e6:,.0f} MB in {seconds:.1f} s"
        source.produce("wide", "single", options.seconds, options.partitions)
        mirror.catch_up()
        yield f"| peak memory with {options.partitions:,} partitions | {mirror.peak_mib():.0f} MiB; the first copy had {copied} | 256 MiB |"


def main() -> None:
    parser = parser_of(__doc__, 1, 2, 25900, "three")
    parser.add_argument("--partitions", type=int, default=10_000, help="of the topic with which memory is measured")
    options = parser.parse_args()
    source, destination = Node(options, "source", options.port), Node(options, "destination", options.port + 2)
    with contextlib.ExitStack() as stack:
        for node in [source, destination]:
            node.start()
            stack.callback(node.stop)
        print("| | measured | aim |\n|---|---|---|")
        for part in [steady_lag, first_copy, memory]:
            for line in part(source, destination, options):
                print(line, flush=True)


if __name__ == "__main__":
    main()
