"""Kafka's own command-line tools."""

import itertools
import json
import subprocess
import threading

import bodies
from batches import TRANSACTIONAL, batch
from clients import java
from probe import WAIT_SECONDS, until

IDS = [(r"(?<![\w-])[\w-]{22}(?![\w-])", "ID")]
NUMBERS = [*IDS, (r"(?<![\w-])\d+", "N")]
REPORTS_MAX = 50
REASSIGN = "reassign.ReassignPartitionsCommand"
GROUPS = "consumer.group.ConsumerGroupCommand"


def file_of(probe, text):
    path = f"{probe.folder}/{probe.name('plan')}.json"
    with open(path, "w") as file:
        file.write(text)
    return path


def topic_tools(probe):
    topic = probe.topic("orders", [1, 2], configs={"retention.bytes": "1000000"})
    name, tool = topic[0], probe.tool
    for _ in range(3):
        probe.insist("Produce", 1, bodies.produce(topic))
    # Dots in a name make the tool warn of metrics, with either broker.
    tool("TopicCommand", "create", "--create", "--topic", probe.name("new"), "--replication-factor", "3")
    tool("TopicCommand", "exists", "--create", "--topic", name, hidden=[(r"(?<=topic command) : .*", "")])
    tool("TopicCommand", "describe", "--describe", "--topic", name, hidden=[*IDS, (r"(?<=Configs: ).*(retention.bytes=\d+).*", r"\1")])
    tool("TopicCommand", "unknown", "--describe", "--topic", "missing")
    tool("ConfigCommand", "alter", "--alter", "--topic", name, "--add-config", "retention.bytes=2000000")
    tool("ConfigCommand", "bad value", "--alter", "--topic", name, "--add-config", "retention.ms=soon")
    tool("GetOffsetShell", "latest", "--topic", name)
    trim = json.dumps({"version": 1, "partitions": [{"topic": name, "partition": 0, "offset": 1}]})
    tool("DeleteRecordsCommand", "trim", "--offset-json-file", file_of(probe, trim))
    sizes = [(r'"logDir":"[^"]*"', "DIR"), (r'"size":[1-9]\d*', "SIZE")]
    tool("LogDirsCommand", "describe", "--describe", "--topic-list", name, "--broker-list", "2", hidden=sizes)
    tool("LeaderElectionCommand", "not needed", "--election-type", "preferred", "--topic", name, "--partition", "0")
    group = probe.name("readers")
    probe.insist("OffsetCommit", probe.coordinator("group"), {"GroupId": group, "Topics": bodies.offsets(topic, 2)})
    tool(GROUPS, "describe", "--describe", "--group", group)
    tool(GROUPS, "reset", "--reset-offsets", "--group", group, "--topic", name, "--to-earliest", "--execute")
    tool(GROUPS, "delete", "--delete", "--group", group)
    verify_replicas(probe, topic)
    roll_back(probe, topic)


def verify_replicas(probe, topic):
    """The tool never ends. It reports a lag of 0 once all replicas have answered alike."""
    arguments = ["--broker-list", probe.address(1), "--topics-include", topic[0], "--time", "-2", "--report-interval-ms", "200"]
    command = java("org.apache.kafka.tools.ReplicaVerificationTool", *arguments, jars=probe.tools.class_path)
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        limit = threading.Timer(WAIT_SECONDS, process.kill)
        limit.start()
        line = ": no report"
        for line in itertools.islice((line for line in process.stdout if "max lag is" in line), REPORTS_MAX):
            if "max lag is 0 " in line:
                break
        limit.cancel()
        process.kill()
    probe.note("ReplicaVerificationTool", "in sync", {"report": probe.names.text(line.partition(": ")[2].partition(" at offset")[0])})


def roll_back(probe, topic):
    """The tool prints a plan for the way back, which names each replica's directory."""
    plan = json.dumps({"version": 1, "partitions": [{"topic": topic[0], "partition": 0, "replicas": [1, 3]}]})
    hidden = [(r'"log_dirs":\[[^]]*\]', "DIRS"), (r"directory to \S+", "directory to DIR")]
    for case, replicas in {"move": [1, 3], "roll back": [1, 2]}.items():
        probe.allow_elections(topic[0])
        file = ["--reassignment-json-file", file_of(probe, plan)]
        said = probe.tool(REASSIGN, case, "--execute", *file, hidden=hidden)
        probe.settle(topic[0], [replicas])
        until("the end of the move", lambda: not probe.send("ListPartitionReassignments", 1, bodies.indexes(topic))["Topics"])
        probe.tool(REASSIGN, f"{case}, verify", "--verify", *file)
        plan = next(line for line in said.splitlines() if line.startswith("{"))


def cluster_tools(probe):
    tool = probe.tool
    tool("MetadataQuorumCommand", "replication", "describe", "--replication", hidden=NUMBERS)
    tool("MetadataQuorumCommand", "status", "describe", "--status", hidden=[*NUMBERS, (r"(?<=CurrentVoters:).*", "")])
    tool("FeatureCommand", "describe", "describe", hidden=[(r" Epoch: \d+", "")])
    tool("FeatureCommand", "present level", "upgrade", "--feature", "transaction.version=2")
    tool("AclCommand", "list", "--list")
    topic, name = probe.topic("orders", [1, 2]), probe.name("copier")
    given = probe.insist("InitProducerId", probe.coordinator("transaction"), {"TransactionalId": name, "TransactionTimeoutMs": 120_000})
    records = batch(producer=(given["ProducerId"], given["ProducerEpoch"]), sequence=0, attributes=TRANSACTIONAL)
    probe.insist("Produce", 1, bodies.produce(topic, records, transaction=name))
    for role, node in {"leader": "1", "follower": "2"}.items():
        tool("TransactionsCommand", f"find-hanging on a {role}", "find-hanging", "--broker-id", node)
    tool("TransactionsCommand", "describe", "describe", "--transactional-id", name, hidden=NUMBERS)
    tool("TransactionsCommand", "producers", "describe-producers", "--topic", topic[0], "--partition", "0", hidden=NUMBERS)
    tool("TransactionsCommand", "terminate", "forceTerminateTransaction", "--transactionalId", name)


ALL = [topic_tools, cluster_tools]
