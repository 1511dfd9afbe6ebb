"""Runs the everyday loads with Java's clients, and counts what each unit of work costs the broker."""

import contextlib
import math
import os
import select
import subprocess
import sys
import time
from argparse import Namespace
from collections.abc import Iterator
from typing import NamedTuple

import device
from clusters import Cluster, CorelogNode, KafkaNode
from everyday_loads import LOADS
from loads import LEFT_BYTES_MAX, temporary_topic

HERE = os.path.dirname(os.path.abspath(__file__))
# Among the ten ports of a node.
TLS_PORT_OFFSET = 8
KEY_STORE_PASSWORD = "yardstick"
# Longer than the clients' own timeouts, whose errors say more.
REPLY_SECONDS_MAX = 180
# A load first runs unmeasured for half of --seconds, up to this bound.
LEAD_IN_SECONDS_MAX = 4
QUIET_SECONDS = 0.1
QUIET_WAIT_SECONDS_MAX = 4
WARM_UP_OLD_RECORDS_MAX = 100_000
# The compiler needs no wide topics, and they take seconds to create and delete.
WARM_UP_PARTITIONS_MAX = 100


class LoadFailed(RuntimeError):
    """A client has reported an error, or has made no progress."""


class Sample(NamedTuple):
    """The counters of the clients and the broker at one moment."""

    seconds: float
    units: int
    cpu_seconds: float


def listeners(port: int) -> str:
    return f"PLAINTEXT://127.0.0.1:{port},SSL://127.0.0.1:{port + TLS_PORT_OFFSET}"


def tls_settings(options: Namespace) -> dict[str, str]:
    return {"ssl.keystore.location": options.key_store, "ssl.keystore.password": KEY_STORE_PASSWORD}


class CorelogWithTls(CorelogNode):
    def command(self) -> list[str]:
        command = super().command()
        command[command.index("--listen-kafka") + 1] = listeners(self.port)

        for key, value in tls_settings(self.options).items():
            command += ["-s", f"{key}={value}"]
        return command


class KafkaWithTls(KafkaNode):
    def __init__(self, options: Namespace) -> None:
        super().__init__(options)
        self.settings |= tls_settings(options) | {
            "listeners": f"{listeners(self.port)},CONTROLLER://127.0.0.1:{self.port + 1}",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT",
            "share.coordinator.state.topic.replication.factor": "1",
            "share.coordinator.state.topic.min.isr": "1",
        }


class JavaClients:
    """The process of EverydayClients.java. One process serves all brokers, so its code is equally warm for each."""

    def __init__(self, command: list[str], log: str) -> None:
        self.command = command
        self.log = log
        self.spawn("wb")

    def spawn(self, log_mode: str) -> None:
        with open(self.log, log_mode) as log:
            self.process = subprocess.Popen(self.command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, bufsize=0)

    def close(self) -> None:
        self.process.kill()
        self.process.communicate()

    def request(self, command: str) -> int:
        """Returns the units of the current run so far. Ends the process if it doesn't reply."""
        if self.process.poll() is not None:
            raise LoadFailed("Java has exited")

        assert self.process.stdin and self.process.stdout
        self.process.stdin.write(f"{command}\n".encode())
        reply = ""
        if select.select([self.process.stdout], [], [], REPLY_SECONDS_MAX)[0]:
            reply = self.process.stdout.readline().decode().strip()

        if not reply:
            self.close()
            raise LoadFailed(f"no reply to `{command}`")
        if not reply.isdecimal():
            raise LoadFailed(reply.removeprefix("failed "))
        return int(reply)

    @contextlib.contextmanager
    def using(self, port: int, topic: str, partitions: int) -> Iterator[None]:
        """One run. An error of the records that are still in flight at its end fails it too."""
        if self.process.poll() is not None:
            self.spawn("ab")
        self.request(f"use {port} {port + TLS_PORT_OFFSET} {topic} {partitions}")

        try:
            yield
        except LoadFailed:
            with contextlib.suppress(LoadFailed):
                self.request("stop")
            raise
        self.request("stop")


def with_certificate(options: Namespace) -> Namespace:
    """Creates a certificate for all brokers, and returns the options with its `certificate` and `key_store` files."""
    key, certificate, key_store = (os.path.join(options.build, f"everyday.{suffix}") for suffix in ("key", "pem", "p12"))
    names = ["-subj", "/CN=localhost", "-addext", "subjectAltName=IP:127.0.0.1"]

    for arguments in (
        ["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", key, "-out", certificate, *names],
        ["pkcs12", "-export", "-inkey", key, "-in", certificate, "-passout", f"pass:{KEY_STORE_PASSWORD}", "-out", key_store],
    ):
        subprocess.run(["openssl", *arguments], check=True, capture_output=True)
    return Namespace(**vars(options), certificate=certificate, key_store=key_store)


def start_clients(options: Namespace) -> JavaClients:
    classes = os.path.join(options.build, "classes")
    source = os.path.join(HERE, "EverydayClients.java")
    subprocess.run(["javac", "-proc:none", "-cp", f"{options.jars}/*", "-d", classes, source], check=True)

    java = ["java", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", f"{classes}:{options.jars}/*"]
    return JavaClients([*java, "EverydayClients", options.certificate], os.path.join(options.build, "everyday-clients.log"))


@contextlib.contextmanager
def running(clients: JavaClients, cluster: Cluster, load: str, partitions: int, old_records: int) -> Iterator[None]:
    """Runs a load on a new topic. The topic is deleted even if the load fails."""
    # Commits and transactions also fill the broker's internal topics, which stay.
    left_bytes_max = math.inf if LOADS[load].unit in ("commit", "transaction") else LEFT_BYTES_MAX

    failure = None
    with temporary_topic(cluster, partitions, 1, left_bytes_max=left_bytes_max) as topic:
        try:
            with clients.using(cluster.nodes[0].port, topic, partitions):
                if LOADS[load].filled:
                    clients.request(f"fill {math.ceil(LOADS[load].filled * old_records)}")
                    device.wait_until_idle(cluster.folder)

                clients.request(f"start {load}")
                yield
        except LoadFailed as error:
            failure = error

    wait_until_quiet(cluster)
    if failure:
        raise failure


def wait_until_quiet(cluster: Cluster) -> None:
    """Waits until the broker uses under a quarter of a CPU. Its deletions and its compiler must not slow the next run."""
    deadline = time.monotonic() + QUIET_WAIT_SECONDS_MAX
    while time.monotonic() < deadline:
        before = cluster.cpu_seconds()
        time.sleep(QUIET_SECONDS)
        if cluster.cpu_seconds() - before < QUIET_SECONDS / 4:
            return


def warm_up(clients: JavaClients, cluster: Cluster, options: Namespace, loads: list[str]) -> None:
    """Divides --warm-up among the loads, so that Java compiles their code in the clients and in Apache Kafka."""
    if not options.warm_up:
        return

    old_records = min(options.old_records, WARM_UP_OLD_RECORDS_MAX)
    for load in loads:
        partitions = min(LOADS[load].partitions, WARM_UP_PARTITIONS_MAX)
        try:
            with running(clients, cluster, load, partitions, old_records):
                let_run(cluster, options, options.warm_up / len(loads))
        except LoadFailed as error:
            print(f"{cluster.name} failed in the warm-up of {load}: {error}", file=sys.stderr)


def let_run(cluster: Cluster, options: Namespace, seconds: float) -> None:
    """Waits for so many seconds, or until the broker has written --load-gigabytes."""
    deadline = time.monotonic() + seconds
    written_bytes_max = cluster.written_bytes() + options.load_gigabytes * 1e9

    while (left := deadline - time.monotonic()) > 0 and cluster.written_bytes() < written_bytes_max:
        time.sleep(min(left, 1))


def take_sample(clients: JavaClients, cluster: Cluster) -> Sample:
    units = clients.request("count")
    return Sample(time.monotonic(), units, cluster.cpu_seconds())


def figures_between(before: Sample, after: Sample) -> dict[str, float]:
    """Returns the units per second, and the broker's CPU time in µs per unit."""
    units = after.units - before.units
    if not units:
        raise LoadFailed("the clients made no progress")

    return {
        "rate": units / (after.seconds - before.seconds),
        "cpu": (after.cpu_seconds - before.cpu_seconds) * 1e6 / units,
    }


def measure(clients: JavaClients, cluster: Cluster, options: Namespace, load: str) -> dict[str, float]:
    """Returns the figures of one run. A run with an error has only the figure `failed`."""
    try:
        with running(clients, cluster, load, LOADS[load].partitions, options.old_records):
            let_run(cluster, options, min(options.seconds / 2, LEAD_IN_SECONDS_MAX))

            before = take_sample(clients, cluster)
            let_run(cluster, options, options.seconds)
            after = take_sample(clients, cluster)
        return figures_between(before, after)
    except RuntimeError as error:
        print(f"{cluster.name} failed in {load}: {error}. See {clients.log} and {cluster.nodes[0].log}", file=sys.stderr)
        return {"failed": 1}
