"""Moves real applications from Apache Kafka to corelog and back by the manual's commands, under load.

A plain producer writes words, Kafka Streams counts them exactly once, and a librdkafka group reads the counts. Their
results must equal those of a second Streams application, which never switches.
"""

import collections
import tempfile
import threading

import groups
import logs
import sides
from applications import producer_of
from clients import java
from probe import WAIT_SECONDS, until
from scenario import Scenario, main
from streams import STREAMS, WORDS

import mirror

INPUT, OUTPUT, CONTROL_OUTPUT = "shop-words", "shop-counts", "control-counts"
APPLICATION, READER = "shop-counter", "shop-reader"
REPARTITION = f"{APPLICATION}-counts-repartition"
TOPICS = [INPUT, OUTPUT, REPARTITION, f"{APPLICATION}-counts-changelog"]
PERMISSIONS = {f"--topic {mirror.TOPICS}": "all", "--topic control-*": "all", "--group *": "read", "--transactional-id *": "write"}
PARTITIONS = 2
# The reader commits each record, and must keep up on a busy machine.
PAUSE_SECONDS = 0.1
# Each application handles at least so many records between two switches.
RECORDS_PER_STAGE = 50


class WordProducer:
    """An idempotent producer that sends at a steady pace, whether or not it gets answers."""

    def __init__(self):
        self.sent, self.errors, self.acknowledged = [], [], 0
        self.stopped, self.thread = threading.Event(), None

    def start(self, side):
        self.stopped.clear()
        self.thread = threading.Thread(target=self.produce, args=(side,), daemon=True)
        self.thread.start()

    def produce(self, side):
        producer = producer_of(side, {"enable.idempotence": True})
        while not self.stopped.wait(PAUSE_SECONDS):
            number = len(self.sent)
            self.sent.append(WORDS[number * number % 11 % len(WORDS)])
            producer.produce(INPUT, self.sent[-1], str(number), number % PARTITIONS, on_delivery=self.record_delivery)
            producer.poll(0)
        producer.flush(WAIT_SECONDS)

    def record_delivery(self, error, _):
        if error:
            self.errors.append(str(error))
        else:
            self.acknowledged += 1

    def stop(self):
        self.stopped.set()
        self.thread.join()
        assert self.acknowledged == len(self.sent), f"{self.acknowledged} of {len(self.sent)} were acknowledged: {self.errors[:3]}"


def counts_by_word(lines):
    """The counts of each word, in the order in which they came."""
    counts = collections.defaultdict(list)
    for word, count in map(str.split, lines):
        counts[word].append(int(count))
    return sorted(counts.items())


def values(side, topic):
    return [record.value.decode() for record in logs.records(side, topic)]


class Drill(Scenario):
    def __init__(self, options):
        super().__init__(options, *sides.both(options, 1 if options.short else 3))
        self.kafka, self.corelog = self.sides
        self.producer = WordProducer()
        # A process per start.
        self.counters, self.readers = [], []

    def steps(self):
        return [self.start_clusters, self.start_on_kafka, self.move_to_corelog, self.move_back, self.compare_with_control]

    def start_on_kafka(self):
        self.kafka.allow("app", PERMISSIONS)
        self.kafka.allow(mirror.KAFKA_USER, mirror.TO_SWITCH)
        self.corelog.allow(mirror.CORELOG_USER, {f"--topic {mirror.TOPICS}": "delete"})
        for topic in [INPUT, OUTPUT, CONTROL_OUTPUT]:
            self.kafka.create(topic, PARTITIONS)
        self.producer.start(self.kafka)
        self.mirror.start("--follow-deletes")
        self.run_applications(self.kafka)
        self.mirror.wait_until_running(TOPICS, "mirror")

    def move_to_corelog(self):
        self.stop_applications()
        # The producer retries at the mirror until the promotion.
        self.producer.stop()
        self.producer.start(self.corelog)
        refusal = self.mirror.switch("promote", INPUT, OUTPUT, "--reverse", "--dry-run", code=1)
        assert "changelog" in refusal, "a promotion without the application's own topics doesn't name them"
        self.mirror.switch("promote", mirror.TOPICS, "--reverse")
        self.run_applications(self.corelog)

    def move_back(self):
        # Streams purges records that have not gone back yet.
        self.mirror.kill()
        self.wait_for_purge(self.corelog)
        self.mirror.start("--follow-deletes")
        self.stop_applications()
        self.producer.stop()
        self.mirror.wait_until_running(TOPICS, "writable")
        self.mirror.switch("failback", mirror.TOPICS)
        self.producer.start(self.kafka)
        self.run_applications(self.kafka)

    def compare_with_control(self):
        self.producer.stop()
        total = len(self.producer.sent)
        self.wait_for_counts(total)
        self.counters[-1].stop()
        self.start_counter(self.kafka, "control-counter", CONTROL_OUTPUT)
        until("the counts of the run without a switch", lambda: len(values(self.kafka, CONTROL_OUTPUT)) >= total)
        self.readers[-1].stop()
        control = counts_by_word(values(self.kafka, CONTROL_OUTPUT))
        sent = sorted(collections.Counter(self.producer.sent).items())
        logs.assert_equal("the run without a switch", [(word, list(range(1, count + 1))) for word, count in sent], control)
        logs.assert_equal("what the group has read", control, counts_by_word(self.lines_read()))
        logs.wait_for_equal_spans(*self.sides, OUTPUT)
        for side in self.sides:
            logs.assert_equal(f"the counts in {side.name}", control, counts_by_word(values(side, OUTPUT)))
        print(f"     {total} equal counts")

    def start_counter(self, side, name, output):
        """Without local state, so that it has to restore its counts from the changelog."""
        arguments = [side.bootstrap, INPUT, output, name, tempfile.mkdtemp(dir=self.options.folder), "rocksdb"]
        # Other steps of the gate share the CPUs.
        with side.consumers({"num.stream.threads": 1, "producer.transaction.timeout.ms": 60_000}):
            self.counters.append(groups.Member(java("compat.WordCount", *arguments, jars=STREAMS)))

    def run_applications(self, side):
        self.start_counter(side, APPLICATION, OUTPUT)
        with side.consumers():
            self.readers.append(groups.Member(groups.command(side, "librdkafka", OUTPUT, READER, "range")))
        self.wait_for_counts(len(self.producer.sent) + RECORDS_PER_STAGE)
        self.wait_for_purge(side)

    def stop_applications(self):
        """The producer goes on, so both groups stop in the middle of their topics."""
        self.readers[-1].stop()
        self.counters[-1].stop()
        self.mirror.wait("safe to move", "group", [APPLICATION, READER], lambda row: row["safe_to_move"])

    def lines_read(self):
        return [line for reader in self.readers for line in reader.seen]

    def wait_for_counts(self, wanted):
        def has_read():
            for one in [self.counters[-1], self.readers[-1], self.mirror]:
                one.check_runs()
            return len(self.lines_read()) >= wanted

        until(f"the group to read {wanted} counts", has_read)

    @staticmethod
    def wait_for_purge(side):
        ends = sum(span.stop for span in side.spans(REPARTITION))
        until(f"Streams to purge new records in {side.name}", lambda: sum(span.start for span in side.spans(REPARTITION)) > ends)

    def client_outputs(self):
        outputs = {f"Streams {number}": one.said + one.seen for number, one in enumerate(self.counters)}
        outputs |= {f"reader {number}": one.said for number, one in enumerate(self.readers)}
        return outputs | {"the producer's errors": self.producer.errors}

    def close(self):
        self.producer.stopped.set()
        super().close(*self.counters, *self.readers)


if __name__ == "__main__":
    main(Drill, __doc__)
