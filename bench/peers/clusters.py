"""Clusters of three nodes on loopback. Topics have three copies, and `min.insync.replicas` is 2."""

import argparse
import json
import os
import shutil
import signal
import subprocess
import time

from brokers import SETTLE_SECONDS, Corelog, Kafka

NODES = 3
PORTS_OF_A_NODE = 10
WHOLE_SECONDS = 300


class CorelogNode(Corelog):
    """Every record is flushed by two nodes before it is acknowledged.

    It has two cores, as a node of Kafka has: with one, all three nodes would be pinned to the same CPU.
    """

    def __init__(self, options):
        super().__init__(options, "disk")
        self.peers = f"127.0.0.1:{self.port + 2}"
        self.joining = []
        self.settings = []

    def command(self):
        return self.serve("2", "--listen-native", "off", "--listen-peers", self.peers, *self.joining, *self.settings)

    def in_cluster(self, nodes):
        names = ",".join(node.peers for node in nodes)
        self.joining = ["--join", names, "-s", "broker.min.insync.replicas=2"]


class KafkaNode(Kafka):
    """Broker and controller. Records are acknowledged from the page cache of two nodes."""

    # After a kill it reads through the logs of all partitions.
    ready_seconds = 300

    def __init__(self, options):
        super().__init__(options, "memory")

    def in_cluster(self, nodes):
        voters = [f"{number}@127.0.0.1:{node.port + 1}" for number, node in enumerate(nodes, 1)]
        self.settings = {
            "node.id": str(1 + nodes.index(self)),
            "controller.quorum.voters": ",".join(voters),
            "default.replication.factor": str(NODES),
            "min.insync.replicas": "2",
            "offsets.topic.replication.factor": str(NODES),
            # A node that is back gets its partitions again, as soon as here.
            "leader.imbalance.check.interval.seconds": "5",
            "leader.imbalance.per.broker.percentage": "0",
        }


class Cluster:
    """`kind` is the class of its nodes."""

    def __init__(self, kind, options):
        self.name, self.binary = kind.name, options.binary
        self.nodes = [kind(self.of_node(kind, number, options)) for number in range(NODES)]
        self.address = ",".join(f"127.0.0.1:{node.port}" for node in self.nodes)

    @staticmethod
    def of_node(kind, number, options):
        build = os.path.join(options.build, f"cluster-{kind.__name__}-{number + 1}")
        os.makedirs(build, exist_ok=True)
        port = options.port + PORTS_OF_A_NODE * number
        return argparse.Namespace(**{**vars(options), "build": build, "port": port})

    def start(self):
        """Founds it: no node is ready before all are there."""
        for node in self.nodes:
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
        os.sync()
        time.sleep(SETTLE_SECONDS)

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

    def partitions(self, topic):
        return json.loads(self.do("topic", "describe", topic, "--format", "json"))[0]["partitions"]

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
