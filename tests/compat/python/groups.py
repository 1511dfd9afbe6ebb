"""Groups of real consumers: who joins, leaves and fails, while the broker is killed."""

import os
import subprocess
import threading
import time

from confluent_kafka import Producer

import errors
import settings
from clients import HERE, java, run

PARTITIONS = 6
RECORDS = 1200
# How long members may take to read everything once the last record is there.
PATIENCE_SECONDS = 90
# Longer than it takes to kill and start each node of a cluster.
TRICKLE_SECONDS = 8
# The session timeout of franz-go's members.
SESSION_SECONDS = 10


def until(what, condition):
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not (found := condition()):
        assert time.monotonic() < deadline, f"waited {PATIENCE_SECONDS} s until {what}"
        time.sleep(0.2)
    return found


class Member:
    """A process that prints a line for each record that it reads, and then commits it."""

    def __init__(self, command):
        # The lines of its output, and of its standard error.
        self.seen, self.said = [], []
        self.process = subprocess.Popen(
            command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, errors="replace"
        )
        self.readers = [
            threading.Thread(target=self.read, args=pair, daemon=True)
            for pair in [(self.process.stdout, self.seen), (self.process.stderr, self.said)]
        ]
        for reader in self.readers:
            reader.start()

    @staticmethod
    def read(output, lines):
        for line in output:
            lines.append(line.strip())

    def read_rest(self):
        for reader in self.readers:
            reader.join(10)

    def check_runs(self):
        if (code := self.process.poll()) is not None:
            self.read_rest()
            said = "\n".join(self.said[-30:])
            raise AssertionError(f"a member has ended by itself with {code}:\n{said}")

    def stop(self):
        self.process.terminate()
        try:
            self.process.wait(30)
        except subprocess.TimeoutExpired:
            self.kill()
        self.read_rest()

    def kill(self):
        self.process.kill()
        self.process.wait()


def franz_go_member(context, topic, group, protocol, session_seconds):
    arguments = [context.bootstrap, topic, group, protocol, str(session_seconds)]
    return [f"{context.options.build}/compat-go", "member", *arguments]


def command(context, client, topic, group, protocol):
    arguments = [context.bootstrap, topic, group, protocol]
    if client == "java":
        return java("compat.Member", *arguments)
    if client == "franz-go":
        return franz_go_member(context, topic, group, protocol, SESSION_SECONDS)
    venv = f"{context.options.build}/venv/bin/python"
    return [venv, os.path.join(HERE, "python", "member.py"), *arguments]


def produce(context, topic, first, count):
    """Values that are all different, over all partitions."""
    produce_lines(context, topic, [str(value) for value in range(first, first + count)])


def produce_lines(context, topic, values):
    """One after the other into the next partition."""
    for partition in range(PARTITIONS):
        lines = "".join(f"{value}\n" for value in values[partition::PARTITIONS]).encode()
        kcat = ["kcat", "-P", "-b", context.bootstrap, "-t", topic, "-p", str(partition)]
        run([*kcat, "-X", "acks=all", "-X", "enable.idempotence=true"], input=lines)


def restart_and_produce(context, topic, first, count):
    """In a cluster the records trickle in during the kills, so that members are at work then."""
    if context.options.nodes == 1:
        context.broker.restart()
        return produce(context, topic, first, count)
    config = {**settings.of(context.bootstrap), "enable.idempotence": True, "log_level": 0}
    producer, outcomes, restarted = Producer(config), [], threading.Event()

    def delivered(error, _message):
        outcomes.append(error)

    def trickle():
        for value in range(first, first + count):
            producer.produce(topic, str(value), partition=value % PARTITIONS, on_delivery=delivered)
            restarted.wait(TRICKLE_SECONDS / count)

    thread = threading.Thread(target=trickle)
    thread.start()
    try:
        context.broker.restart()
    finally:
        restarted.set()
        thread.join()
    producer.flush(PATIENCE_SECONDS)
    assert outcomes == [None] * count, f"{len(outcomes)} of {count} are answered: {set(outcomes)}"


def tool(context, *arguments):
    name = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"
    return run([*java(name, "--bootstrap-server", context.bootstrap), *arguments]).decode()


def live(context, members, group, read_all=True):
    """Three members come, one is killed and one leaves; the broker is killed too."""
    topic = context.topic(partitions=PARTITIONS)
    wanted = {str(value) for value in range(RECORDS)}
    commands = [command(context, client, topic, group, protocol) for client, protocol in members]
    running = [Member(commands[0])]
    try:
        if not read_all:
            # A share group begins at the end: it must be there before the records.
            wait_for_places(context, group, topic, 0)
        produce(context, topic, 0, RECORDS // 3)
        running.append(Member(commands[1]))
        time.sleep(4)
        running.append(Member(commands[2]))
        time.sleep(4)
        restart_and_produce(context, topic, RECORDS // 3, RECORDS // 3)
        time.sleep(4)
        running[1].check_runs()
        running[1].kill()
        produce(context, topic, 2 * RECORDS // 3, RECORDS // 3)
        deadline = time.monotonic() + PATIENCE_SECONDS
        while time.monotonic() < deadline:
            seen = {value for member in running for value in list(member.seen)}
            running[0].check_runs()
            running[2].check_runs()
            if seen >= wanted:
                break
            time.sleep(0.2)
        seen = [value for member in running for value in list(member.seen)]
        missing = wanted - set(seen)
        assert not missing, f"{members}: {len(missing)} records were not read: {sorted(missing)[:5]}"
        if not read_all:
            # A record whose acknowledgement has failed comes again, and needs a member then.
            wait_for_places(context, group, topic, RECORDS)
    finally:
        for member in running:
            if member.process.poll() is None:
                member.stop()
    errors.check(context, running, errors.OF_GROUPS if read_all else errors.OF_SHARE_GROUPS)
    return topic, seen


def check_committed(context, group, topic):
    said = tool(context, "--describe", "--group", group)
    rows = [line.split() for line in said.splitlines() if f" {topic} " in line]
    assert len(rows) == PARTITIONS, said
    for row in rows:
        assert row[3] == row[4] and row[5] == "0", f"not all is committed: {row}"


def wait_for_places(context, group, topic, records):
    """Until a share group is done with so many records, and has a place in every partition."""
    name = "org.apache.kafka.tools.consumer.group.ShareGroupCommand"
    describe = ["--bootstrap-server", context.bootstrap, "--describe", "--group", group]
    deadline = time.monotonic() + PATIENCE_SECONDS
    while True:
        # There is no such group before its first member.
        done = subprocess.run(java(name, *describe), capture_output=True, text=True, timeout=60)
        rows = [line.split() for line in done.stdout.splitlines() if f" {topic} " in line]
        starts = [int(row[3]) for row in rows if row[3].isdigit()]
        if len(starts) == PARTITIONS and sum(starts) == records:
            return
        assert time.monotonic() < deadline, f"{group} is not at {records}:\n{done.stdout}"


def groups_of_one_client(context):
    """librdkafka, Java and franz-go, each by itself in every protocol that it speaks."""
    for client, protocols in [
        ("librdkafka", ["range", "cooperative-sticky", "consumer"]),
        ("java", ["range", "cooperative-sticky", "consumer"]),
        ("franz-go", ["range", "cooperative-sticky"]),
    ]:
        if client not in [known.name for known in context.clients]:
            continue
        for protocol in protocols:
            group = f"{client}-{protocol}"
            topic, _ = live(context, [(client, protocol)] * 3, group)
            check_committed(context, group, topic)


def groups_of_all_clients(context):
    """Members of different clients in one group, and of both protocols in one."""
    for members in [
        [("java", "range"), ("librdkafka", "range"), ("franz-go", "range")],
        [("java", "range"), ("librdkafka", "consumer"), ("java", "consumer")],
    ]:
        group = "mixed-" + "-".join(client for client, _ in members)
        topic, _ = live(context, members, group)
        check_committed(context, group, topic)


def share_groups(context):
    """Every record is accepted, some after they were given back or their holder was killed."""
    live(context, [("java", "share")] * 3, "shared", read_all=False)


def groups_are_administered(context):
    """Kafka's own tool lists, moves, trims and deletes a group."""
    topic = context.topic(partitions=PARTITIONS)
    produce(context, topic, 0, 60)
    kcat = ["kcat", "-b", context.bootstrap, "-G", "tended", topic, "-e", "-q"]
    said = run([*kcat, "-X", "auto.offset.reset=earliest"])
    assert len(said.split()) == 60, said
    check_committed(context, "tended", topic)
    assert "tended" in tool(context, "--list").split()
    tool(context, "--reset-offsets", "--group", "tended", "--topic", topic, "--to-offset", "3",
         "--execute")
    context.broker.restart()
    said = tool(context, "--describe", "--group", "tended", "--offsets")
    rows = [line.split() for line in said.splitlines() if f" {topic} " in line]
    assert [row[3] for row in rows] == ["3"] * PARTITIONS, said
    tool(context, "--delete-offsets", "--group", "tended", "--topic", f"{topic}:0")
    tool(context, "--delete", "--group", "tended")
    assert "tended" not in tool(context, "--list").split()


ALL = [groups_of_one_client, groups_of_all_clients, share_groups, groups_are_administered]
