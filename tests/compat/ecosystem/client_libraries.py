"""One scenario for each client library, which has a program in applications/.

A program takes a step and a name. The name is its user, topic, group and transactional id. The
variables BOOTSTRAP, PASSWORD and AUTHORITY have the rest of its login. The steps are:

    create    Creates the topic with three partitions and three replicas.
    produce   Sends the numbers from 0 on, ten at a time, and prints `acknowledged COUNT`.
    consume   Prints `record KEY HEADER VALUE` for each committed record, and commits its offsets.
    transact  Commits `first-0` to `first-9`, aborts ten of `aborted`, and commits ten of `last`.

`produce` and `consume` end when the file STEP.stop exists. A record's key is the last character of
its value. Its header `echo` repeats the value 20 times, so that compression pays.
"""

import contextlib
import json
import re
import sys
from collections import Counter
from pathlib import Path

from clients import run
from manual import HERE
from workspace import PATIENCE_SECONDS

APPLICATIONS = HERE / "applications"


def kafka_python(workspace):
    check(workspace, [sys.executable, APPLICATIONS / "with_kafka_python.py"])


def aiokafka(workspace):
    check(workspace, [sys.executable, APPLICATIONS / "with_aiokafka.py"])


def kafkajs(workspace):
    modules = f"NODE_PATH={workspace.options.build}/kafkajs/node_modules"
    check(workspace, ["env", modules, "node", APPLICATIONS / "kafkajs/main.js"])


def sarama(workspace):
    check(workspace, [f"{workspace.options.build}/sarama"])


def spring(workspace):
    workspace.compile("spring", "applications/WithSpring.java")
    check(workspace, workspace.java("spring", "WithSpring"))


class Application:
    """A library's program, with a user whose ACLs cover only the names that start with its own."""

    def __init__(self, workspace, command):
        self.workspace, self.command, self.name = workspace, command, workspace.folder.name
        cluster = workspace.cluster
        user = json.loads(cluster.administer("user", "create", self.name, "--format", "json"))
        flags = ["--read", "--write", "--manage", "--group", "--transactional-id"]
        cluster.administer("acl", "allow", self.name, *(f"{flag}={self.name}*" for flag in flags))

        (workspace.folder / "client.properties").write_text(user["java"])
        self.variables = {
            "BOOTSTRAP": cluster.bootstrap,
            "PASSWORD": user["password"],
            "AUTHORITY": f"{cluster.security}/authority.pem",
        }

    @contextlib.contextmanager
    def running(self, step, log=None):
        """Runs a step during the block, and then requires that it ends without an error."""
        stop = self.workspace.folder / f"{step}.stop"
        stop.unlink(missing_ok=True)
        with self.workspace.running(log or step, [*self.command, step, self.name], self.variables) as tool:
            yield tool
            stop.touch()
            assert tool.process.wait(PATIENCE_SECONDS) == 0, f"{step} has failed: see {tool.log}"

    def run(self, step):
        with self.running(step):
            pass

    def stored(self, isolation):
        """The records as kcat reads them, in the format of `records`."""
        kcat = ["kcat", "-C", "-b", self.workspace.bootstrap, "-t", self.name, "-e", "-q", "-f", "%k %h %s\n"]
        return run([*kcat, "-X", f"isolation.level={isolation}"]).decode().replace(" echo=", " ").splitlines()


def printed(tool, word):
    return re.findall(rf"^{word} (.*)\n", Path(tool.log).read_text(), re.MULTILINE)


def acknowledged(producer):
    return max(map(int, printed(producer, "acknowledged")), default=0)


def records(values):
    return [f"{value[-1]} {value * 20} {value}" for value in map(str, values)]


def transaction(label):
    return records(f"{label}-{number}" for number in range(10))


def assert_same(found, wanted):
    missing, extra = Counter(wanted) - Counter(found), Counter(found) - Counter(wanted)
    assert not missing and not extra, f"missing: {list(missing)[:5]}, extra: {list(extra)[:5]}"


def wait_for_records(consumer, wanted):
    consumer.until("it has all records", lambda: set(wanted) <= set(printed(consumer, "record")))


def wait_for_progress(producer, consumer):
    # Ten records may be under way already, so only the next ten show progress.
    count = acknowledged(producer) + 20
    producer.until("more is acknowledged", lambda: acknowledged(producer) >= count)
    wait_for_records(consumer, records(range(count)))


def stream_across_kills(application, cluster):
    """Producer and consumer go on while each node in turn is down. Returns what is acknowledged."""
    with application.running("consume") as consumer:
        with application.running("produce") as producer:
            wait_for_progress(producer, consumer)
            for _ in cluster.nodes:
                cluster.kill()
                try:
                    wait_for_progress(producer, consumer)
                finally:
                    cluster.start()

            cluster.heal()
            wait_for_progress(producer, consumer)

        sent = records(range(acknowledged(producer)))
        wait_for_records(consumer, sent)
    return sent


def check(workspace, command):
    """Each record is stored once and in order. The group resumes, and skips aborted records."""
    application = Application(workspace, command)
    application.run("create")

    sent = stream_across_kills(application, workspace.cluster)
    stored = application.stored("read_committed")
    assert_same(stored, sent)
    for key in "0123456789":
        numbers = [int(record.split()[-1]) for record in stored if record.startswith(key)]
        assert numbers == sorted(numbers), f"the records of key {key} are out of order"

    application.run("transact")
    committed = transaction("first") + transaction("last")
    with application.running("consume", log="resume") as consumer:
        wait_for_records(consumer, committed)
    assert_same(printed(consumer, "record"), committed)
    assert_same(application.stored("read_uncommitted"), sent + committed + transaction("aborted"))
