"""Writes records whose offsets and outcomes are known, and compares what real consumers read with them."""

import base64
import os
import subprocess
import sys
import threading
import time
from typing import NamedTuple

from clients import HERE, java
from confluent_kafka import Producer

TOPIC = "orders"
PARTITIONS = range(2)
WAIT_SECONDS = 120
# The time for one partition includes the outages, and the starts of the other consumers.
READ_SECONDS = 300
# Each client's command, the variable that names its settings, and its settings for timeouts and read-ahead.
CLIENTS = {
    "java": (java("compat.Compat"), "COMPAT_JAVA_CONFIG", f"default.api.timeout.ms={READ_SECONDS * 1000}\n"),
    "librdkafka": (
        [sys.executable, "-B", f"{HERE}/python/compat.py"],
        "KCAT_CONFIG",
        "queued.min.messages=100\nfetch.queue.backoff.ms=5\ncheck.crcs=true\n",
    ),
}


class Record(NamedTuple):
    partition: int
    offset: int
    timestamp: int
    value: bytes
    is_aborted: bool

    def line(self):
        """Returns the record as the consumers print it."""
        return f"{self.partition}\t{self.offset}\t{self.timestamp}\t-\t{base64.b64encode(self.value).decode()}\t-\n"


class Writer:
    """A plain and a transactional producer, and the records that were acknowledged to them."""

    def __init__(self, bootstrap):
        settings = {"bootstrap.servers": bootstrap, "batch.size": 32768, "reconnect.backoff.max.ms": 500, "log_level": 2}
        self.plain = Producer({**settings, "enable.idempotence": True, "compression.type": "lz4"})
        self.transactional = Producer({**settings, "transactional.id": "writer", "transaction.timeout.ms": 600_000})
        self.transactional.init_transactions(WAIT_SECONDS)
        self.records = []

    def send(self, producer, is_aborted=False):
        """Writes 100 kB to each partition, and waits for the acknowledgements."""
        reports = []
        for partition in [*PARTITIONS] * 100:
            # A search by time also finds markers, which have the broker's time. So these times are real too.
            place = {"partition": partition, "timestamp": time.time_ns() // 1_000_000}
            producer.produce(TOPIC, os.urandom(1000), **place, on_delivery=lambda *report: reports.append(report))
        assert producer.flush(WAIT_SECONDS) == 0, "records were not acknowledged"
        for error, sent in reports:
            assert error is None, error
            self.records.append(Record(sent.partition(), sent.offset(), sent.timestamp()[1], sent.value(), is_aborted))

    def write_transactions(self, count):
        """Aborts every second transaction. Each is larger than an object, and has plain records in its middle."""
        for number in range(count):
            is_aborted = number % 2 == 0
            self.transactional.begin_transaction()
            self.send(self.transactional, is_aborted)
            self.send(self.plain)
            self.send(self.transactional, is_aborted)
            end = self.transactional.abort_transaction if is_aborted else self.transactional.commit_transaction
            end(WAIT_SECONDS)


class Reader:
    """A consumer process that reads `records`, partition by partition. It pauses when nobody takes its output."""

    def __init__(self, folder, bootstrap, client, isolation, records, since=None):
        self.name = f"{client}-{isolation}"
        visible = [record for record in records if isolation == "read_uncommitted" or not record.is_aborted]
        self.expected = sorted(record for record in visible if record.timestamp >= (since or 0))
        program, variable, settings = CLIENTS[client]
        config = folder / f"{self.name}.properties"
        config.write_text(f"{settings}isolation.level={isolation}\nmax.partition.fetch.bytes=100000\nreconnect.backoff.max.ms=500\n")
        command = [*program, "consume", bootstrap, TOPIC]
        for partition in PARTITIONS:
            count = sum(record.partition == partition for record in self.expected)
            assert count > 0
            command += [str(partition), f"@{since}" if since else "start", str(count)]
        self.log = folder / f"{self.name}.log"
        with open(self.log, "w") as log:
            environment = {**os.environ, variable: str(config), "COMPAT_READ_SECONDS": str(READ_SECONDS)}
            self.process = subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=log, text=True)
        self.lines = []
        self.collector = threading.Thread(target=self.lines.extend, args=[self.process.stdout], daemon=True)

    def take_first_record(self):
        self.lines.append(self.process.stdout.readline())

    def resume(self):
        self.collector.start()

    def check(self):
        """Waits for the end, and checks each offset, timestamp and value."""
        assert self.process.wait(len(PARTITIONS) * READ_SECONDS) == 0, f"{self.name}: {self.log.read_text()[-2000:]}"
        self.collector.join()
        for line, record in zip(self.lines, self.expected, strict=True):
            assert line == record.line(), f"{self.name} read {line[:50]!r} in place of {record.line()[:50]!r}"
