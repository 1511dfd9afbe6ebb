"""Clusters whose nodes serve the registry, and the mirror between two of them."""

import json
import subprocess

from rest import WAIT_SECONDS, Registry, until

from cluster import Cluster, Node, ports_from

TOPIC = "_schemas"
# The distance from a node's first port.
REGISTRY_PORT = 2
NODE_SETTINGS = ["log.journal_file_bytes=16MiB", "broker.log.cleaner.backoff.ms=1000", "broker.offsets.topic.num.partitions=1"]


def as_flags(flag, settings):
    return [word for setting in settings for word in (flag, setting)]


class RegistryNode(Node):
    """A node whose next start follows `has_registry`."""

    def __init__(self, folder, port, binary, node_id, settings):
        super().__init__(folder, port, binary, ["--node-id", str(node_id), *as_flags("-s", [*NODE_SETTINGS, *settings])])
        self.id, self.has_registry = node_id, True
        self.registry = self.connect()

    def connect(self):
        return Registry(self.port + REGISTRY_PORT)

    def command(self):
        listener = ["-s", f"registry.listen=127.0.0.1:{self.port + REGISTRY_PORT}"] if self.has_registry else []
        return [*super().command(), *listener]

    def kill(self):
        code = self.process.poll()
        assert code is None, f"node {self.id} has ended by itself with {code}; {self.said()}"
        super().kill()

    def close(self):
        self.registry.connection.close()
        super().kill()


class RegistryCluster(Cluster):
    """Nodes with the ids from 1 on, which are not started yet. The end of the check ends them."""

    def __init__(self, context, count, port_distance=0, settings=()):
        ports = ports_from(context.port + port_distance, count)
        nodes = [RegistryNode(context.folder, port, context.binary, at, settings) for at, port in enumerate(ports, 1)]
        super().__init__(nodes, context.binary)
        for node in self.nodes:
            node.join(",".join(node.name for node in self.nodes))
            context.cleanup.callback(node.close)

    @property
    def registry(self):
        """That of the first node."""
        return self.nodes[0].registry

    def start_and_heal(self):
        self.start()
        self.heal()

    def restart_all(self, *, has_registry=True):
        """Kills all nodes before it starts one, so that only the disks remember anything."""
        for node in self.nodes:
            node.kill()
            node.has_registry = has_registry
        self.start_and_heal()

    def attempt(self, *words, stdin=""):
        command = [self.binary, *words, "-b", self.bootstrap]
        return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=2 * WAIT_SECONDS, check=False)

    def run(self, *words, stdin=""):
        done = self.attempt(*words, stdin=stdin)
        assert done.returncode == 0, f"corelog {' '.join(words)}: {done.stdout}{done.stderr}"
        return done.stdout

    def partition(self):
        """Returns the row of `topic describe` for the registry's topic, once all replicas are in sync."""

        def healthy_row():
            row = json.loads(self.run("topic", "describe", TOPIC, "--format", "json"))[0]["partitions"][0]
            return row["leader"] in row["in_sync"] and len(row["in_sync"]) == len(row["replicas"]) and row

        return until("all replicas are in sync", healthy_row)

    def records(self):
        """Returns the key and value of each record in the registry's topic. A tombstone's value is empty."""
        return [tuple(line.split("\t")) for line in self.run("consume", TOPIC, "-e", "-f", r"%k\t%v\n").splitlines()]

    def write_topic(self, records):
        """Creates and fills the registry's topic, as another registry would."""
        self.run("topic", "create", TOPIC, "-p", "1", "-c", "cleanup.policy=compact")
        lines = "".join(f"{key}\t{value}\n" for key, value in records)
        self.run("produce", TOPIC, "-q", "--tombstone", "-f", r"%k\t%v\n", stdin=lines)


class Mirror:
    """The process `corelog mirror run` for the registry's topic."""

    def __init__(self, context, source, destination):
        self.destination = destination
        properties = context.folder / "source.properties"
        properties.write_text(f"bootstrap.servers={source.bootstrap}\n")
        self.source_flags = ["--source", str(properties)]

        command = [context.binary, "mirror", "run", *self.source_flags, "--topics", TOPIC, "-b", destination.bootstrap]
        with open(context.folder / "mirror.log", "a") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)
        context.cleanup.callback(self.kill)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def switch(self, command, *flags):
        self.destination.run("mirror", command, TOPIC, *flags, *self.source_flags, "--yes", "--timeout", f"{WAIT_SECONDS}s")

    def wait_for(self, schema_id):
        until(f"the destination serves the id {schema_id}", lambda: self.destination.registry.schema_of(schema_id))
