"""Kafka Streams with exactly-once: every count of every word comes out once, whatever is killed."""

import collections
import os
import shutil
import time

from clients import JARS, Skipped, java, run
from groups import PARTITIONS, Member, produce_lines
from transactions import committed_lines

WORDS = ["a", "bee", "sea", "dee", "ear", "ef"]
LINES = 1800
PATIENCE_SECONDS = 120
# Of the version that has a group protocol of its own.
STREAMS = f"{JARS}/streams/compat-streams-1.jar:{JARS}/streams/libs/*"
TOOL = "org.apache.kafka.tools.streams.StreamsGroupCommand"


def until(member, condition, what):
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        member.check_runs()
        assert time.monotonic() < deadline, f"{what}: {member.seen[-3:]}"
        time.sleep(0.2)


def counted(context, topic):
    """The counts of each word in the order in which they came out."""
    counts = collections.defaultdict(list)
    for line in committed_lines(context, topic):
        word, count = line.split()
        counts[word].append(int(count))
    return counts


def count_words(context, store, kill_application):
    source = context.topic(partitions=PARTITIONS)
    target = context.topic(partitions=1)
    name = f"words-{store}"
    folder = f"{context.options.folder}/{name}"
    shutil.rmtree(folder, ignore_errors=True)
    os.makedirs(folder)
    arguments = [context.bootstrap, source, target, name, folder, store]
    words = [WORDS[n * n % 7 % len(WORDS)] for n in range(LINES)]
    third = LINES // 3

    def some(counts):
        return sum(map(len, counts.values()))

    produce_lines(context, source, words[:third])
    running = [Member(java("compat.WordCount", *arguments))]
    try:
        until(running[-1], lambda: some(counted(context, target)) > 0, "nothing is counted")
        produce_lines(context, source, words[third : 2 * third])
        context.broker.restart()
        if kill_application:
            running[-1].kill()
            # It begins anew from its changelog.
            running.append(Member(java("compat.WordCount", *arguments)))
        until(
            running[-1],
            lambda: some(counted(context, target)) >= 2 * third,
            "not all is counted after a kill",
        )
        produce_lines(context, source, words[2 * third :])
        until(
            running[-1],
            lambda: some(counted(context, target)) >= LINES,
            "not all is counted",
        )
        running[-1].stop()
    finally:
        for member in running:
            if member.process.poll() is None:
                member.kill()
    check_counts(context, target, words)


def check_counts(context, target, words):
    wanted = {word: list(range(1, n + 1)) for word, n in collections.Counter(words).items()}
    found = counted(context, target)
    for word, counts in wanted.items():
        assert found[word] == counts, f"{word}: {len(found[word])} counts, not {len(counts)}"
    assert found.keys() == wanted.keys(), found.keys()


def streams_count_exactly_once(context):
    """In memory and on RocksDB; the broker is killed, and the application too."""
    count_words(context, "memory", kill_application=True)
    count_words(context, "rocksdb", kill_application=False)


def streams_share_out_tasks(context):
    """Two instances by the group protocol of Kafka Streams' own: one is killed, and the other does its work."""
    if context.options.kafka:
        raise Skipped("it runs against corelog only")
    source = context.topic(partitions=PARTITIONS)
    target = context.topic(partitions=1)
    name = f"tasks-{source}"
    words = [WORDS[n * n % 7 % len(WORDS)] for n in range(LINES)]
    third = LINES // 3
    running = []

    def tool(*arguments):
        command = java(TOOL, "--bootstrap-server", context.bootstrap, *arguments, jars=STREAMS)
        return run(command).decode()

    def begin():
        folder = f"{context.options.folder}/{name}-{len(running)}"
        shutil.rmtree(folder, ignore_errors=True)
        os.makedirs(folder)
        arguments = [context.bootstrap, source, target, name, folder, "rocksdb", "streams"]
        running.append(Member(java("compat.WordCount", *arguments, jars=STREAMS)))

    def have_tasks(count):
        members = tool("--describe", "--group", name, "--members").splitlines()
        return sum("ACTIVE: " in line for line in members) == count

    def all_of(count):
        return lambda: sum(map(len, counted(context, target).values())) >= count

    try:
        begin()
        produce_lines(context, source, words[:third])
        until(running[0], all_of(third), "one instance does not count")
        begin()
        # Each has two threads.
        until(running[1], lambda: have_tasks(4), "the second instance gets no tasks")
        produce_lines(context, source, words[third : 2 * third])
        until(running[0], all_of(third + 1), "two instances do not count")
        context.broker.restart()
        running[1].kill()
        produce_lines(context, source, words[2 * third :])
        until(running[0], all_of(LINES), "the other instance does not go on")
        running[0].stop()
    finally:
        for member in running:
            if member.process.poll() is None:
                member.kill()
    check_counts(context, target, words)
    assert name in tool("--list"), "the group is listed"
    # Threads that end don't say so: their sessions run out.
    deadline = time.monotonic() + PATIENCE_SECONDS
    while "Empty" not in (said := tool("--describe", "--group", name, "--state")):
        assert time.monotonic() < deadline, said
        time.sleep(1)
    reset = ["--reset-offsets", "--group", name, "--input-topic", source, "--to-earliest"]
    said = tool(*reset, "--execute")
    assert source in said, said
    said = tool("--delete", "--group", name)
    assert "successful" in said, said
    assert name not in tool("--list"), "the group is gone"


ALL = [streams_count_exactly_once, streams_share_out_tasks]
