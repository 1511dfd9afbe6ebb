"""Requests for a partition: on its leader, on a follower, and on a node without a replica."""

import bodies
from batches import TIME, batch
from bodies import NO_TOPIC, fetch, list_offsets, produce
from probe import codes, until

ROLES = {"leader": 1, "follower": 2, "no replica": 3}
# What kafka-replica-verification calls itself. Any replica answers it.
DEBUGGING = -2


def with_second_leader(probe):
    """A partition on nodes 1 and 2 that node 2 has led before, so that there is an older epoch."""
    topic = probe.topic("orders", [2, 1])
    probe.allow_elections(topic[0])
    probe.insist("AlterPartitionReassignments", 1, bodies.reassign(topic, [1, 2]))
    until("the new order", lambda: probe.partitions(topic[0])[0]["ReplicaNodes"] == [1, 2])
    probe.send("ElectLeaders", 1, bodies.elect(topic))
    probe.settle(topic[0], [[1, 2]])
    probe.names.epoch = probe.partitions(topic[0])[0]["LeaderEpoch"]
    return topic


def writes(probe):
    topic = with_second_leader(probe)
    for role, node in ROLES.items():
        probe.ask_all("Produce", role, node, produce(topic))
    compacted = probe.topic("compacted", [1, 2], configs={"cleanup.policy": "compact", "max.message.bytes": "200"})
    refused = {
        "unknown topic": produce(NO_TOPIC),
        "unknown partition": produce(topic, partition=7),
        "acks 2": produce(topic, acks=2),
        "wrong checksum": produce(topic, batch()[:-2] + b"x\0"),
        "cut short": produce(topic, batch()[:-3]),
        "no batch": produce(topic, b""),
        "two batches": produce(topic, batch() + batch()),
        "from the future": produce(topic, batch(time=4 * TIME)),
        "too large": produce(compacted, batch(b"x" * 300)),
        "no key in a compacted topic": produce(compacted),
        "acks 0 on a follower": produce(topic, acks=0),
    }
    for case, body in refused.items():
        probe.ask_all("Produce", case, 2 if body["Acks"] == 0 else 1, body)
    for version in probe.versions("Produce"):
        producer = probe.insist("InitProducerId", 1, {"TransactionalId": None})["ProducerId"]
        steps = [("first", 1, 0), ("repeated", 1, 0), ("gap", 1, 5), ("older epoch", 0, 1), ("newer epoch, not from 0", 2, 1)]
        probe.names.opaque = frozenset({"BaseOffset"})
        for case, epoch, sequence in steps:
            body = produce(topic, batch(producer=(producer, epoch), sequence=sequence))
            probe.ask("Produce", f"idempotent, {case}", 1, body, version)


def reads(probe):
    topic = with_second_leader(probe)
    epoch = probe.names.epoch
    producer = probe.insist("InitProducerId", 1, {"TransactionalId": None})["ProducerId"]
    for place in range(3):
        probe.insist("Produce", 1, produce(topic, batch(time=TIME + place, producer=(producer, 0), sequence=place)))
    probe.insist("Fetch", 2, fetch(topic, 2, RackId="r2", MinBytes=1, MaxWaitMs=5000))
    until("the follower", lambda: high_watermark(probe.send("Fetch", 2, fetch(topic, RackId="r2"))) == 3)
    probe.ask_all("Fetch", "rack of the follower, on the leader", 1, fetch(topic, RackId="r2"), first=11)
    epochs = {"": -1, ", current epoch": epoch, ", older epoch": epoch - 1, ", newer epoch": epoch + 1}
    for role, node in ROLES.items():
        for words, known in epochs.items():
            probe.ask_all("Fetch", role + words, node, fetch(topic, epoch=known), first=9 if words else 0)
            probe.ask_all("ListOffsets", role + words, node, list_offsets(topic, epoch=known), first=4 if words else 0)
            wanted = [{"Partition": 0, "CurrentLeaderEpoch": known, "LeaderEpoch": epoch}]
            body = {"ReplicaId": -1, "Topics": [{"Topic": topic[0], "Partitions": wanted}]}
            probe.ask_all("OffsetForLeaderEpoch", role + words, node, body)
        probe.ask_all("Fetch", f"{role}, in its rack", node, fetch(topic, RackId=f"r{node}"), first=11)
        probe.ask_all("Fetch", f"{role}, debugging", node, fetch(topic, **bodies.as_replica(DEBUGGING)))
        probe.ask_all("ListOffsets", f"{role}, debugging", node, list_offsets(topic, ReplicaId=DEBUGGING))
        probe.ask_all("DescribeProducers", role, node, bodies.indexes(topic))
        probe.ask_all("DescribeLogDirs", role, node, {"Topics": [{"Topic": topic[0], "Partitions": [0]}]})
        probe.ask_all("Metadata", role, node, bodies.metadata(topic))
        probe.ask_all("DescribeTopicPartitions", role, node, {"Topics": [{"Name": topic[0]}]})
        [directory] = probe.insist("DescribeLogDirs", node, {"Topics": []})["Results"]
        for case, path in {"its directory": directory["LogDir"], "another directory": "/nowhere"}.items():
            body = {"Dirs": [{"Path": path, "Topics": [{"Name": topic[0], "Partitions": [0]}]}]}
            probe.ask_all("AlterReplicaLogDirs", f"{role}, {case}", node, body)
    edges(probe, topic)
    for role, node in ROLES.items():
        for case, offset in {"": 1, ", past the end": 9}.items():
            wanted = [{"Name": topic[0], "Partitions": [{"PartitionIndex": 0, "Offset": offset}]}]
            probe.ask_all("DeleteRecords", role + case, node, {"Topics": wanted, "TimeoutMs": 20_000})
    probe.ask_all("Fetch", "before the start", 1, fetch(topic))


def high_watermark(response):
    return codes(response) == {0} and response["Responses"][0]["Partitions"][0]["HighWatermark"]


def edges(probe, topic):
    fetches = {
        "at the end": fetch(topic, 3),
        "past the end": fetch(topic, 9),
        "committed": fetch(topic, IsolationLevel=1),
        "one byte": fetch(topic, MaxBytes=1),
        "unknown topic": fetch(NO_TOPIC),
        "unknown partition": fetch(topic, partition=7),
        "new session": fetch(topic, SessionEpoch=0),
        "unknown session": fetch(topic, SessionId=12345, SessionEpoch=1),
    }
    for case, body in fetches.items():
        # A leader says that an offset is out of range only once a quorum has confirmed it, and 6 until then.
        probe.ask_all("Fetch", case, 1, body, again=[6] if case == "past the end" else [])
    probe.ask_all("Fetch", "follower, in its rack, past the end", 2, fetch(topic, 9, RackId="r2"), first=11)
    for time in [TIME + 1, TIME + 9, -2, -3, -4, -5, -6, -7]:
        probe.ask_all("ListOffsets", f"time {time}", 1, list_offsets(topic, time))
    probe.ask_all("ListOffsets", "unknown partition", 1, list_offsets(topic, partition=7))
    probe.ask_all("DescribeProducers", "unknown partition", 1, bodies.indexes(topic, 7))


ALL = [writes, reads]
