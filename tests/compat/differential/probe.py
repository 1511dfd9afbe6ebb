"""What scenarios talk to a cluster with. It sends requests, runs tools, and notes the answers that are compared."""

import copy
import itertools
import socket
import struct
import subprocess
import time

from clients import java
from normal import Names, facts, printed

NODES = (1, 2, 3)
ANSWER_SECONDS = 40
WAIT_SECONDS = 90
COORDINATOR_KINDS = {"group": 0, "transaction": 1}
# Names never repeat within a run, even if a scenario does.
SUFFIXES = itertools.count(1)


class Unanswered(dict):
    """Stands in for a response, and says what became of the connection."""


def until(what, look):
    """The first true value of `look`."""
    deadline = time.monotonic() + WAIT_SECONDS
    while not (found := look()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {WAIT_SECONDS} s for {what}")
        time.sleep(0.1)
    return found


def codes(response):
    """All error codes of a response."""
    if isinstance(response, list):
        return {code for item in response for code in codes(item)}
    if not isinstance(response, dict):
        return set()
    own = {value for name, value in response.items() if name.endswith("ErrorCode")}
    return own | codes(list(response.values()))


def is_fine(response):
    return not isinstance(response, Unanswered) and codes(response) <= {0}


class Tools:
    """Kafka's command-line tools, one after the other in one JVM."""

    def __init__(self, class_path):
        self.class_path, self.process = class_path, None

    def run(self, tool, arguments):
        if self.process is None:
            command = java("compat.Tools", jars=self.class_path)
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.process.stdin.write("\t".join([f"org.apache.kafka.tools.{tool}", *arguments]).encode() + b"\n")
        self.process.stdin.flush()
        code, size = map(int, self.process.stdout.readline().split())
        return code, self.process.stdout.read(size).decode()

    def close(self):
        if self.process:
            self.process.kill()
            self.process.wait()


class Probe:
    """One run of one scenario."""

    def __init__(self, cluster, apis, tools, folder):
        self.nodes = dict(zip(NODES, cluster.nodes))
        self.apis, self.tools, self.folder = apis, tools, folder
        self.names = Names(ports={node.port: number for number, node in self.nodes.items()})
        self.sockets, self.correlations = {}, itertools.count()
        self.answers, self.served = {}, {}
        # A node that runs, the leaders that the scenario relies on, and the partitions where they changed all the same.
        self.witness, self.expected, self.elections = 1, {}, []

    def close(self):
        for connection in self.sockets.values():
            connection.close()
        self.sockets.clear()

    def name(self, stem):
        return f"{stem}.u{next(SUFFIXES)}"

    def versions(self, api, first=0):
        return [version for version in self.apis[api].versions if version >= first]

    def clamp(self, api, version):
        versions = self.apis[api].versions
        return max(versions[0], min(versions[-1], version))

    def latest(self, api):
        """The latest version that this cluster serves."""
        if not self.served:
            listed = self.insist("ApiVersions", self.witness, {}, 0)["ApiKeys"]
            self.served = {found["ApiKey"]: found["MaxVersion"] for found in listed}
        return self.served[self.apis[api].key]

    def send(self, api, node, body, version=None):
        """A request whose answer is not compared, in the nearest version that exists."""
        version = self.latest(api) if version is None else version
        version, correlation = self.clamp(api, version), next(self.correlations)
        frame = self.apis[api].encode(version, correlation, body)
        try:
            if node not in self.sockets:
                self.sockets[node] = socket.create_connection(("127.0.0.1", self.nodes[node].port), ANSWER_SECONDS)
            self.sockets[node].sendall(struct.pack(">i", len(frame)) + frame)
            with self.sockets[node].makefile("rb") as source:
                if len(head := source.read(4)) < 4:
                    raise ConnectionResetError
                frame = source.read(struct.unpack(">i", head)[0])
        except OSError as error:
            if node in self.sockets:
                self.sockets.pop(node).close()
            return Unanswered(connection="silent" if isinstance(error, TimeoutError) else "closed")
        return self.apis[api].decode(version, correlation, frame)

    def insist(self, api, node, body, version=None):
        """Repeats a request until its answer has no error. It is not compared."""
        return until(f"{api} {body}", lambda: is_fine(found := self.send(api, node, body, version)) and found)

    def ask(self, api, case, node, body, version=99, again=(), keep=None):
        """A request whose answer is compared.

        It is repeated while the answer has one of the codes in `again`, which only say that it came too early. `keep`
        takes out of a copy of the response what other scenarios have left in the cluster.
        """
        version = self.clamp(api, version)
        [response] = until(
            f"{api}: {case}: an answer without {again}",
            lambda: not codes(found := self.send(api, node, body, version)) & set(again) and [found],
        )
        noted = response
        if not isinstance(response, Unanswered):
            noted = copy.deepcopy(response)
            if keep:
                keep(noted)
            noted = facts(self.apis[api].response, noted, version, self.names)
        self.note(api, case, noted, version)
        return response

    def ask_all(self, api, case, node, body, first=0, **more):
        """In every version from `first` on. `body` may be a function that makes one for each request."""
        for version in self.versions(api, first):
            self.ask(api, case, node, body() if callable(body) else body, version, **more)

    def note(self, api, case, found, version=0):
        """Of the same case in the same version, the first answer counts."""
        self.answers.setdefault((api, case), {}).setdefault(version, dict(found))

    def address(self, node):
        return self.nodes[node].bootstrap

    def tool(self, tool, case, *arguments, node=1, hidden=()):
        """Runs a tool, whose output is compared unless `case` is None. `hidden` has pairs of a pattern and its word."""
        code, output = self.tools.run(tool, ["--bootstrap-server", self.address(node), *arguments])
        if case:
            self.note(tool.rpartition(".")[2], case, printed(code, output, self.names, hidden))
        return output

    def partitions(self, topic, node=1):
        """What a node's Metadata says, in the order of the partitions."""
        found = self.send("Metadata", node, {"Topics": [{"Name": topic}], "AllowAutoTopicCreation": False})
        partitions = [partition for topic in found.get("Topics", []) for partition in topic["Partitions"]]
        return sorted(partitions, key=lambda partition: partition["PartitionIndex"])

    def settle(self, topic, replicas):
        """Waits until all nodes say that the partitions have these replicas in sync, and that the first ones lead."""

        def is_settled(node):
            found = [(p["LeaderId"], p["ReplicaNodes"], sorted(p["IsrNodes"])) for p in self.partitions(topic, node)]
            return found == [(nodes[0], nodes, sorted(nodes)) for nodes in replicas]

        until(f"{topic} on {replicas}", lambda: all(map(is_settled, NODES)))
        for index, nodes in enumerate(replicas):
            asked = [{"Name": topic, "Partitions": [{"PartitionIndex": index, "Timestamp": -1}]}]
            self.insist("ListOffsets", nodes[0], {"ReplicaId": -1, "Topics": asked})
        self.expect_no_elections(topic)

    def topic(self, stem, *replicas, configs=None):
        """Makes a topic with one partition for each list of nodes, and returns its name and id."""
        name = self.name(stem)
        topic = {
            "Name": name,
            "NumPartitions": -1,
            "ReplicationFactor": -1,
            "Assignments": [{"PartitionIndex": index, "BrokerIds": nodes} for index, nodes in enumerate(replicas)],
            "Configs": [{"Name": key, "Value": value} for key, value in (configs or {}).items()],
        }
        [made] = self.insist("CreateTopics", 1, {"Topics": [topic]})["Topics"]
        self.names.topics[made["TopicId"]] = name
        self.settle(name, replicas)
        return name, made["TopicId"]

    def coordinator(self, kind, key="any", node=1):
        """Internal topics have one partition here, so all keys of a kind have the same coordinator."""
        asked = {"KeyType": COORDINATOR_KINDS[kind], "CoordinatorKeys": [key]}
        return self.insist("FindCoordinator", node, asked)["Coordinators"][0]["NodeId"]

    def leaders(self):
        topics = self.send("Metadata", self.witness, {"Topics": None}).get("Topics", [])
        return {
            (topic["Name"], partition["PartitionIndex"]): (partition["LeaderId"], partition["LeaderEpoch"])
            for topic in topics
            for partition in topic["Partitions"]
        }

    def expect_no_elections(self, topic=None):
        """From now on, in one topic or in all."""
        self.expected |= {key: led for key, led in self.leaders().items() if topic in (None, key[0])}

    def allow_elections(self, topic=None):
        """From now on, in one topic or in all. Elections that came before are noted in `elections`."""
        now = self.leaders()
        for key in [key for key in self.expected if topic in (None, key[0])]:
            if (led := self.expected.pop(key)) != now.get(key, led):
                self.elections.append(key)
