"""Requests of admin clients: topics, configs, reassignments and the cluster."""

import bodies
from batches import batch
from bodies import NO_TOPIC, alter, reassign
from probe import NODES, until

TOPIC, BROKER, GROUP = 2, 4, 32
THROTTLES = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"]


def only_configs(*names):
    def keep(response):
        for topic in response["Topics"]:
            if topic.get("Configs"):
                topic["Configs"] = [config for config in topic["Configs"] if config["Name"] in names]

    return keep


def topics(probe):
    topic = probe.topic("orders", [1, 2], [2, 3])
    assigned = {"NumPartitions": -1, "ReplicationFactor": -1}
    creations = {
        "new": {"Configs": [{"Name": "retention.ms", "Value": "5000"}]},
        "exists": {"Name": topic[0]},
        "bad name": {"Name": "a b"},
        "no partitions": {"NumPartitions": 0},
        "too many replicas": {"ReplicationFactor": 4},
        "unknown config": {"Configs": [{"Name": "no.such", "Value": "1"}]},
        "bad value": {"Configs": [{"Name": "retention.ms", "Value": "soon"}]},
        "unknown node": {**assigned, "Assignments": [{"PartitionIndex": 0, "BrokerIds": [9]}]},
        "a node twice": {**assigned, "Assignments": [{"PartitionIndex": 0, "BrokerIds": [1, 1]}]},
        "counts and an assignment": {"Assignments": [{"PartitionIndex": 0, "BrokerIds": [1]}]},
    }
    for case, given in creations.items():
        for version in probe.versions("CreateTopics"):
            body = {"Topics": [{"Name": probe.name("new"), "NumPartitions": 1, "ReplicationFactor": 1, **given}]}
            probe.ask("CreateTopics", case, 2, body, version, keep=only_configs("retention.ms", "cleanup.policy"))
    for case, count in {"fewer": 1, "as many": 2, "more, validate only": 3}.items():
        wanted = [{"Name": topic[0], "Count": count, "Assignments": None}]
        probe.ask_all("CreatePartitions", case, 2, {"Topics": wanted, "TimeoutMs": 20_000, "ValidateOnly": count > 2})
    for version in probe.versions("DeleteTopics"):
        name, _ = probe.topic("doomed", [1])
        body = {"TopicNames": [name], "Topics": [{"Name": name}], "TimeoutMs": 20_000}
        probe.ask("DeleteTopics", "by name", 2, body, version)
    for case, (_, id_) in {"by id": probe.topic("doomed", [1]), "unknown id": NO_TOPIC}.items():
        probe.ask("DeleteTopics", case, 2, {"Topics": [{"Name": None, "TopicId": id_}], "TimeoutMs": 20_000})
    for case, (_, id_) in {"by id": topic, "unknown id": NO_TOPIC}.items():
        probe.ask_all("Metadata", case, 1, {"Topics": [{"Name": None, "TopicId": id_}]}, first=12)
    probe.ask_all("Metadata", "bad name", 1, {"Topics": [{"Name": "a b"}]})
    probe.ask_all("Metadata", "unknown topic", 1, bodies.metadata(NO_TOPIC), first=4)
    operations = {"IncludeClusterAuthorizedOperations": True, "IncludeTopicAuthorizedOperations": True}
    probe.ask_all("Metadata", "operations", 1, {**bodies.metadata(topic), **operations}, first=8)
    probe.ask("DescribeTopicPartitions", "first page", 1, {"Topics": [{"Name": topic[0]}], "ResponsePartitionLimit": 1})
    cursor = {"TopicName": topic[0], "PartitionIndex": 1}
    probe.ask("DescribeTopicPartitions", "second page", 1, {"Topics": [{"Name": topic[0]}], "Cursor": cursor})


def configs(probe):
    name, _ = probe.topic("orders", [1, 2], configs={"retention.ms": "5000"})

    def describe(kind, name, keys):
        return {"Resources": [{"ResourceType": kind, "ResourceName": name, "ConfigurationKeys": keys}]}

    some = {**describe(TOPIC, name, ["retention.ms", "cleanup.policy", "no.such"]), "IncludeSynonyms": True}
    probe.ask_all("DescribeConfigs", "some of a topic", 3, some)
    probe.ask("DescribeConfigs", "all of a topic", 3, describe(TOPIC, name, None))
    probe.ask("DescribeConfigs", "all of a group", 3, describe(GROUP, "readers", None))
    probe.ask_all("DescribeConfigs", "unknown topic", 3, describe(TOPIC, "missing", None))
    for case, node in {"this broker": "3", "another broker": "1", "no number": "x", "all brokers": ""}.items():
        probe.ask_all("DescribeConfigs", case, 3, describe(BROKER, node, ["num.partitions", "log.cleanup.policy"]))
    changes = {
        "set": (TOPIC, name, "retention.ms", "6000"),
        "bad value": (TOPIC, name, "retention.ms", "soon"),
        "unknown config": (TOPIC, name, "no.such", "1"),
        "unknown topic": (TOPIC, "missing", "retention.ms", "1"),
        "read-only config": (BROKER, "3", "node.id", "7"),
    }
    for case, change in changes.items():
        probe.ask_all("IncrementalAlterConfigs", case, 3, body := alter(*change))
        del body["Resources"][0]["Configs"][0]["ConfigOperation"]
        probe.ask_all("AlterConfigs", case, 3, body)
    probe.ask_all("IncrementalAlterConfigs", "append", 3, alter(TOPIC, name, "cleanup.policy", "compact", 2))
    probe.ask_all("IncrementalAlterConfigs", "append to a number", 3, alter(TOPIC, name, "retention.ms", "1", 2))
    probe.ask("ListConfigResources", "brokers", 3, {"ResourceTypes": [BROKER]})


def reassignments(probe):
    topic = probe.topic("orders", [1, 2], configs={f"{side}.replication.throttled.replicas": "*" for side in ("leader", "follower")})
    refused = {"unknown node": [1, 9], "a node twice": [1, 1], "no nodes": [], "cancel nothing": None}
    for case, replicas in refused.items():
        probe.ask_all("AlterPartitionReassignments", case, 3, reassign(topic, replicas))
    probe.ask("AlterPartitionReassignments", "fixed factor", 3, reassign(topic, [1], AllowReplicationFactorChange=False))
    probe.ask_all("ElectLeaders", "not needed", 3, bodies.elect(topic))
    probe.ask_all("ElectLeaders", "unclean, not needed", 3, bodies.elect(topic, 1), first=1)
    # At this rate the new replica doesn't catch up while it is looked at.
    records = batch(b"x" * 500_000)
    for _ in range(16):
        probe.insist("Produce", 1, bodies.produce(topic, records))
    throttle(probe, "1000")
    probe.allow_elections(topic[0])
    probe.ask("AlterPartitionReassignments", "replace a follower", 3, reassign(topic, [1, 3]))
    for node in NODES:
        until("the move", lambda node=node: probe.send("ListPartitionReassignments", node, bodies.indexes(topic))["Topics"])
    probe.ask("ListPartitionReassignments", "moving", 2, bodies.indexes(topic))
    probe.ask_all("Metadata", "moving", 1, bodies.metadata(topic))
    probe.ask("DescribeTopicPartitions", "moving", 1, {"Topics": [{"Name": topic[0]}]})
    probe.tool("TopicCommand", "moving", "--describe", "--topic", topic[0], hidden=[(r"TopicId: \S+|Configs: .*", "")])
    throttle(probe, None)
    probe.settle(topic[0], [[1, 3]])
    probe.ask("ListPartitionReassignments", "moved", 2, bodies.indexes(topic))
    probe.ask_all("Produce", "former replica", 2, bodies.produce(topic))


def throttle(probe, rate):
    for node in NODES:
        for key in THROTTLES:
            probe.insist("IncrementalAlterConfigs", node, alter(BROKER, str(node), key, rate, int(rate is None)))


def without_roles(response):
    """Any node may be the controller, so all voters get one name. Its row is the one that comes first."""
    for topic in response["Topics"]:
        for partition in topic["Partitions"]:
            for voter in partition["CurrentVoters"]:
                voter["ReplicaId"] = 0 if voter["ReplicaId"] == partition["LeaderId"] else 9
            partition["LeaderId"] = min(partition["LeaderId"], 0)
    for listener in (listener for node in response.get("Nodes", []) for listener in node["Listeners"]):
        listener["Port"] = 0


def cluster(probe):
    software = {"ClientSoftwareName": "probe", "ClientSoftwareVersion": "1"}
    probe.ask_all("ApiVersions", "a client", 1, software)
    probe.ask_all("ApiVersions", "bad name", 1, {**software, "ClientSoftwareName": "a b"}, first=3)
    probe.ask_all("DescribeCluster", "brokers", 1, {"IncludeClusterAuthorizedOperations": True})
    probe.ask_all("DescribeCluster", "controllers", 1, {"EndpointType": 2}, first=1)
    probe.names.opaque = frozenset({"HighWatermark"})
    quorum = {"Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}]}
    for node in NODES:
        probe.ask_all("DescribeQuorum", f"node {node}", node, quorum, keep=without_roles)
    levels = {
        "present level": ("transaction.version", 2),
        "present level of groups": ("group.version", 1),
        "higher level": ("transaction.version", 9),
        "lower level": ("transaction.version", 1),
        "unknown feature": ("no.such", 1),
    }
    for case, (feature, level) in levels.items():
        probe.ask_all("UpdateFeatures", case, 1, {"FeatureUpdates": [{"Feature": feature, "MaxVersionLevel": level}]})


ALL = [topics, configs, reassignments, cluster]
