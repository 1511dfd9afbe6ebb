"""Reads and compares logs without any code of corelog: batches by raw fetches, and committed records by librdkafka."""

import itertools
import struct
from typing import NamedTuple

import bodies
from confluent_kafka import Consumer, KafkaError, TopicPartition
from probe import until

HEADER = struct.Struct(">qi9xhi16xq6xi")


class Batch(NamedTuple):
    offsets: range
    attributes: int
    producer: int
    records: int
    # All bytes behind the leader epoch, which each cluster sets for itself.
    content: bytes


class Record(NamedTuple):
    partition: int
    offset: int
    timestamp: int
    key: bytes
    value: bytes

    @classmethod
    def of(cls, message):
        return cls(message.partition(), message.offset(), message.timestamp()[1], message.key(), message.value())


def split(data):
    """A fetch may end within a batch."""
    at = 0
    while at + HEADER.size <= len(data):
        base, length, attributes, last_delta, producer, records = HEADER.unpack_from(data, at)
        if (end := at + 12 + length) <= len(data):
            yield Batch(range(base, base + last_delta + 1), attributes, producer, records, data[at + 16 : end])
        at = end


def batches(side, topic, partition, span):
    """Without fillers, which have neither records nor a producer."""
    found, offset = [], span.start

    def fetch():
        answer = side.ask_leader("Fetch", topic, partition, bodies.fetch((topic, None), offset, partition), 12)
        return list(split(answer["Responses"][0]["Partitions"][0]["Records"] or b""))

    while offset < span.stop:
        found += until(f"offset {offset} of {topic}/{partition} in {side.name}", fetch)
        assert found[-1].offsets.stop > offset, f"{side.name} answers a fetch of {topic}/{partition} at {offset} with {found[-1]}"
        offset = found[-1].offsets.stop
    return [batch for batch in found if batch.records or batch.producer >= 0]


def records(side, topic):
    """All committed records. It waits until no transaction is open."""
    spans = side.spans(topic)
    config = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True, "check.crcs": True}
    config |= {"isolation.level": "read_committed", "auto.offset.reset": "error", "fetch.wait.max.ms": 20}
    consumer = Consumer({"bootstrap.servers": side.cluster.bootstrap, **config})
    consumer.assign([TopicPartition(topic, partition, span.start) for partition, span in enumerate(spans)])
    found, unfinished = [], set(range(len(spans)))

    def read():
        while (message := consumer.poll(0.02)) is not None:
            if message.error() is None:
                found.append(Record.of(message))
                continue
            assert message.error().code() == KafkaError._PARTITION_EOF, f"{topic} in {side.name}: {message.error()}"
            if message.offset() >= spans[message.partition()].stop:
                unfinished.discard(message.partition())
        return not unfinished

    try:
        until(f"a consumer to reach the ends of {topic} in {side.name}, {spans}", read)
    finally:
        consumer.close()
    return sorted(found)


def assert_equal(what, expected, found):
    for one, other in itertools.zip_longest(expected, found):
        assert one == other, f"{what}: the first difference, with {len(expected)} expected and {len(found)} found:\n{one}\n{other}"


def wait_for_equal_spans(kafka, corelog, topic):
    try:
        until(f"equal starts and ends of {topic}", lambda: kafka.spans(topic) == corelog.spans(topic))
    except TimeoutError as error:
        raise TimeoutError(f"{error}: Kafka has {kafka.spans(topic)}, and corelog {corelog.spans(topic)}") from None


def compare(kafka, corelog, topic, returned):
    """Gives the number of equal batches.

    `returned` has the offsets that went from corelog to Kafka, by topic and partition. Only their committed records are equal.
    """
    count = 0
    assert_equal(f"records of {topic}", records(kafka, topic), records(corelog, topic))
    for partition, span in enumerate(kafka.spans(topic)):
        left_out = returned.get((topic, partition), ())
        theirs, ours = (
            [batch for batch in batches(side, topic, partition, span) if batch.offsets.start not in left_out] for side in (kafka, corelog)
        )
        assert_equal(f"batches of {topic}/{partition}", theirs, ours)
        count += len(ours)
    return count
