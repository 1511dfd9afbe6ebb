"""Apache Kafka's own tools move partitions between the nodes of a cluster, and elect leaders."""

import json
import re
import time

from admin import COMMANDS, tools
from clients import Kcat, Skipped, run

MOVED_SECONDS = 60
ELECTED_SECONDS = 30
# The offset at which corelog continues after a first unclean election.
JUMP_TARGET = 10**12
RATE = 50_000_000


def nodes_of(context):
    known = run(["kcat", "-L", "-b", context.bootstrap]).decode()
    return sorted(set(re.findall(r"broker (\d+) at", known)), key=int)


def check(words, wanted):
    [(code, said)] = tools([words])
    assert code == 0 and re.search(wanted, said), f"{words}: exit {code}\n{said[-2000:]}"
    return said


def partitions_are_moved_by_tools(context):
    """A plan is made, carried out with a throttle, listed, verified and cancelled. One node has nowhere to go."""
    nodes = nodes_of(context)
    if len(nodes) < 3:
        raise Skipped("it needs three nodes or more")
    server = ["--bootstrap-server", context.bootstrap]
    reassign = [f"{COMMANDS}.reassign.ReassignPartitionsCommand", *server]
    topic = context.topic(partitions=2)

    def write(name, content):
        path = f"{context.options.folder}/{name}.json"
        with open(path, "w") as file:
            json.dump(content, file)
        return path

    def place(*replicas):
        entries = [{"topic": topic, "partition": p, "replicas": [int(n) for n in replicas]} for p in range(2)]
        return ["--reassignment-json-file", write("moves", {"version": 1, "partitions": entries})]

    def verify(file):
        deadline = time.monotonic() + MOVED_SECONDS
        while "still in progress" in (said := check([*reassign, *file, "--verify"], r"Status of partition")):
            assert time.monotonic() < deadline, said
            time.sleep(0.5)
        assert said.count("is completed") == 2, said
        assert "Clearing broker-level throttles" in said and "Clearing topic-level throttles" in said, said

    chosen = write("topics", {"version": 1, "topics": [{"topic": topic}]})
    planned = check([*reassign, "--generate", "--broker-list", ",".join(nodes), "--topics-to-move-json-file", chosen],
                    r"Proposed partition reassignment configuration")
    plan = json.loads(planned.strip().splitlines()[-1])
    assert len(plan["partitions"]) == 2, planned

    for replicas in (nodes[:1], nodes[1:], nodes[::-1]):
        file = place(*replicas)
        check([*reassign, *file, "--execute", "--throttle", str(RATE)],
              r"throttle limit was set to 50000000 B/s(?s:.*)Successfully started")
        check([*reassign, "--list"], r"(Current|No) partition reassignments")
        verify(file)
        # The leadership goes to the first of them by itself.
        elect = [f"{COMMANDS}.LeaderElectionCommand", *server, "--topic", topic, "--partition", "0", "--election-type"]
        check([*elect, "preferred"], r"Successfully completed leader election|Valid replica already elected")
        check([*elect, "unclean"], r"Valid replica already elected")
        described = check([f"{COMMANDS}.TopicCommand", *server, "--describe", "--topic", topic], r"Partition: 1")
        assert described.count(f"Leader: {replicas[0]}\t") >= 1, described
        assert described.count(f"Replicas: {','.join(replicas)}\t") == 2, described
    check([*reassign, *place(*nodes), "--cancel"], r"None of the specified partition moves are active")


def leaders_are_elected_without_a_majority(context):
    """Each two of three nodes share a partition. One node is killed, and the others go on with what they have."""
    nodes = nodes_of(context)
    if len(nodes) != 3:
        raise Skipped("it needs three nodes")
    server, name = ["--bootstrap-server", context.bootstrap], "compat-pairs"
    describe = [f"{COMMANDS}.TopicCommand", *server, "--describe", "--topic", name]
    pairs = ",".join(f"{one}:{other}" for one, other in zip(nodes, nodes[1:] + nodes[:1]))
    check([f"{COMMANDS}.TopicCommand", *server, "--create", "--topic", name, "--replica-assignment", pairs], "Created")
    produce_to_each(context, name)
    context.broker.kill()
    deadline = time.monotonic() + ELECTED_SECONDS
    while check(describe, "Partition: 2").count("Leader: none") < 2:
        assert time.monotonic() < deadline, "a node is dead, and its partitions have leaders"
    elect = [f"{COMMANDS}.LeaderElectionCommand", *server, "--all-topic-partitions", "--election-type", "unclean"]
    check(elect, r"Successfully completed leader election \(UNCLEAN\)")
    assert "Leader: none" not in check(describe, "Partition: 2")
    produce_to_each(context, name)
    context.broker.start()
    context.broker.heal()
    if not context.options.kafka:
        read_across_the_jump(context, name)


def produce_to_each(context, topic):
    for partition in range(3):
        run(["kcat", "-P", "-b", context.bootstrap, "-t", topic, "-p", str(partition)], input=b"v\n")


def read_across_the_jump(context, topic):
    """Each client reads a recovered partition from its start, and from an offset that a lost record could have had."""
    ends = [Kcat().consume(context.bootstrap, topic, partition, "end", 0) for partition in range(3)]
    partition = ends.index([f"end {JUMP_TARGET + 1}"])
    for client in context.clients:
        read = client.consume_all(context.bootstrap, topic, [(partition, "start", 2), (partition, "1000", 1)])
        offsets = [[int(line.split("\t")[1]) for line in lines] for lines in read]
        assert offsets == [[0, JUMP_TARGET], [JUMP_TARGET]], f"{client.name}: {offsets}"


ALL = [partitions_are_moved_by_tools, leaders_are_elected_without_a_majority]
