"""Transactional producers that note what they were told, and groups that read their records."""

import contextlib
import itertools
import threading
import time

import groups
import logs
from confluent_kafka import KafkaException, Producer
from probe import WAIT_SECONDS, until

ORDERS, STATE, PARTITIONS = "shop-orders", "shop-state", 3
# One producer for each, so transactions interleave.
CODECS = ["none", "zstd"]
ABORT_EVERY = 4
KEYS = 7
# The members commit each record, and must keep up on a busy machine.
PAUSE_SECONDS = 0.2


def producer_of(side, more):
    quick = {"reconnect.backoff.max.ms": 500, "retry.backoff.max.ms": 300}
    return Producer({**side.settings("app")[1], **quick, "log_level": 0, **more})


def send(producer, messages):
    """Writes each (topic, partition, key, value). Gives pairs of the topic and the acknowledged record."""
    reports = []
    for topic, partition, key, value in messages:
        producer.produce(topic, value, key, partition, on_delivery=lambda *report: reports.append(report))
    assert producer.flush(WAIT_SECONDS) == 0, f"no answer to {messages[0]}"
    for error, _ in reports:
        if error:
            raise KafkaException(error)
    return [(message.topic(), logs.Record.of(message)) for _, message in reports]


class Load:
    """Each transaction writes to all partitions of ORDERS, and to the compacted STATE. No value is sent twice."""

    def __init__(self):
        self.numbers, self.stopped, self.threads = itertools.count(), threading.Event(), []
        # Transactions, as `send` gives them. The commit of a doubtful one ended with an error.
        self.committed, self.doubtful = [], []
        self.commit_times, self.errors = [], []
        # A producer holds its lock while it commits or aborts.
        self.ending = {codec: threading.Lock() for codec in CODECS}

    def start(self, side):
        self.stopped.clear()
        self.threads = [threading.Thread(target=self.produce, args=(side, codec), daemon=True) for codec in CODECS]
        for thread in self.threads:
            thread.start()

    def stop(self):
        self.stopped.set()
        until("the producers to stop", lambda: not any(thread.is_alive() for thread in self.threads))

    def advance(self):
        wanted = len(self.committed) + 2 * ABORT_EVERY
        until("more commits of the producers", lambda: len(self.committed) >= wanted)
        assert all(thread.is_alive() for thread in self.threads), "a producer has ended"

    @contextlib.contextmanager
    def without_pending_markers(self, side):
        """Waits for all markers, and lets no further transaction end. Producers still begin one, and write to it."""

        def has_pending(node):
            request = {"StateFilters": ["PrepareCommit", "PrepareAbort"]}
            return side.probe.insist("ListTransactions", node, request)["TransactionStates"]

        with contextlib.ExitStack() as locks:
            for lock in self.ending.values():
                locks.enter_context(lock)
            until("the markers of all transactions", lambda: not any(has_pending(node) for node in side.probe.nodes))
            yield

    def produce(self, side, codec):
        while True:
            producer = producer_of(side, {"transactional.id": f"app-{codec}", "compression.type": codec})
            try:
                # This also ends the transaction that an error has left open.
                producer.init_transactions(WAIT_SECONDS)
                while not self.stopped.is_set():
                    self.transact(producer, next(self.numbers), self.ending[codec])
                    self.stopped.wait(PAUSE_SECONDS)
                return
            except KafkaException as error:
                self.errors.append(f"{side.name}: {error}")
                time.sleep(PAUSE_SECONDS)

    def transact(self, producer, number, ending):
        places = [(ORDERS, at % PARTITIONS) for at in range(number, number + PARTITIONS + 1)] + [(STATE, 0)]
        producer.begin_transaction()
        sent = send(producer, [(*place, str(number % KEYS), f"{number}.{at}".ljust(80, "_")) for at, place in enumerate(places)])
        if number % ABORT_EVERY == 0:
            with ending:
                producer.abort_transaction(WAIT_SECONDS)
            return
        self.doubtful.append(sent)
        with ending:
            producer.commit_transaction(WAIT_SECONDS)
        self.doubtful.remove(sent)
        self.committed.append(sent)
        self.commit_times.append(time.monotonic())

    def records(self, topic):
        return sorted(record for sent in self.committed for name, record in sent if name == topic)

    def check(self, side):
        """The side has each committed record once, at the acknowledged offset, and no other. The first side settles all doubts."""
        orders, state = logs.records(side, ORDERS), logs.records(side, STATE)
        self.committed += [sent for sent in self.doubtful if any(record in orders for _, record in sent)]
        self.doubtful.clear()
        logs.assert_equal(f"{ORDERS} in {side.name} against the acknowledgements", self.records(ORDERS), orders)
        # Each replica compacts at its own pace.
        written = self.records(STATE)
        kept = {*state, *{record.key: record for record in written}.values()}
        logs.assert_equal(f"{STATE} in {side.name} against the acknowledgements", [one for one in written if one in kept], state)


class Group:
    """One member, which is restarted on the other side. A kill may repeat a record within one run, but a move never may."""

    def __init__(self, client, protocol, *arguments):
        self.arguments = arguments
        self.client, self.protocol, self.name = client, protocol, f"app-{client}"
        self.member, self.earlier = None, set()

    def start(self, side):
        with side.consumers():
            self.member = groups.Member([*groups.command(side, self.client, ORDERS, self.name, self.protocol), *self.arguments])

    def catch_up(self, load):
        wanted = {record.value.decode() for record in load.records(ORDERS)} - self.earlier

        def has_all():
            self.member.check_runs()
            return wanted.issubset(self.member.seen)

        until(f"{self.name} to read all committed records", has_all)

    def stop(self, load):
        self.catch_up(load)
        self.member.stop()
        twice = self.earlier.intersection(self.member.seen)
        assert not twice, f"{self.name} has read {len(twice)} records again after its move, such as {min(twice)}"
        self.earlier.update(self.member.seen)

    def check(self, load):
        logs.assert_equal(self.name, sorted(record.value.decode() for record in load.records(ORDERS)), sorted(self.earlier))
