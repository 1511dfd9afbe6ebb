"""Clusters of three nodes on loopback. Topics have three replicas, and `min.insync.replicas` is 2."""

import contextlib
import glob
import json
import os
import shutil
import signal
import subprocess
import time
import urllib.request

import device
from brokers import Corelog, Kafka
from matrix import options_with

NODES = 3
PORTS_OF_A_NODE = 10
WHOLE_SECONDS = 300


def bytes_below(folder, but=None):
    """On the disk, of files that may be deleted meanwhile. Folders of the name `but` are left out."""
    total = 0
    for path, folders, files in os.walk(folder):
        folders[:] = [name for name in folders if name != but]
        for name in files:
            with contextlib.suppress(FileNotFoundError):
                stat = os.stat(os.path.join(path, name))
                # Neither a hole counts, nor space that is reserved behind the end.
                total += min(stat.st_size, stat.st_blocks * 512)
    return total


def cores_of_a_node():
    return min(2, len(os.sched_getaffinity(0)))


def samples(metrics, name, label=""):
    """The values of a metric, one per series that has this label."""
    return [float(line.split()[-1]) for line in metrics.splitlines() if line.startswith(name + "{") and label in line]


class Node:
    """What is counted of each kind of node."""

    def written_bytes(self):
        """That it wrote directly, or made dirty in the page cache. The file system's own writes are not among them."""
        with open(f"/proc/{self.process.pid}/io") as file:
            return next(int(line.split()[1]) for line in file if line.startswith("write_bytes"))

    def stored_bytes(self):
        """Without journals, which keep their size when a topic is deleted."""
        return bytes_below(self.dir, but="journal")


class CorelogNode(Node, Corelog):
    """Every record is flushed by two nodes before it is acknowledged.

    It has two cores, as a node of Kafka has: with one, all three nodes would be pinned to the same CPU.
    """

    def __init__(self, options):
        super().__init__(options, "disk")
        self.peers = f"127.0.0.1:{self.port + 2}"
        self.native = f"127.0.0.1:{self.port + 4}"
        self.joining = []
        self.settings = [word for setting in getattr(options, "set", []) for word in ("-s", setting)]

    def command(self):
        listeners = ["--listen-native", self.native, "--listen-peers", self.peers]
        return self.serve(str(cores_of_a_node()), *listeners, *self.joining, *self.settings)

    def in_cluster(self, nodes):
        names = ",".join(node.peers for node in nodes)
        self.joining = ["--join", names, "-s", "broker.min.insync.replicas=2"]

    def metric(self, name, label=""):
        without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with without_proxy.open(f"http://127.0.0.1:{self.port + 1}/metrics", timeout=30) as answer:
            values = samples(answer.read().decode(), name, label)
        if not values:
            raise RuntimeError(f"{self.name} has no metric {name}")
        return values

    def unsettled_bytes(self):
        return int(sum(self.metric("corelog_unsettled_bytes")))

    def reuses_journals(self):
        """Whether each core has written more to its journal than a journal holds."""
        held = max(bytes_below(folder) for folder in glob.glob(os.path.join(glob.escape(self.dir), "journal", "*")))
        return min(self.metric("corelog_journal_bytes_total")) > held


class KafkaNode(Node, Kafka):
    """Broker and controller. Records are acknowledged from the page cache of two nodes."""

    # After a kill it reads through the logs of all partitions.
    ready_seconds = 300

    def __init__(self, options):
        super().__init__(options, "memory")
        self.settings = {
            # A deleted topic frees the disk before the next load, not a minute later.
            "log.segment.delete.delay.ms": "500",
            "log.initial.task.delay.ms": "1000",
            # The kernel sizes the socket buffers, as it does for corelog. The default is 100 KiB.
            "socket.send.buffer.bytes": "-1",
            "socket.receive.buffer.bytes": "-1",
        }

    def in_cluster(self, nodes):
        # The nodes share one machine's memory.
        self.heap = "2G"
        voters = [f"{number}@127.0.0.1:{node.port + 1}" for number, node in enumerate(nodes, 1)]
        self.settings |= {
            "node.id": str(1 + nodes.index(self)),
            "controller.quorum.voters": ",".join(voters),
            "default.replication.factor": str(NODES),
            "min.insync.replicas": "2",
            "offsets.topic.replication.factor": str(NODES),
            # A node that is back gets its partitions again, as soon as here.
            "leader.imbalance.check.interval.seconds": "5",
            "leader.imbalance.per.broker.percentage": "0",
        }

    def unsettled_bytes(self):
        """It writes each record once."""
        return 0


class Cluster:
    """`kind` is the class of its nodes. Their `numbers` decide their ports and folders."""

    def __init__(self, kind, options, numbers=range(NODES)):
        self.kind, self.name, self.binary, self.folder = kind, kind.name, options.binary, options.build
        self.nodes = [kind(self.of_node(kind, number, options)) for number in numbers]
        self.address = ",".join(node.bootstrap for node in self.nodes)

    def __enter__(self):
        try:
            self.start()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_):
        self.stop()

    @staticmethod
    def of_node(kind, number, options):
        build = os.path.join(options.build, f"cluster-{kind.__name__}-{number + 1}")
        os.makedirs(build, exist_ok=True)
        port = options.port + PORTS_OF_A_NODE * number
        return options_with(options, build=build, port=port)

    def start(self):
        """Forms it: no node is ready before all are there."""
        for node in self.nodes:
            if len(self.nodes) > 1:
                node.in_cluster(self.nodes)
            node.clear()
        for node in self.nodes:
            node.spawn()
        for node in self.nodes:
            node.wait_until_ready()

    def stop(self):
        running = [node for node in self.nodes if node.process]
        for node in running:
            node.process.send_signal(signal.SIGCONT)
            node.process.kill()
        for node in running:
            node.process.wait()
        for node in self.nodes:
            shutil.rmtree(node.dir, ignore_errors=True)
        if running:
            device.wait_until_idle(self.folder)

    def recover(self):
        """After a measurement that failed: all nodes run, and no topic is left."""
        for node in self.nodes:
            node.process.send_signal(signal.SIGCONT)
            if node.process.poll() is not None:
                node.spawn()
        for node in self.nodes:
            node.wait_until_ready()
        self.wait(self.is_healthy, "not healthy")
        for topic in json.loads(self.do("topic", "list", "--format", "json")):
            self.do("topic", "delete", topic["name"])
        self.wait_until_whole()
        device.wait_until_idle(self.folder)

    def native_address(self):
        return ",".join(node.native for node in self.nodes)

    def written_bytes(self):
        return sum(node.written_bytes() for node in self.nodes)

    def unsettled_bytes(self):
        return sum(node.unsettled_bytes() for node in self.nodes)

    def stored_bytes(self):
        return sum(node.stored_bytes() for node in self.nodes)

    def cpu_seconds(self):
        return sum(node.cpu_seconds() for node in self.nodes)

    def ask(self, *arguments):
        """Runs a command of corelog's on the cluster; gives its exit code and what it printed."""
        command = [self.binary, *arguments, "--bootstrap", self.address]
        done = subprocess.run(command, capture_output=True, text=True)
        return done.returncode, done.stdout + done.stderr

    def do(self, *arguments):
        code, said = self.ask(*arguments)
        if code:
            raise RuntimeError(f"{self.name}: {' '.join(arguments)}: {said.strip()[-500:]}")
        return said

    def health(self):
        """None while nobody answers."""
        code, said = self.ask("cluster", "health", "--format", "json")
        return json.loads(said) if code in (0, 1) else None

    def is_healthy(self):
        """Every node is there, and all copies are in sync."""
        health = self.health()
        return health is not None and health["healthy"] and len(health["nodes"]) == len(self.nodes)

    def wait_until_whole(self):
        """All copies are in sync, and each node leads its share."""
        self.wait(self.is_whole, "not whole")

    def is_whole(self):
        if not self.is_healthy():
            return False
        health = self.health()
        share = health["partitions"] // len(self.nodes)
        return all(node["leads"] >= 0.9 * share for node in health["nodes"])

    def has_copies(self, topic):
        """Whether each partition has one on each node."""
        return all(len(partition["in_sync"]) == len(self.nodes) for partition in self.partitions(topic))

    def serves(self, topic, replicas):
        """Whether each partition of a new topic has a leader that answers, and all its replicas in sync."""
        try:
            partitions = self.partitions(topic)
        except RuntimeError:
            return False
        ready = [part["high_watermark"] is not None and len(part["in_sync"]) == replicas for part in partitions]
        return bool(ready) and all(ready)

    def records(self, topic):
        return sum(partition["high_watermark"] for partition in self.partitions(topic))

    def partitions(self, topic):
        # While the partitions of a new topic start, a warning may follow the JSON.
        topics, _ = json.JSONDecoder().raw_decode(self.do("topic", "describe", topic, "--format", "json"))
        return topics[0]["partitions"]

    def wait(self, condition, otherwise):
        until = time.monotonic() + WHOLE_SECONDS
        while not condition():
            if time.monotonic() > until:
                raise RuntimeError(f"{self.name} is {otherwise} after {WHOLE_SECONDS} s: {self.health()}")
            # Each question takes time from those who are measured.
            time.sleep(0.25)

    def restart(self, node):
        """As an operator does it."""
        number = str(self.number(node))
        self.wait(lambda: self.ask("cluster", "may-stop", number)[0] == 0, "not ready for a restart")
        node.end()
        node.spawn()
        node.wait_until_ready()

    def number(self, node):
        """The node's id."""
        listed = json.loads(self.do("cluster", "info", "--format", "json"))
        return next(broker["id"] for broker in listed["brokers"] if broker["port"] == node.port)
