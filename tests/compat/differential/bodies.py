"""Bodies of the requests that several scenarios send. A topic is a pair of its name and its id."""

from batches import batch

NO_TOPIC = ("missing", bytes(range(1, 17)))


def produce(topic, records=None, partition=0, acks=-1, transaction=None):
    data = [{"Index": partition, "Records": batch() if records is None else records}]
    topics = [{"Name": topic[0], "TopicId": topic[1], "PartitionData": data}]
    return {"TransactionalId": transaction, "Acks": acks, "TimeoutMs": 20_000, "TopicData": topics}


def fetch(topic, offset=0, partition=0, epoch=-1, **more):
    wanted = {"Partition": partition, "CurrentLeaderEpoch": epoch, "FetchOffset": offset, "PartitionMaxBytes": 1 << 20}
    return {"Topics": [{"Topic": topic[0], "TopicId": topic[1], "Partitions": [wanted]}], **more}


def as_replica(replica):
    return {"ReplicaId": replica, "ReplicaState": {"ReplicaId": replica}}


def list_offsets(topic, time=-1, partition=0, epoch=-1, **more):
    wanted = {"PartitionIndex": partition, "CurrentLeaderEpoch": epoch, "Timestamp": time}
    return {"ReplicaId": -1, "TimeoutMs": 20_000, "Topics": [{"Name": topic[0], "Partitions": [wanted]}], **more}


def metadata(*topics):
    return {"Topics": [{"Name": topic[0]} for topic in topics], "AllowAutoTopicCreation": False}


def indexes(topic, partition=0):
    return {"Topics": [{"Name": topic[0], "PartitionIndexes": [partition]}]}


def reassign(topic, replicas, **more):
    return {"Topics": [{"Name": topic[0], "Partitions": [{"PartitionIndex": 0, "Replicas": replicas}]}], **more}


def elect(topic, kind=0):
    return {"ElectionType": kind, "TopicPartitions": [{"Topic": topic[0], "Partitions": [0]}]}


def alter(kind, name, key, value, operation=0):
    configs = [{"Name": key, "Value": value, "ConfigOperation": operation}]
    return {"Resources": [{"ResourceType": kind, "ResourceName": name, "Configs": configs}]}


def offsets(topic, offset=1, **more):
    partitions = [{"PartitionIndex": 0, "CommittedOffset": offset, "CommittedMetadata": "note", **more}]
    return [{"Name": topic[0], "TopicId": topic[1], "Partitions": partitions}]


def offset_fetch(group, topic, **more):
    wanted = {"Name": topic[0], "PartitionIndexes": [0]}
    groups = [{"GroupId": group, "Topics": [{**wanted, "TopicId": topic[1]}]}]
    return {"GroupId": group, "Topics": [wanted], "Groups": groups, **more}


def share_fetch(group, topic, epoch, acknowledged=(), member="member"):
    topics = [{"TopicId": topic[1], "Partitions": [{"PartitionIndex": 0, "AcknowledgementBatches": list(acknowledged)}]}]
    limits = {"MaxWaitMs": 200, "MinBytes": 1, "MaxRecords": 10, "BatchSize": 10}
    return {"GroupId": group, "MemberId": member, "ShareSessionEpoch": epoch, "Topics": topics, **limits}
