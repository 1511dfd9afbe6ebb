"""A producer and a consumer of librdkafka: BOOTSTRAP TOPIC PARTITIONS EVERY_MS [KEY=VALUE...].

real_clients.py starts it, and describes what it reads and prints.
"""

import os
import sys
import threading
import time
import traceback
from collections.abc import Callable
from typing import Any

VALUE = bytes(1000)
# Longer pauses are logged, so that they can be found in the client's own log.
LOGGED_MS = 60


class Pauses:
    """The times between two records of each partition."""

    def __init__(self, role: str, partitions: int, clock: Callable[[], float] = time.monotonic) -> None:
        self.role, self.clock = role, clock
        self.last = [clock()] * partitions
        self.longest = 0.0
        self.lock = threading.Lock()

    def note(self, partition: int) -> None:
        with self.lock:
            now = self.clock()
            pause = (now - self.last[partition]) * 1e3
            self.last[partition] = now
            self.longest = max(self.longest, pause)
        if pause > LOGGED_MS:
            sys.stderr.write(f"PAUSE of the {self.role}, partition {partition}: {pause:.0f} ms\n")

    def take(self) -> str:
        with self.lock:
            longest, self.longest = self.longest, 0.0
            return f"{longest:.1f} {(self.clock() - min(self.last)) * 1e3:.1f}"


def produce(producer: Any, topic: str, every_ms: int, pauses: Pauses) -> None:
    def delivered(error: Any, record: Any) -> None:
        if error:
            raise RuntimeError(f"a record was not delivered: {error}")
        pauses.note(record.partition())

    while True:
        for partition in range(len(pauses.last)):
            producer.produce(topic, VALUE, partition=partition, on_delivery=delivered)
        until = time.monotonic() + every_ms / 1e3
        while (left := until - time.monotonic()) > 0:
            # It waits whole milliseconds, and would spin for less.
            producer.poll(max(left, 0.001))


def consume(consumer: Any, topic: str, pauses: Pauses) -> None:
    following: dict[int, int] = {}
    lost: set[int] = set()
    # If the coordinator hangs, the session times out, and the consumer starts again at its committed offsets.
    consumer.subscribe([topic], on_lost=lambda _, partitions: lost.update(each.partition for each in partitions))
    while True:
        record = consumer.poll(1)
        if record is None:
            continue
        if record.error():
            raise RuntimeError(f"the consumer got an error: {record.error()}")
        partition, offset = record.partition(), record.offset()
        expected = following.get(partition, offset)
        if offset < expected and partition in lost:
            sys.stderr.write(f"REPEAT in partition {partition}: {expected - offset} records\n")
        elif offset != expected:
            raise RuntimeError(f"partition {partition}: offset {offset} instead of {expected}")

        lost.discard(partition)
        following[partition] = offset + 1
        pauses.note(partition)


def fail(thread: threading.ExceptHookArgs) -> None:
    traceback.print_exception(thread.exc_value)
    os._exit(1)


def main() -> None:
    # Only here, so that the tests need no librdkafka.
    from confluent_kafka import Consumer, Producer

    bootstrap, topic, partitions, every_ms, *settings = sys.argv[1:]
    config = {"bootstrap.servers": bootstrap, **dict(setting.split("=", 1) for setting in settings)}
    produced, consumed = Pauses("producer", int(partitions)), Pauses("consumer", int(partitions))
    threading.excepthook = fail
    # A group of its own: one of an earlier run would wait for its dead member.
    consumer = Consumer({"group.id": f"{topic}-librdkafka-{os.getpid()}", **config})
    threading.Thread(target=produce, args=(Producer(config), topic, int(every_ms), produced)).start()
    threading.Thread(target=consume, args=(consumer, topic, consumed)).start()
    for _ in sys.stdin:
        print(produced.take(), consumed.take(), flush=True)
    os._exit(0)


if __name__ == "__main__":
    main()
