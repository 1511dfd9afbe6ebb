"""Three nodes of corelog beside three of Apache Iggy 0.10, at the highest rate. This is the yardstick's part `iggy`.

Both flush a record on two nodes before they acknowledge it. Each has its own protocol and generator.
"""

import contextlib
import json
import os
import pathlib
import shutil
import subprocess
import time
from argparse import Namespace
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any, NamedTuple

import device
from broker_process import is_listening
from brokers import Broker
from clusters import NODES, Cluster, CorelogNode, Node, cores_of_a_node
from costs import Cost, counting
from loads import FLAT_OUT, LEFT_BYTES_MAX, SIZE, flat_out, temporary_topic, warm_up_ms
from replicas import PARTITIONS
from turns import RunFigures, Runs, Turns, shuffled
from warm_up import use_journals
from yardstick_report import IGGY

SERVER, GENERATOR = "iggy-server", "iggy-bench"
# The server takes its settings from the environment, with the prefix `IGGY_`. All others keep their defaults.
SETTINGS = {
    # Iggy advises against pinning on shared CPUs. It would put the shards with the replicas' connections on one CPU.
    "SHARDING_PIN_CORES": "false",
    "HTTP_ENABLED": "false",
    "QUIC_ENABLED": "false",
    "WEBSOCKET_ENABLED": "false",
    "LOGGING_LEVEL": "warn",
    "LOGGING_SYSINFO_PRINT_INTERVAL": "0s",
    # The generator logs in with these.
    "ROOT_USERNAME": "iggy",
    "ROOT_PASSWORD": "iggy",
}
# A partition survives the loss of power on all nodes only if its consumers' offsets are flushed too.
FLUSHED = ["--durability", "persisted", "--consumer-offset-durability", "persisted"]
# Each producer logs the first text after its warm-up, and the second one at its end.
STARTED, FINISHED = "messages per batch (each", "finished sending"
# The generator stops after a number of requests, not after a time. A first run of so many estimates the rate.
ESTIMATE_REQUESTS = 2000
# The generator never stops reconnecting, so it is ended when it takes this much longer than planned.
OVERTIME_SECONDS_MAX = 120


class Producers(NamedTuple):
    """A load. Each producer has one request in flight."""

    number: int
    records_per_request: int

    def __str__(self) -> str:
        return f"{self.number} producers, {self.records_per_request * SIZE / 1000:g} kB per request"


LOADS = [Producers(6, 1), Producers(24, 5), Producers(6, 100)]


class Sample(NamedTuple):
    """The counters of all nodes at one time."""

    seconds: float
    cpu_seconds: float
    written_bytes: int


class IggyNode(Node, Broker):
    """It has as many shards as a node of corelog has cores."""

    name = IGGY

    def __init__(self, options: Namespace) -> None:
        super().__init__(options, "disk")
        own = {"PATH": os.path.abspath(self.dir), "TCP_ADDRESS": self.bootstrap, "SHARDING_CPU_ALLOCATION": cores_of_a_node()}
        self.settings: dict[str, object] = {**SETTINGS, **own}
        self.replica_id = 0

    def in_cluster(self, nodes: list["IggyNode"]) -> None:
        self.replica_id = nodes.index(self)
        self.settings["CLUSTER_ENABLED"] = "true"
        for index, node in enumerate(nodes):
            entry = {"NAME": f"node-{index}", "IP": "127.0.0.1", "REPLICA_ID": index, "PORTS_TCP": node.port, "PORTS_TCP_REPLICA": node.port + 2}
            self.settings |= {f"CLUSTER_NODES_{index}_{key}": value for key, value in entry.items()}

    def command(self) -> list[str]:
        settings = [*(f"{key}={value}" for key, value in self.settings.items()), *self.options.iggy_set]
        environment = ["env", "--ignore-environment", *(f"IGGY_{setting}" for setting in settings)]
        return [*environment, os.path.join(self.options.iggy, SERVER), "--replica-id", str(self.replica_id)]

    def is_ready(self) -> bool:
        """The generator retries until the cluster has a leader."""
        return is_listening(self.port)


def flaw_of_options(options: Namespace) -> str | None:
    """Returns the reason why this part can't run, if there is one."""
    if not options.iggy:
        return f"the part `iggy` needs --iggy DIR, a folder with {SERVER} and {GENERATOR}"
    for program in (SERVER, GENERATOR):
        if not shutil.which(program, path=options.iggy):
            return f"--iggy: {options.iggy} has no program {program}"

    # The server would ignore a misspelt setting.
    listing = [os.path.join(options.iggy, SERVER), "--list-config-env-vars"]
    known = subprocess.check_output(listing, text=True).split() if options.iggy_set else []
    for setting in options.iggy_set:
        key, _, value = setting.partition("=")
        if f"IGGY_{key}" not in known or not value:
            return f"--iggy-set {setting}: give KEY=VALUE, with a key from `{' '.join(listing)}` without its prefix IGGY_"
    return None


def report_folder(options: Namespace) -> pathlib.Path:
    return pathlib.Path(options.build, "iggy-run")


def generate(cluster: Cluster, options: Namespace, load: Producers, requests: int, warm_up: float, partitions: int = PARTITIONS) -> Iterator[str]:
    """Runs Iggy's generator on a new topic, and yields its output as it comes. `warm_up` is in ms."""
    shutil.rmtree(report_folder(options), ignore_errors=True)
    command = [
        "timeout", "--foreground", str(options.seconds + OVERTIME_SECONDS_MAX), os.path.join(options.iggy, GENERATOR), *FLUSHED,
        "--message-size", str(SIZE), "--messages-per-batch", str(load.records_per_request),
        "--message-batches", str(requests // load.number), "--warmup-time", f"{warm_up}ms",
        "balanced-producer", "--partitions", str(partitions), "--producers", str(load.number),
        "tcp", "--nodelay", "--server-address", cluster.nodes[0].bootstrap,
        "output", "--output-dir", str(report_folder(options)),
    ]

    output = ""
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=os.environ | {"RUST_LOG": "info"}) as process:
        for line in process.stdout or []:
            output += line
            yield line
    if process.returncode:
        raise RuntimeError(f"{GENERATOR} ended with {process.returncode}: {output.strip()[-500:]}")


def last_report(options: Namespace) -> dict[str, Any]:
    (path,) = report_folder(options).glob("*/report.json")
    return json.loads(path.read_text())


def rate_of(report: dict[str, Any]) -> float:
    """Returns records per second. The generator's own figure is rounded per 10 ms, and leaves out the times without a record."""
    producers = [producer["summary"] for producer in report["individual_metrics"]]
    return sum(producer["total_messages"] / producer["total_time_secs"] for producer in producers if producer["total_messages"])


def while_all_produce(lines: Iterable[str], producers: int, sample: Callable[[], Sample]) -> Sample:
    """Returns the counters' growth from the last producer's start to the first one's end. That leaves out the costly logins."""
    started, first, last = 0, None, None
    for line in lines:
        if STARTED in line:
            started += 1
            first = sample() if started == producers else None
        elif FINISHED in line and not last:
            last = sample()

    if not (first and last and first.seconds < last.seconds):
        raise RuntimeError(f"the producers of {GENERATOR} never ran all at once: give more --seconds")
    return Sample(last.seconds - first.seconds, last.cpu_seconds - first.cpu_seconds, last.written_bytes - first.written_bytes)


@contextlib.contextmanager
def deleting_records(cluster: Cluster, options: Namespace) -> Iterator[None]:
    """Afterwards the disk has its space back, and is idle. The generator deletes a topic only when its next run starts."""
    before = cluster.stored_bytes()
    yield
    # The generator needs a few requests for its statistics.
    list(generate(cluster, options, Producers(1, 1), requests=50, warm_up=0, partitions=1))
    cluster.wait(lambda: cluster.stored_bytes() <= before + LEFT_BYTES_MAX, "keeping a deleted topic")
    device.wait_until_idle(cluster.folder)


def requests_of_a_run(cluster: Cluster, options: Namespace, load: Producers) -> int:
    """Estimates how many requests Iggy takes in the time of a run."""
    with deleting_records(cluster, options):
        list(generate(cluster, options, load, ESTIMATE_REQUESTS, warm_up_ms(options)))
        return round(rate_of(last_report(options)) / load.records_per_request * options.seconds)


def measure_iggy(cluster: Cluster, options: Namespace, load: Producers, requests: int) -> RunFigures:
    def sample() -> Sample:
        return Sample(time.monotonic(), cluster.cpu_seconds(), cluster.written_bytes())

    with deleting_records(cluster, options):
        spent = while_all_produce(generate(cluster, options, load, requests, warm_up_ms(options)), load.number, sample)
        rate = rate_of(last_report(options))

    # Two nodes would still be a majority, and would cost less.
    for node in cluster.nodes:
        if node.process.poll() is not None:
            raise RuntimeError(f"a node of {IGGY} has ended; {node.said()}")
    return {"rate": rate} | Cost(round(rate * spent.seconds), spent.cpu_seconds, spent.written_bytes).figures()


def measure_corelog(cluster: Cluster, options: Namespace, load: Producers) -> RunFigures:
    arguments = [*FLAT_OUT, "--driver", "native", "--batch", str(load.records_per_request), "--connections", str(load.number), "--in-flight", "1"]
    with temporary_topic(cluster, PARTITIONS, NODES, "durability=disk") as topic, counting(cluster, topic) as cost:
        result = flat_out(cluster, options, topic, PARTITIONS, arguments)
    return {"rate": result["rate_per_s"]} | cost.figures()


def in_turns(options: Namespace) -> Runs:
    """Each cluster is idle while the other is measured."""
    with Cluster(CorelogNode, options) as corelog:
        use_journals(corelog, options)

        with Cluster(IggyNode, options, range(NODES, 2 * NODES)) as iggy:
            requests = {load: requests_of_a_run(iggy, options, load) for load in LOADS}
            for load in LOADS * options.rounds:
                turns: Turns = {
                    "corelog": partial(measure_corelog, corelog, options, load),
                    IGGY: partial(measure_iggy, iggy, options, load, requests[load]),
                }
                yield from shuffled(str(load), turns)
