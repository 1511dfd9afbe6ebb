"""The examples of the native client in one group with Kafka's Java client.

NATIVE_EXAMPLES names the folder with their binaries. Without it, cargo builds them.
"""

import contextlib
import functools
import os
import signal
import subprocess
import threading
import time

import errors
import groups
import settings
import transactions
from clients import HERE, Skipped
from confluent_kafka import Producer
from groups import PARTITIONS, PATIENCE_SECONDS, Member

ROOT = os.path.dirname(os.path.dirname(HERE))


@functools.cache
def examples():
    if "NATIVE_EXAMPLES" in os.environ:
        return os.environ["NATIVE_EXAMPLES"]
    subprocess.run(["cargo", "build", "-p", "corelog-native", "--examples"], cwd=ROOT, check=True)
    return os.path.join(ROOT, os.environ.get("CARGO_TARGET_DIR", "target"), "debug", "examples")


def example(context, name, *arguments):
    if context.options.kafka:
        raise Skipped("Apache Kafka has no native protocol")
    return [os.path.join(examples(), name), *arguments, context.broker.native]


def start(stack, command):
    member = Member(command)
    stack.callback(member.kill)
    return member


def wait(member, is_done):
    """Until its output satisfies `is_done`."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not is_done(list(member.seen)):
        member.check_runs()
        assert time.monotonic() < deadline, f"{member.process.args[-7:]} is stuck: {member.said[-10:]}"
        time.sleep(0.05)


def wait_for_commits(copiers):
    for copier, before in [(copier, len(copier.seen)) for copier in copiers]:
        wait(copier, lambda seen, before=before: any(line.startswith("copied") for line in seen[before:]))


@contextlib.contextmanager
def trickle(context, topic):
    """Writes numbers to the partitions in turn while the block runs. Yields the set of them."""
    producer = Producer({**settings.of(context.bootstrap), "enable.idempotence": True, "log_level": 0})
    values, ended = set(), threading.Event()

    def write():
        while not ended.wait(0.02):
            producer.produce(topic, str(len(values)), partition=len(values) % PARTITIONS)
            values.add(str(len(values)))

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield values
    finally:
        ended.set()
        thread.join()
    assert producer.flush(PATIENCE_SECONDS) == 0, "the source was not written"


def native_and_java_copy_in_one_group(context):
    """Each node is killed, and then each member. Both members commit before and after each of these faults."""
    source, target = (context.topic(partitions=PARTITIONS) for _ in range(2))
    commands = [
        example(context, "exactly_once", source, target, "both", "both-native"),
        [*transactions.command(context, "java", source, target, "both", "both-java"), "consumer"],
    ]
    with contextlib.ExitStack() as stack:
        with trickle(context, source) as wanted:
            running, killed = [start(stack, command) for command in commands], []
            wait_for_commits(running)
            for _ in range(context.options.nodes):
                context.broker.kill()
                if context.options.nodes > 1:
                    wait_for_commits(running)
                context.broker.start()
                wait_for_commits(running)
            for at, command in enumerate(commands):
                running[at].kill()
                killed.append(running[at])
                running[at] = start(stack, command)
                wait_for_commits(running)
        transactions.check_exactly_once(context, target, wanted)
        for member in running:
            member.check_runs()
    copied = [int(value) for value in transactions.committed(context, target)]
    for partition in range(PARTITIONS):
        own = [value for value in copied if value % PARTITIONS == partition]
        assert own == list(range(partition, len(wanted), PARTITIONS)), f"partition {partition} has {own}"
    errors.check(context, killed + running, errors.OF_TRANSACTIONS)
    groups.check_committed(context, "both", source)


def a_group_moves_to_native_and_back(context):
    """Each client resumes where the last one has stopped. The group starts in the classic protocol."""
    topic, count = context.topic(partitions=PARTITIONS), 60
    turns = [
        (groups.command(context, "java", topic, "moving", "range"), signal.SIGTERM),
        (example(context, "group", topic, "moving"), signal.SIGINT),
        (groups.command(context, "java", topic, "moving", "consumer"), signal.SIGTERM),
    ]
    with contextlib.ExitStack() as stack:
        for turn, (command, stop) in enumerate(turns):
            groups.produce(context, topic, turn * count, count)
            wanted = {str(turn * count + at) for at in range(count)}
            member = start(stack, command)
            wait(member, wanted.issubset)
            member.process.send_signal(stop)
            member.process.wait(PATIENCE_SECONDS)
            member.read_rest()
            assert sorted(member.seen) == sorted(wanted), f"member {turn} has read {member.seen}"
    groups.check_committed(context, "moving", topic)


ALL = [native_and_java_copy_in_one_group, a_group_moves_to_native_and_back]
