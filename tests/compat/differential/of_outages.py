"""One node is killed, and then starts while no other node runs."""

import time

import bodies
from of_groups import LOADING, join
from probe import NODES, Unanswered, codes, until

from broker import Kafka

# How long a node without a quorum is watched. Kafka's JVM needs longer to get as far as it can.
KAFKA_STARTING_SECONDS, CORELOG_STARTING_SECONDS = 25, 3


def outages(probe):
    down = probe.coordinator("group")
    one, other = (node for node in NODES if node != down)
    probe.names.nodes = {down: "down", one: "one", other: "other"}
    probe.names.opaque = frozenset({"Rack"})
    # Which of the two others takes over is not compared, so the partition that changes its leader is not shown.
    followed = probe.topic("followed", [one, other, down])
    strict = probe.topic("strict", [one, other, down], configs={"min.insync.replicas": "3"})
    lone, pair, led = probe.topic("lone", [down]), probe.topic("pair", [one, down]), probe.topic("led", [down, one, other])
    group = probe.name("readers")
    joined = probe.insist("JoinGroup", down, join(group), version=3)
    member = {"GroupId": group, "MemberId": joined["MemberId"], "GenerationId": joined["GenerationId"]}
    probe.insist("SyncGroup", down, {**member, "Assignments": [{"MemberId": joined["MemberId"], "Assignment": b"yours"}]}, 3)
    probe.allow_elections()
    probe.witness = one
    probe.nodes[down].kill()

    def has_noticed(node):
        leaders = [probe.partitions(topic[0], node)[0]["LeaderId"] for topic in (lone, led)]
        in_sync = [down in probe.partitions(topic[0], node)[0]["IsrNodes"] for topic in (followed, strict)]
        return leaders[0] == -1 and leaders[1] in (one, other) and not any(in_sync)

    until("the others to notice", lambda: has_noticed(one) and has_noticed(other))
    # Both list a lost node for a while, and Kafka names it as a leader meanwhile.
    until("the node to leave the list", lambda: len(probe.send("Metadata", one, bodies.metadata(led)).get("Brokers", [])) == 2)
    # In corelog one of two replicas is no quorum, so the leader resigns a moment later.
    if not isinstance(probe.nodes[one], Kafka):
        until("the leader to resign", lambda: codes(probe.send("ListOffsets", one, bodies.list_offsets(pair))) == {6})
    probe.expect_no_elections(followed[0])
    probe.expect_no_elections(strict[0])
    with_one_down(probe, one, {"followed": followed, "strict": strict, "lone": lone, "pair": pair})
    probe.ask_all("DescribeCluster", "a node is down", one, {"IncludeFencedBrokers": True})
    for case, count in {"three replicas": 3, "two replicas": 2}.items():
        body = {"Topics": [{"Name": probe.name("new"), "NumPartitions": 1, "ReplicationFactor": count}], "validateOnly": True}
        probe.ask("CreateTopics", f"a node is down, {case}", one, body, 4)
    node = until("the next coordinator", lambda: (found := probe.coordinator("group", node=one)) != down and found)
    probe.insist("OffsetFetch", node, bodies.offset_fetch(group, followed))
    probe.ask_all("Heartbeat", "the next coordinator", node, member, again=LOADING)
    probe.allow_elections()
    starting(probe, down, [one, other])


def with_one_down(probe, node, topics):
    for case, topic in topics.items():
        case = f"a node is down, {case}"
        probe.ask_all("Metadata", case, node, bodies.metadata(topic))
        probe.ask_all("DescribeTopicPartitions", case, node, {"Topics": [{"Name": topic[0]}]})
        probe.ask_all("ListOffsets", case, node, bodies.list_offsets(topic))
        probe.ask_all("Fetch", case, node, bodies.fetch(topic))
        probe.ask_all("Produce", case, node, bodies.produce(topic))
    probe.ask_all("ElectLeaders", "a node is down, preferred", node, bodies.elect(topics["lone"]))


def starting(probe, node, others):
    """A client must not learn from a starting node that the cluster has no other nodes, or no topics."""
    for other in others:
        probe.nodes[other].kill()
    probe.nodes[node].spawn()
    seen = set()
    deadline = time.monotonic() + (KAFKA_STARTING_SECONDS if isinstance(probe.nodes[node], Kafka) else CORELOG_STARTING_SECONDS)
    while time.monotonic() < deadline:
        probe.close()
        found = probe.send("Metadata", node, {"Topics": None})
        seen.add(found["connection"] if isinstance(found, Unanswered) else "answered")
        time.sleep(0.1)
    probe.note("Metadata", "a node starts without a quorum", {"seen": ",".join(sorted(seen))})


ALL = [outages]
