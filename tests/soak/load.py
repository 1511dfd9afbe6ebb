"""The clients of a soak run. Each has a thread, uses librdkafka, and tells the ledgers what it does and sees."""

import collections
import itertools
import logging
import math
import random
import threading
import time
from collections.abc import Callable
from functools import partial

from confluent_kafka import (
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)
from ledger import VALUE_BYTES, Anomaly, Cursor, Fate, Ledger, Record

# The only bound on time: a cluster that holds up a client for so long is unavailable.
PATIENCE_SECONDS = 180
# Of tombstones, producers, transactional ids and offsets. No client that is still waited for has lost its state.
EXPIRY_SECONDS = 300
PARTITIONS = 3
# Each topic's share of the records.
SHARES = {"orders": 0.55, "accounts": 0.2, "payments": 0.15, "visits": 0.1}
# A record waits for its second audit for two rounds. Writers wait if the audits are later than this.
ROUNDS_KEPT = 4
# With the header of a batch of its own, and a marker.
RECORD_BYTES_MAX = VALUE_BYTES + 200
KEYS = 500
VISIT_SECONDS = 10


def record_of(message: Message) -> Record:
    return Record(int(dict(message.headers())["number"]), message.key(), message.value())


class Load:
    def __init__(self, logins: list[dict], *, rate: float, round_seconds: float, seed: int):
        """Visitors take turns with `logins`, and other clients use the first one."""
        self.logins, self.rate, self.round_seconds, self.seed = logins, rate, round_seconds, seed
        self.stopping = threading.Event()
        self.threads: list[threading.Thread] = []
        self.failures: list[str] = []
        self.steps: dict[str, float] = {}
        self.counts: collections.Counter[str] = collections.Counter()
        expiries = {"accounts": EXPIRY_SECONDS, "visits": ROUNDS_KEPT * round_seconds}
        self.ledgers = {
            topic: [
                Ledger(f"{topic}-{index}", self.records(topic, ROUNDS_KEPT * round_seconds), expiries.get(topic, math.inf))
                for index in range(PARTITIONS)
            ]
            for topic in SHARES
        }
        self.groups = {
            protocol: [Cursor(f"group {protocol} in {ledger.name}") for ledger in self.ledgers["orders"]]
            for protocol in ["classic", "consumer"]
        }

    def records(self, topic: str, seconds: float) -> int:
        """How many records one partition gets in this time."""
        return math.ceil(self.rate * SHARES[topic] * seconds / PARTITIONS)

    def topic_settings(self, topic: str) -> dict:
        ledger = self.ledgers[topic][0]
        if topic == "accounts":
            return {"cleanup.policy": "compact"}
        if topic == "visits":
            # A timestamp is rounded down.
            return {"retention.ms": int(ledger.expiry_seconds + 1) * 1000}
        return {"retention.bytes": ledger.entries_max * RECORD_BYTES_MAX}

    def start(self) -> None:
        self.spawn("orders", partial(self.stream, "orders"))
        self.spawn("accounts", partial(self.stream, "accounts"))
        self.spawn("payments", self.transact)
        self.spawn("visits", self.visit)
        for protocol in self.groups:
            self.spawn(f"lasting {protocol} member", partial(self.consume, protocol, math.inf))
            self.spawn(f"passing {protocol} member", partial(self.consume, protocol, self.round_seconds))

    def spawn(self, name: str, life: Callable[[int, random.Random], None]) -> None:
        """Runs one life of a client after the other."""

        def run() -> None:
            chance = random.Random(f"{self.seed} {name}")
            try:
                for index in itertools.takewhile(lambda _: self.step(0), itertools.count()):
                    life(index, chance)
            except Exception as error:
                logging.getLogger(name).exception("failed")
                self.failures.append(f"{error if isinstance(error, Anomaly) else repr(error)} (in thread {name})")

        self.steps[name] = time.monotonic()
        self.threads.append(threading.Thread(target=run, name=name, daemon=True))
        self.threads[-1].start()

    def step(self, seconds: float) -> bool:
        """Notes that this thread goes on, and waits until `seconds` after its last step. False at the end of the run."""
        name = threading.current_thread().name
        self.stopping.wait(max(0, self.steps[name] + seconds - time.monotonic()))
        self.steps[name] = time.monotonic()
        return not self.stopping.is_set()

    def check(self) -> None:
        if self.failures:
            raise Anomaly(self.failures[0])
        for thread in self.threads:
            if thread.is_alive() and time.monotonic() - self.steps[thread.name] > PATIENCE_SECONDS:
                raise Anomaly(f"unavailable: thread {thread.name} has waited for {PATIENCE_SECONDS} s")

    def client_settings(self, settings: dict, login: int) -> dict:
        self.counts["clients"] += 1
        name = threading.current_thread().name
        shared = {"client.id": name.replace(" ", "-"), "logger": logging.getLogger(name), "reconnect.backoff.max.ms": 2000}
        return {**self.logins[login % len(self.logins)], **shared, **settings}

    def producer(self, settings: dict, login: int = 0) -> Producer:
        return Producer(self.client_settings({"enable.idempotence": True, "linger.ms": 20, **settings}, login))

    def consumer(self, group: str, settings: dict, login: int = 0) -> Consumer:
        shared = {"enable.auto.commit": False, "auto.offset.reset": "earliest", "isolation.level": "read_committed", "check.crcs": True}
        return Consumer(self.client_settings({"group.id": group, **shared, **settings}, login))

    def note(self, error: KafkaError) -> None:
        """Counts an error after which the client can go on."""
        if error.fatal():
            raise KafkaException(error)
        logging.getLogger(threading.current_thread().name).warning("%s", error)
        self.counts[f"error {error.name()}"] += 1

    def insist(self, call: Callable):
        """Repeats the call while that can help. `check` ends the run if it takes too long."""
        while True:
            try:
                return call()
            except KafkaException as failed:
                self.note(failed.args[0])
                if failed.args[0].txn_requires_abort():
                    raise
                time.sleep(0.5)

    def write(self, producer: Producer, topic: str, seconds: float, chance: random.Random) -> list[tuple[Ledger, int]]:
        """Sends the records of so many seconds, and waits for the answers."""
        fate = Fate.OPEN if topic == "payments" else Fate.PENDING
        sent, answers = [], []
        for index, ledger in enumerate(self.ledgers[topic]):
            for _ in range(self.records(topic, seconds)):
                if not ledger.has_room():
                    self.counts["waits for an audit"] += 1
                    break
                key = None
                if topic == "accounts":
                    # Each key is written once. Then some are hot, some are rare, and most must outlast every compaction.
                    key = b"%d" % (ledger.sent if ledger.sent < KEYS else int(chance.expovariate(20 / KEYS)) % KEYS)
                record = ledger.send(time.time(), fate, key, is_tombstone=key is not None and chance.random() < 0.1)
                sent.append((ledger, record.number))
                answer = partial(lambda *words: answers.append(words), ledger, record.number)
                producer.produce(topic, record.value, key, index, on_delivery=answer, headers={"number": str(record.number)})
        while len(answers) < len(sent):
            producer.flush(1)
        for ledger, number, error, message in answers:
            if error is None and message.offset() is not None:
                ledger.place(number, message.offset())
                if fate is Fate.PENDING:
                    ledger.decide(number, Fate.ACKNOWLEDGED)
            elif error is None or fate is Fate.PENDING:
                raise ledger.anomaly("unavailable", number, f"has got no offset: {error}")
        return sent

    def stream(self, topic: str, _: int, chance: random.Random) -> None:
        """An idempotent producer that stays for the whole run."""
        producer = self.producer({})
        while self.step(1):
            self.write(producer, topic, 1, chance)

    def transact(self, life: int, chance: random.Random) -> None:
        """A new transactional id commits and aborts records and offsets. A successor fences its last transaction."""
        name = f"payments-{life}"
        settings = {"transactional.id": name, "transaction.timeout.ms": PATIENCE_SECONDS * 1000}
        producer, consumer = self.producer(settings), self.consumer(name, {})
        self.insist(producer.init_transactions)
        committed = 0
        for offset in range(1, 20):
            if not self.step(2):
                break
            producer.begin_transaction()
            sent, fate = self.write(producer, "payments", 2, chance), Fate.ABORTED
            try:
                places = [TopicPartition("orders", 0, offset)]
                self.insist(partial(producer.send_offsets_to_transaction, places, consumer.consumer_group_metadata()))
                if chance.random() < 0.8:
                    decide(sent, Fate.PENDING)
                    self.insist(producer.commit_transaction)
                    fate, committed = Fate.ACKNOWLEDGED, offset
            except KafkaException as failed:
                if not failed.args[0].txn_requires_abort():
                    raise
            if fate is Fate.ABORTED:
                self.insist(producer.abort_transaction)
            decide(sent, fate)
            self.counts[f"transactions {fate.name.lower()}"] += 1
        producer.begin_transaction()
        decide(self.write(producer, "payments", 2, chance), Fate.ABORTED)
        self.insist(self.producer(settings).init_transactions)
        stored = self.insist(partial(stored_offsets, consumer))[0]
        if max(stored, 0) != committed:
            raise Anomaly(f"torn-transaction: group {name} has offset {stored}, not {committed}")
        consumer.close()

    def visit(self, life: int, chance: random.Random) -> None:
        """Leaves a client id, a producer id and a group behind, which the nodes must forget."""
        name = f"visitor-{life}"
        self.write(self.producer({"client.id": name}, life), "visits", VISIT_SECONDS, chance)
        consumer = self.consumer(name, {"client.id": name}, life)
        self.insist(partial(consumer.commit, offsets=[TopicPartition("visits", 0, 0)], asynchronous=False))
        consumer.close()
        self.step(VISIT_SECONDS)

    def consume(self, protocol: str, seconds: float, _: int, chance: random.Random) -> None:
        """A member of the group of this protocol, for about so many seconds."""
        settings = {"group.protocol": protocol, "fetch.min.bytes": 1 << 20, "fetch.wait.max.ms": 2000}
        if protocol == "classic":
            settings["session.timeout.ms"] = 10_000
        consumer, cursors = self.consumer(protocol, settings), self.groups[protocol]
        consumer.subscribe(["orders"])
        end = time.monotonic() + seconds * chance.uniform(0.5, 1.5)
        # A member that closes while it joins stays for its session. That holds up the next one's join, and so on for ever.
        while self.step(2) and (time.monotonic() < end or not consumer.assignment()):
            for message in itertools.islice(iter(partial(consumer.poll, 0.01), None), int(self.rate * 30)):
                if message.error():
                    self.note(message.error())
                    continue
                self.ledgers["orders"][message.partition()].observe(message.offset(), record_of(message))
                cursors[message.partition()].read(message.offset())
            try:
                commit(consumer, cursors)
            except KafkaException as failed:
                self.note(failed.args[0])
        consumer.close()

    def groups_have_caught_up(self) -> bool:
        """Only then may the next audit make room for writers, and so let retention go on."""
        pairs = (pair for cursors in self.groups.values() for pair in zip(cursors, self.ledgers["orders"], strict=True))
        return all(cursor.committed >= ledger.audited_once for cursor, ledger in pairs)

    def audit(self) -> None:
        """A new consumer reads all that is owed. Once the writers have stopped, it reads to the end."""
        audits = {(topic, index): ledger.start_audit() for topic in SHARES for index, ledger in enumerate(self.ledgers[topic])}
        consumer = self.consumer("audit", {"enable.partition.eof": True})
        consumer.assign([TopicPartition(*place, audit.position) for place, audit in audits.items()])
        unfinished, deadline = set(audits), time.monotonic() + PATIENCE_SECONDS
        while unfinished and time.monotonic() < deadline:
            message = consumer.poll(1)
            if message is None:
                continue
            place, error = (message.topic(), message.partition()), message.error()
            if error and error.code() != KafkaError._PARTITION_EOF:
                self.note(error)
            elif place in unfinished:
                if not error:
                    self.ledgers[place[0]][place[1]].read(audits[place], message.offset(), record_of(message))
                if message.offset() >= audits[place].end and (error or not self.stopping.is_set()):
                    unfinished.remove(place)
        for (topic, index), audit in audits.items():
            self.ledgers[topic][index].finish_audit(audit, time.time())
        if unfinished:
            raise Anomaly(f"unavailable: {sorted(unfinished)} were not read within {PATIENCE_SECONDS} s")
        consumer.close()


def decide(sent: list[tuple[Ledger, int]], fate: Fate) -> None:
    for ledger, number in sent:
        ledger.decide(number, fate)


def stored_offsets(consumer: Consumer) -> list[int]:
    places = consumer.committed([TopicPartition("orders", index) for index in range(PARTITIONS)], 10)
    for place in places:
        if place.error:
            raise KafkaException(place.error)
    return [place.offset for place in places]


def commit(consumer: Consumer, cursors: list[Cursor]) -> None:
    """Checks the stored offsets first, because the commit would cover a loss."""
    places = [TopicPartition("orders", place.partition, cursors[place.partition].position) for place in consumer.assignment()]
    if not places:
        return
    before = [cursor.committed for cursor in cursors]
    for cursor, committed, stored in zip(cursors, before, stored_offsets(consumer), strict=True):
        cursor.check_stored(stored=stored, committed_before=committed)
    for place in consumer.commit(offsets=places, asynchronous=False):
        if not place.error:
            cursors[place.partition].commit(place.offset)
