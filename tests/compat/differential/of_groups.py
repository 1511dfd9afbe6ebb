"""Groups of each kind, from the first member to their deletion: on the coordinator, and on another node."""

import struct

import bodies
from bodies import NO_TOPIC, offset_fetch, offsets, share_fetch
from of_admin import GROUP
from of_partitions import ROLES
from probe import NODES, until

# A coordinator loads. Or, on a busy machine, its followers have not confirmed it lately, and it answers no reads.
NOT_COORDINATOR = 16
LOADING = [14, NOT_COORDINATOR]
ACCEPT, RELEASE = 1, 2


def coordinators(probe, kind):
    """The coordinator, and another node."""
    node = probe.coordinator(kind)
    return node, next(other for other in NODES if other != node)


def only(group):
    def keep(response):
        response["Groups"] = [found for found in response["Groups"] if found["GroupId"] == group]

    return keep


def on_both(probe, nodes, version):
    """Asks the other node first, because the coordinator's answer may change the state."""

    def ask(api, case, body, again=LOADING, **more):
        early = set(again) - {NOT_COORDINATOR}
        probe.ask(api, f"{case}, not the coordinator", nodes[1], body, version, again=early, **more)
        return probe.ask(api, case, nodes[0], body, version, again=again, **more)

    return ask


def subscription(topic):
    return struct.pack(">hih", 0, 1, len(topic[0])) + topic[0].encode() + struct.pack(">i", -1)


def join(group, member="", metadata=b"", **more):
    timeouts = {"SessionTimeoutMs": 120_000, "RebalanceTimeoutMs": 120_000}
    protocols = [{"Name": "range", "Metadata": metadata}]
    return {"GroupId": group, "MemberId": member, "ProtocolType": "consumer", "Protocols": protocols, **timeouts, **more}


def classic_groups(probe):
    nodes, topic = coordinators(probe, "group"), probe.topic("orders", [1, 2])
    # These bytes hold the length of a name that differs between runs.
    probe.names.opaque = frozenset({"Metadata", "MemberMetadata"})
    probe.names.nodes = {nodes[0]: "the coordinator"}
    for node, role in zip(nodes, ["the coordinator", "another node"]):
        probe.ask_all("FindCoordinator", f"group, on {role}", node, {"Key": "g", "CoordinatorKeys": ["g"]})
    for version in range(11):
        classic_group(probe, on_both(probe, nodes, version), nodes[0], topic, version)


def classic_group(probe, ask, node, topic, version):
    group, metadata = probe.name("readers"), subscription(topic)
    ask("JoinGroup", "short session", join(group, SessionTimeoutMs=1))
    ask("JoinGroup", "unknown member", join(group, "nobody"))
    joined = ask("JoinGroup", "first", join(group, metadata=metadata))
    if joined["ErrorCode"] == 79:
        joined = probe.ask("JoinGroup", "with its id", node, join(group, joined["MemberId"], metadata), version, again=LOADING)
    me = {"GroupId": group, "MemberId": joined["MemberId"]}
    member = {**me, "GenerationId": joined["GenerationId"]}
    ask("JoinGroup", "another protocol", join(group, ProtocolType="connect"))
    assignments = [{"MemberId": me["MemberId"], "Assignment": b"yours"}]
    sync = {**member, "ProtocolType": "consumer", "ProtocolName": "range", "Assignments": assignments}
    ask("SyncGroup", "old generation", {**sync, "GenerationId": 0})
    ask("SyncGroup", "leader", sync)
    commit = {**me, "GenerationIdOrMemberEpoch": joined["GenerationId"], "Topics": offsets(topic)}
    steps = [
        ("Heartbeat", "member", member),
        ("Heartbeat", "old generation", {**member, "GenerationId": 0}),
        ("Heartbeat", "unknown member", {**member, "MemberId": "nobody"}),
        ("OffsetFetch", "nothing committed", offset_fetch(group, topic)),
        ("OffsetCommit", "member", commit),
        ("OffsetCommit", "old generation", {**commit, "GenerationIdOrMemberEpoch": 0}),
        ("OffsetCommit", "outsider", {"GroupId": group, "Topics": offsets(topic)}),
        ("OffsetCommit", "unknown topic", {**commit, "Topics": offsets(NO_TOPIC)}),
        ("OffsetCommit", "long metadata", {**commit, "Topics": offsets(topic, CommittedMetadata="x" * 5000)}),
        ("OffsetFetch", "committed", offset_fetch(group, topic)),
        ("DescribeGroups", "stable", {"Groups": [group], "IncludeAuthorizedOperations": True}),
        ("ConsumerGroupDescribe", "classic group", {"GroupIds": [group]}),
        ("OffsetDelete", "subscribed", delete := {"GroupId": group, "Topics": [{"Name": topic[0], "Partitions": [{}]}]}),
        ("DeleteGroups", "not empty", {"GroupsNames": [group]}),
        ("LeaveGroup", "unknown member", {**me, "MemberId": "nobody", "Members": [{"MemberId": "nobody"}]}),
        ("LeaveGroup", "member", {**me, "Members": [{"MemberId": me["MemberId"]}]}),
        ("DescribeGroups", "empty", {"Groups": [group]}),
    ]
    for step in steps:
        ask(*step)
    ask("ListGroups", "empty", {}, keep=only(group))
    ask("OffsetDelete", "empty", delete)
    ask("DeleteGroups", "empty", {"GroupsNames": [group]})
    ask("DescribeGroups", "deleted", {"Groups": [group]})


def assigned(probe, api, node, member, version, has_all):
    """Sends heartbeats until one brings the assignment. How many it takes is not compared."""
    state = dict(member)

    def beat():
        found = probe.insist(api, node, state, version)
        state["MemberEpoch"] = found["MemberEpoch"]
        return has_all(found)

    until(f"an assignment by {api}", beat)
    return state


def has_partitions(found):
    return found["Assignment"] and found["Assignment"]["TopicPartitions"]


def forget_assignment(response):
    """The first heartbeat may bring the assignment or not."""
    for name in ["Assignment", "ActiveTasks", "StandbyTasks", "WarmupTasks", "Status"]:
        response.pop(name, None)


EPOCHS = frozenset({"MemberEpoch", "GroupEpoch", "AssignmentEpoch", "EndpointInformationEpoch"})


def consumer_groups(probe):
    nodes, topic = coordinators(probe, "group"), probe.topic("orders", [1, 2])
    probe.names.opaque = EPOCHS
    api = "ConsumerGroupHeartbeat"
    for version in probe.versions(api):
        ask, group = on_both(probe, nodes, version), probe.name("readers")
        me = {"GroupId": group, "MemberId": "member", "MemberEpoch": 0}
        first = {**me, "RebalanceTimeoutMs": 120_000, "SubscribedTopicNames": [topic[0]], "TopicPartitions": []}
        ask(api, "unknown assignor", {**first, "ServerAssignor": "no.such"})
        ask(api, "no subscription", {**first, "SubscribedTopicNames": None})
        ask(api, "unknown group", {**me, "MemberEpoch": 5})
        ask(api, "join", first, keep=forget_assignment)
        me = assigned(probe, api, nodes[0], first, version, has_partitions)
        me = {key: me[key] for key in ["GroupId", "MemberId", "MemberEpoch"]}
        probe.insist(api, nodes[0], {**me, "TopicPartitions": [{"TopicId": topic[1], "Partitions": [0]}]}, version)
        ask(api, "steady", me)
        ask(api, "unknown member", {**me, "MemberId": "nobody"})
        ask(api, "epoch from the future", {**me, "MemberEpoch": 99})
        ask("ConsumerGroupDescribe", "stable", {"GroupIds": [group], "IncludeAuthorizedOperations": True})
        ask("ShareGroupDescribe", "consumer group", {"GroupIds": [group]})
        commit = {"GroupId": group, "MemberId": "member", "Topics": offsets(topic)}
        for case, epoch in {"member": me["MemberEpoch"], "epoch from the future": 99}.items():
            body = {**commit, "GenerationIdOrMemberEpoch": epoch}
            probe.ask_all("OffsetCommit", f"consumer group, {case}", nodes[0], body, again=LOADING)
        probe.ask_all("ListGroups", "consumer group", nodes[0], {}, again=LOADING, keep=only(group))
        probe.ask_all("DescribeGroups", "consumer group", nodes[0], {"Groups": [group]}, again=LOADING)
        ask(api, "leave", {**me, "MemberEpoch": -1})


def share_groups(probe):
    nodes = coordinators(probe, "group")
    probe.names.opaque = EPOCHS
    for version in (0, 1, 2):
        topic, group = probe.topic("orders", [1, 2]), probe.name("workers")
        ask = on_both(probe, nodes, version)
        for _ in range(2):
            probe.insist("Produce", 1, bodies.produce(topic))
        probe.insist("IncrementalAlterConfigs", 1, bodies.alter(GROUP, group, "share.auto.offset.reset", "earliest"))
        first = {"GroupId": group, "MemberId": "member", "MemberEpoch": 0, "SubscribedTopicNames": [topic[0]]}
        ask("ShareGroupHeartbeat", "join", first, keep=forget_assignment)
        me = assigned(probe, "ShareGroupHeartbeat", nodes[0], first, version, has_partitions)
        ask("ShareGroupHeartbeat", "unknown member", {**me, "MemberId": "nobody"})
        ask("ShareGroupDescribe", "stable", {"GroupIds": [group]})
        share_session(probe, group, topic, version)
        described = {"Groups": [{"GroupId": group, "Topics": [{"TopicName": topic[0], "Partitions": [0]}]}]}
        moved = {"GroupId": group, "Topics": [{"TopicName": topic[0], "Partitions": [{"StartOffset": 1}]}]}
        deleted = {"GroupId": group, "Topics": [{"TopicName": topic[0]}]}
        ask("AlterShareGroupOffsets", "not empty", moved)
        ask("DeleteShareGroupOffsets", "not empty", deleted)
        ask("ShareGroupHeartbeat", "leave", {**me, "MemberEpoch": -1, "SubscribedTopicNames": None})
        ask("AlterShareGroupOffsets", "empty", moved)
        ask("DescribeShareGroupOffsets", "altered", described)
        ask("DeleteShareGroupOffsets", "empty", deleted)


def share_session(probe, group, topic, version):
    def ask(api, case, node, body):
        return probe.ask(api, case, node, body, version)

    def acknowledge(epoch, offset, kind):
        body = share_fetch(group, topic, epoch, [{"FirstOffset": offset, "LastOffset": offset, "AcknowledgeTypes": [kind]}])
        return {key: body[key] for key in ["GroupId", "MemberId", "ShareSessionEpoch", "Topics"]}

    for role, node in list(ROLES.items())[1:]:
        ask("ShareFetch", role, node, share_fetch(group, topic, 0))
        ask("ShareAcknowledge", role, node, acknowledge(1, 0, ACCEPT))
    ask("ShareFetch", "no session", 1, share_fetch(group, topic, 3))
    ask("ShareFetch", "leader", 1, {**share_fetch(group, topic, 0), "MaxWaitMs": 20_000})
    ask("ShareAcknowledge", "accept", 1, acknowledge(1, 0, ACCEPT))
    ask("ShareAcknowledge", "not acquired", 1, acknowledge(2, 7, ACCEPT))
    ask("ShareAcknowledge", "release", 1, acknowledge(3, 1, RELEASE))
    ask("ShareFetch", "again", 1, {**share_fetch(group, topic, 4), "MaxWaitMs": 20_000})
    ask("ShareFetch", "wrong epoch", 1, share_fetch(group, topic, 9))
    ask("ShareAcknowledge", "close", 1, acknowledge(-1, 1, ACCEPT))


def streams_groups(probe):
    nodes, topic = coordinators(probe, "group"), probe.topic("orders", [1, 2])
    probe.names.opaque = EPOCHS
    api = "StreamsGroupHeartbeat"
    for version in probe.versions(api):
        ask, group = on_both(probe, nodes, version), probe.name("app")
        me = {"GroupId": group, "MemberId": "member", "MemberEpoch": 0}
        tasks = {"ActiveTasks": [], "StandbyTasks": [], "WarmupTasks": []}
        topology = {"Subtopologies": [{"SubtopologyId": "0", "SourceTopics": [topic[0]]}]}
        first = {**me, **tasks, "RebalanceTimeoutMs": 120_000, "Topology": topology, "ProcessId": "process"}
        ask(api, "no topology", {**first, "Topology": None})
        joined = ask(api, "join", first, keep=forget_assignment)
        me["MemberEpoch"] = joined["MemberEpoch"]
        if not joined["ActiveTasks"]:
            me = assigned(probe, api, nodes[0], me, version, lambda found: found["ActiveTasks"])
        probe.insist(api, nodes[0], {**me, **tasks, "ActiveTasks": [{"SubtopologyId": "0", "Partitions": [0]}]}, version)
        ask(api, "steady", me)
        ask(api, "unknown member", {**me, "MemberId": "nobody"})
        ask("StreamsGroupDescribe", "stable", {"GroupIds": [group]})
        ask(api, "leave", {**me, "MemberEpoch": -1})


ALL = [classic_groups, consumer_groups, share_groups, streams_groups]
