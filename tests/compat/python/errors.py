"""The errors that applications get from their clients, and which of them a run may show.

A member writes a line `error NAME DETAILS` to its standard error for each one, and goes on. NAME is
Kafka's name of the error code, or the client's own name where there is no code. A client's log is
not looked at: it tells of what the client has got over by itself.

`run.py --kafka --nodes 3` prints what the same members get from Apache Kafka. The sets named SEEN are what Kafka 4.4
has shown so. The other names are allowed by the protocol, and each set says why.
"""

import collections
import sys

# franz_go.py provokes these, and explains them.
SEEN_BY_FRANZ_GO = {"net.OpError", "NOT_COORDINATOR at a join"}
SEEN_IN_GROUPS = {"COORDINATOR_LOAD_IN_PROGRESS", *SEEN_BY_FRANZ_GO}
# Java's share consumer says this of acknowledgements that were on their way when their connection broke.
SEEN_IN_SHARE_GROUPS = {"UNKNOWN_SERVER_ERROR"}
SEEN_IN_TRANSACTIONS = {
    "COORDINATOR_NOT_AVAILABLE",
    "_INCONSISTENT",
    "_TIMED_OUT",
    "_TRANSPORT",
    "CONCURRENT_TRANSACTIONS at an init",
    *SEEN_BY_FRANZ_GO,
}
# corelog must not show these, though Kafka does. They are requests that ran out of time while Kafka waited for a dead
# broker's session to end, and corelog elects new leaders at once.
ONLY_KAFKA = {"COORDINATOR_NOT_AVAILABLE", "_INCONSISTENT", "_TIMED_OUT"}

# A group rebalances, because a member comes or goes, or because its coordinator has moved.
REBALANCE = {
    "REBALANCE_IN_PROGRESS",
    "ILLEGAL_GENERATION",
    "UNKNOWN_MEMBER_ID",
    "STALE_MEMBER_EPOCH",
    # Java's name for the last three.
    "CommitFailedException",
}
# A coordinator's broker has died, and the client has given up before the next one was there.
COORDINATOR = {"NOT_COORDINATOR", "COORDINATOR_NOT_AVAILABLE", "COORDINATOR_LOAD_IN_PROGRESS"}
# Acknowledgements of a share consumer belong to a session with the leader, and die with it.
SHARE_SESSION = {
    "SHARE_SESSION_NOT_FOUND",
    "INVALID_SHARE_SESSION_EPOCH",
    "NOT_LEADER_OR_FOLLOWER",
    "DisconnectException",
}
# What librdkafka says of a connection to a broker that has died.
CONNECTION = {"_TRANSPORT", "_WAIT_COORD"}

# Each is what Kafka has shown, and what the protocol allows besides.
OF_GROUPS = SEEN_IN_GROUPS, REBALANCE | COORDINATOR | CONNECTION
OF_SHARE_GROUPS = SEEN_IN_SHARE_GROUPS, SHARE_SESSION
# Nothing fences a copier that runs, and none of its transactions takes long enough to be aborted.
OF_TRANSACTIONS = SEEN_IN_TRANSACTIONS, REBALANCE | CONNECTION


def report(error):
    """For the members that use librdkafka: `error` is a KafkaError."""
    print("error", error.name(), error.str(), file=sys.stderr, flush=True)


def name_of(line):
    """franz-go keeps only the text of a failed dial when it commits a transaction's offsets."""
    if line.startswith("error NOT_COORDINATOR unable to join group session"):
        return "NOT_COORDINATOR at a join"
    if line.startswith("error CONCURRENT_TRANSACTIONS") and "unable to initialize a producer ID" in line:
        return "CONCURRENT_TRANSACTIONS at an init"
    return "net.OpError" if "unable to dial: dial tcp" in line else line.split()[1]


def check(context, members, expected):
    """Prints how often each error came. Fails if one is not allowed, and other nodes were there."""
    lines = [line for member in members for line in list(member.said) if line.startswith("error ")]
    counts = collections.Counter(name_of(line) for line in lines)
    examples = {name_of(line): line for line in lines}
    for name, count in sorted(counts.items()):
        print(f"     {count} times: {examples[name][:200]}", flush=True)
    if context.options.nodes == 1:
        # While the only broker is away, any call may run out of time.
        return
    seen, by_protocol = expected
    allowed = by_protocol | (seen if context.options.kafka else seen - ONLY_KAFKA)
    wrong = [line for name, line in examples.items() if name not in allowed]
    assert not wrong, "errors that applications should not get:\n" + "\n".join(wrong)
