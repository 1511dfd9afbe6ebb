"""The errors that franz-go reports to an application while brokers are killed, each provoked on purpose.

franz-go 1.18 has three rules (`retryable.Request` and `doInitProducerID` in `pkg/kgo`):

- It doesn't retry a refused dial to the coordinator that it has cached.
- It retries NOT_COORDINATOR only within the session timeout. That time counts from the first
  request, so a join that has waited for other members may have used it up.
- It doesn't retry an InitProducerId that has to wait for the abort of an open transaction.

These checks pass on corelog and on Apache Kafka alike. That is why errors.py allows the three.
"""

import json
import subprocess
import time

import errors
import transactions
from clients import Skipped, run
from confluent_kafka import Consumer, Producer
from groups import (
    PARTITIONS,
    PATIENCE_SECONDS,
    SESSION_SECONDS,
    Member,
    franz_go_member,
    produce,
    until,
)

from admin import COMMANDS, tools

GROUP = "waiting-join"
# A session timeout that outlasts the check.
LONG_SESSION_SECONDS = 300


def group_with_members(context, count):
    """The description of the group; None unless it has that many members."""
    describe = ["group", "describe", GROUP, "--format", "json", "-b", context.bootstrap]
    done = subprocess.run([context.options.binary, *describe], capture_output=True, check=False)
    if done.returncode != 0:
        return None
    [group] = json.loads(done.stdout)
    return group if len(group["members"]) == count else None


def full_coordinator(context):
    """The id of the group's coordinator; None unless it has all three members."""
    group = group_with_members(context, 3)
    return group and group["coordinator"]


def is_stable(context, member_count):
    group = group_with_members(context, member_count)
    return group and group["state"] == "Stable"


def node_with_id(context, wanted):
    listed = json.loads(run(["kcat", "-L", "-J", "-b", context.bootstrap]))
    [address] = [broker["name"] for broker in listed["brokers"] if broker["id"] == wanted]
    return next(node for node in context.broker.nodes if node.bootstrap == address)


def elect_preferred_leaders(context):
    """corelog does so by itself within seconds, Kafka only every 5 minutes."""
    context.broker.heal()
    elect = [f"{COMMANDS}.LeaderElectionCommand", "--bootstrap-server", context.bootstrap]
    [(code, said)] = tools([[*elect, "--all-topic-partitions", "--election-type", "preferred"]])
    assert code == 0, said


def reported(member):
    return {errors.name_of(line) for line in list(member.said) if line.startswith("error ")}


def a_waiting_join_outlives_its_coordinator(context):
    """The coordinator is killed, and later gets its group back. Two members wait in a join each time."""
    if context.options.nodes < 3:
        raise Skipped("it needs three nodes or more")
    topic = context.topic(partitions=PARTITIONS)
    client = {"bootstrap.servers": context.bootstrap, "log_level": 0}
    # This member stops polling, and so holds up the next rebalance.
    holder = Consumer({**client, "group.id": GROUP, "session.timeout.ms": LONG_SESSION_SECONDS * 1000})
    holder.subscribe([topic])
    until("the first member has partitions", lambda: holder.poll(0.1) is None and holder.assignment())
    elect_preferred_leaders(context)
    sessions = [SESSION_SECONDS, LONG_SESSION_SECONDS]
    members = [Member(franz_go_member(context, topic, GROUP, "range", seconds)) for seconds in sessions]
    try:
        first = until("both joins wait", lambda: full_coordinator(context))
        node = node_with_id(context, first)
        node.kill()
        until("both joins wait elsewhere", lambda: full_coordinator(context) not in (None, first))
        time.sleep(SESSION_SECONDS)
        node.start()
        elect_preferred_leaders(context)
        until("both joins wait there again", lambda: full_coordinator(context) == first)
        # librdkafka doesn't repeat a LeaveGroup that has reached the former coordinator. A join finds the new one.
        until("the first member has joined", lambda: holder.poll(0.1) is None and is_stable(context, 3))
        holder.close()
        until("the first member has left", lambda: is_stable(context, 2))
        produce(context, topic, 0, PARTITIONS)
        until("both members read", lambda: all(member.seen for member in members))
    finally:
        for member in members:
            member.kill()
        context.broker.start()
    errors.check(context, members, errors.OF_GROUPS)
    # The second member had time left for retries, so it shows that the brokers' answers lead to the coordinator.
    wanted = [{"net.OpError", "NOT_COORDINATOR at a join"}, {"net.OpError"}]
    assert [reported(member) for member in members] == wanted, [member.said for member in members]


def a_copier_fences_an_open_transaction(context):
    """The marker of the abort can't be written at first, because its partition's only node is dead."""
    if context.options.nodes < 3:
        raise Skipped("it needs three nodes or more")
    source, target = context.topic(partitions=PARTITIONS), context.topic(partitions=PARTITIONS)
    produce(context, source, 0, PARTITIONS)
    context.broker.heal()
    name = "fenced-copier"
    create = [f"{COMMANDS}.TopicCommand", "--bootstrap-server", context.bootstrap, "--create", "--topic", name]
    [(code, said)] = tools([[*create, "--replication-factor", "1", "--config", "min.insync.replicas=1"]])
    assert code == 0, said
    client = {"bootstrap.servers": context.bootstrap, "log_level": 0}
    fenced = Producer({**client, "transactional.id": name, "transaction.timeout.ms": LONG_SESSION_SECONDS * 1000})
    fenced.init_transactions(PATIENCE_SECONDS)
    fenced.begin_transaction()
    fenced.produce(name, "open", partition=0)
    assert fenced.flush(PATIENCE_SECONDS) == 0
    node = node_with_id(context, fenced.list_topics(name, PATIENCE_SECONDS).topics[name].partitions[0].leader)
    node.kill()
    copier = Member(transactions.command(context, "franz-go", source, target, name, name))
    try:
        until("the copier is refused", lambda: "CONCURRENT_TRANSACTIONS at an init" in reported(copier))
        node.start()
        transactions.check_exactly_once(context, target, {str(value) for value in range(PARTITIONS)})
    finally:
        copier.kill()
        context.broker.start()
    errors.check(context, [copier], errors.OF_TRANSACTIONS)
    # Later checks kill a node, and expect that every partition has a replica left.
    [(code, said)] = tools([[f"{COMMANDS}.TopicCommand", "--bootstrap-server", context.bootstrap, "--delete", "--topic", name]])
    assert code == 0, said
    # Later checks expect that the restarted node leads its partitions again.
    elect_preferred_leaders(context)


ALL = [a_waiting_join_outlives_its_coordinator, a_copier_fences_an_open_transaction]
