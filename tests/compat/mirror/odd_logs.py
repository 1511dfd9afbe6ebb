"""Logs and offsets on which the clients of other mirrors have stalled, looped or crashed."""

import base64
import itertools
import pathlib
from concurrent.futures import ThreadPoolExecutor

import groups
import logs
from applications import producer_of, send
from batches import CONTROL
from clients import all_clients
from probe import WAIT_SECONDS, until

GAPS, LATE = "shop-gaps", "shop-late"
COMPACTED = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0"}
DAY_MS = "86400000"
LATE_START, LATE_COMMITTED, LATE_END = 1234, 1490, 1500
HIGH_EPOCH = 40


def write_late(kafka):
    """The log starts within a batch. Each client's group has committed a leader epoch that corelog is far from."""
    kafka.create(LATE)
    producer = producer_of(kafka, {"enable.idempotence": True, "batch.num.messages": 100})
    send(producer, [(LATE, 0, None, str(offset)) for offset in range(LATE_END)])
    topics = [{"Name": LATE, "Partitions": [{"PartitionIndex": 0, "Offset": LATE_START}]}]
    kafka.ask_leader("DeleteRecords", LATE, 0, {"Topics": topics, "TimeoutMs": 20_000}, 2)
    for client in all_clients(kafka.options.build):
        kafka.commit(f"app-late-{client.name}", LATE, LATE_COMMITTED, HIGH_EPOCH)


def wait_for_stored_start(kafka):
    """A Kafka that is killed before this checkpoint forgets a DeleteRecords. It writes the first one 30 s after its start."""
    files = [pathlib.Path(node.dir, "log-start-offset-checkpoint") for node in kafka.cluster.nodes]
    until("Kafka's checkpoints of the log start", lambda: all(f"{LATE} 0 {LATE_START}" in file.read_text() for file in files))


def read_late(side):
    members = {}
    try:
        for client in all_clients(side.options.build):
            group = f"app-late-{client.name}"
            until(f"the offset of {group}", lambda group=group: side.committed(group, LATE) == LATE_COMMITTED)
            kcat = ["kcat", "-b", side.bootstrap, "-q", "-u", "-G", group, LATE]
            with side.consumers():
                members[group] = groups.Member(kcat if client.name == "kcat" else groups.command(side, client.name, LATE, group, "range"))
        for group, member in members.items():
            until(f"{group} to reach the end", lambda member=member: member.check_runs() or str(LATE_END - 1) in member.seen)
            logs.assert_equal(group, [str(offset) for offset in range(LATE_COMMITTED, LATE_END)], member.seen)
    finally:
        for member in members.values():
            member.stop()


def has_all_shapes(batches):
    """An empty batch between two gaps, a control batch without its record, and a batch with only some of its records."""
    gaps = [one.offsets.stop < other.offsets.start for one, other in itertools.pairwise(batches)]
    return (
        any(before and after and not batch.records for before, batch, after in zip(gaps, batches[1:], gaps[1:]))
        and any(batch.attributes & CONTROL and not batch.records for batch in batches)
        and any(0 < batch.records < len(batch.offsets) for batch in batches)
    )


def write_gaps(kafka):
    """Lets Kafka's cleaner work, and then stops it. There is one replica, because each would be compacted in another way."""
    kafka.create(GAPS, replicas=1, configs={**COMPACTED, "min.insync.replicas": "1", "segment.ms": "100", "delete.retention.ms": "0"})
    plain, numbers = producer_of(kafka, {"linger.ms": 100}), itertools.count()

    def write(producer, *keys):
        send(producer, [(GAPS, 0, key, str(next(numbers))) for key in keys])

    write(plain, "replaced")
    write(plain, *[key for number in range(20) for key in ("replaced", f"kept-{number}")])
    # The cleaner keeps a producer's last batch, without records. That is a marker if a successor has aborted the transaction.
    for settings in [{"enable.idempotence": True}, {"transactional.id": "app-gaps"}]:
        producer, is_transactional = producer_of(kafka, settings), "transactional.id" in settings
        write(plain, "replaced")
        if is_transactional:
            producer.init_transactions(WAIT_SECONDS)
            producer.begin_transaction()
        write(producer, "replaced")
        if is_transactional:
            producer_of(kafka, settings).init_transactions(WAIT_SECONDS)

    def is_cleaned(key):
        write(plain, key)
        return has_all_shapes(logs.batches(kafka, GAPS, 0, *kafka.spans(GAPS)))

    # Later records only roll the segments. They have keys of their own, so the cleaner's last round removes nothing.
    write(plain, "replaced")
    until("Kafka's cleaner", lambda: is_cleaned(f"last-{next(numbers)}"))
    for key in ["min.compaction.lag.ms", "delete.retention.ms", "segment.ms"]:
        kafka.alter(GAPS, key, DAY_MS)


def read_gaps(kafka, side):
    """Every client reads the log in one fetch, and with one batch per fetch."""
    expected = [(record.offset, record.value) for record in logs.records(kafka, GAPS)]
    for limit in [1 << 20, 1]:
        with side.consumers({"max.partition.fetch.bytes": limit}), ThreadPoolExecutor() as pool:
            wanted = (side.bootstrap, GAPS, 0, "start", len(expected))
            reads = {client.name: pool.submit(client.consume, *wanted) for client in all_clients(side.options.build)}
        for name, read in reads.items():
            lines = [line.split("\t") for line in read.result()]
            found = [(int(fields[1]), base64.b64decode(fields[4])) for fields in lines]
            logs.assert_equal(f"{name} with fetches of {limit} bytes", expected, found)
