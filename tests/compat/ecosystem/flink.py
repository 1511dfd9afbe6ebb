"""Flink's Kafka source and exactly-once sink, in the job of FlinkCopy.java."""

import manual
from secure_cluster import write

TARGETS = ["results-INCREMENTING", "results-POOLING"]


def flink(workspace):
    """Each record is copied exactly once. A task fails in an open transaction, and then each node is killed."""
    settings = {**workspace.create_java_user("Flink"), **manual.properties("Flink")}
    for topic in ["clicks", *TARGETS]:
        workspace.create_topic(topic)
    workspace.compile("flink", "FlinkCopy.java")
    command = workspace.java("flink", "FlinkCopy", write(workspace.folder / "client.properties", settings), workspace.port)
    wanted = []

    def produce(values):
        workspace.produce("clicks", values)
        wanted.extend(map(str, values))

    def is_copied(isolation="read_committed"):
        return all(set(workspace.consume(topic, isolation)) >= set(wanted) for topic in TARGETS)

    produce(range(1000))
    with workspace.running("flink", command) as job:
        job.until("the first records are committed", is_copied)
        produce(["poison"])
        job.until("transactions are open", lambda: is_copied("read_uncommitted"))
        (workspace.folder / "fail").touch()
        job.until("the task has recovered", is_copied)
        for first in [1000, 2000, 3000]:
            produce(range(first, first + 1000))
            workspace.cluster.kill()
            workspace.cluster.start()
        produce(range(4000, 5000))
        job.until("all records are committed", is_copied)
    for topic in TARGETS:
        found = workspace.consume(topic)
        assert sorted(found) == sorted(wanted), f"{topic} has {len(found)} records instead of {len(wanted)}"
        assert workspace.consume(topic, "read_uncommitted").count("poison") > 1, f"{topic} has no aborted record"
