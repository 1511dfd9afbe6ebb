"""Transactions in each version, with and without the epoch per transaction of KIP-890."""

import time

import bodies
from batches import TRANSACTIONAL, batch
from of_groups import LOADING, coordinators, on_both
from of_partitions import ROLES
from probe import until

# The coordinator loads, or still writes the markers of the transaction before.
EARLY = [*LOADING, 51]
# From these versions on, a transaction has its own epoch, and Produce adds the partition.
END_WITH_EPOCH, PRODUCE_WITH_EPOCH = 5, 12


def transactions(probe):
    nodes = coordinators(probe, "transaction")
    for version in range(7):
        transaction(probe, nodes, version)


def transaction(probe, nodes, version):
    topic, name, group = probe.topic("orders", [1, 2]), probe.name("copier"), probe.name("readers")
    both = on_both(probe, nodes, version)

    def ask(api, case, body, **more):
        return both(api, case, body, again=EARLY, **more)

    def state():
        return probe.insist("DescribeTransactions", nodes[0], {"TransactionalIds": [name]})["TransactionStates"][0]

    def write(case, sequence, node=1):
        # After a batch with an old timestamp, Kafka would write the marker to a new segment, where a fetch ends.
        now, producer = int(time.time() * 1000), (me["ProducerId"], me["ProducerEpoch"])
        records = batch(time=now, producer=producer, sequence=sequence, attributes=TRANSACTIONAL)
        body = bodies.produce(topic, records, transaction=name)
        # Kafka asks the coordinator for these, and says 19 while it is busy.
        probe.ask("Produce", f"transaction, {case}", node, body, PRODUCE_WITH_EPOCH - END_WITH_EPOCH + version, again=[19, *EARLY])

    def add(case, topic, epoch):
        topics = [{"Name": topic[0], "Partitions": [0]}]
        body = {"V3AndBelow" + key: value for key, value in {**me, "ProducerEpoch": epoch, "Topics": topics}.items()}
        probe.ask("AddPartitionsToTxn", f"{case}, not the coordinator", nodes[1], body, min(version, 3))
        probe.ask("AddPartitionsToTxn", case, nodes[0], body, min(version, 3), again=EARLY)

    start = {"TransactionalId": name, "TransactionTimeoutMs": 120_000}
    ask("InitProducerId", "long timeout", {**start, "TransactionTimeoutMs": 1 << 30})
    ask("InitProducerId", "first", start)
    given = ask("InitProducerId", "again", start)
    me = {"TransactionalId": name, "ProducerId": given["ProducerId"], "ProducerEpoch": given["ProducerEpoch"]}
    fenced, stranger = {**me, "ProducerEpoch": 0}, {**me, "ProducerId": me["ProducerId"] + 1_000_000}
    if version < END_WITH_EPOCH:
        ask("EndTxn", "nothing to commit", {**me, "Committed": True})
        write("partition not added", 0)
        add("fenced", topic, 0)
        add("unknown topic", bodies.NO_TOPIC, me["ProducerEpoch"])
        add("added", topic, me["ProducerEpoch"])
        ask("AddOffsetsToTxn", "fenced", {**fenced, "GroupId": group})
        ask("AddOffsetsToTxn", "added", {**me, "GroupId": group})
    for role, node in ROLES.items():
        write(role, 0, node)
    of_group = on_both(probe, coordinators(probe, "group"), version)
    commit = {"GroupId": group, "Topics": bodies.offsets(topic)}
    of_group("TxnOffsetCommit", "fenced", {**fenced, **commit}, again=EARLY)
    of_group("TxnOffsetCommit", "member", {**me, **commit}, again=EARLY)
    stable = bodies.offset_fetch(group, topic, RequireStable=True)
    probe.ask_all("OffsetFetch", "pending", probe.coordinator("group"), stable, again=LOADING)
    probe.ask_all("ListOffsets", "open transaction", 1, bodies.list_offsets(topic, IsolationLevel=1))
    probe.ask("DescribeProducers", "open transaction", 1, bodies.indexes(topic))
    ask("DescribeTransactions", "open", {"TransactionalIds": [name]})
    ask("ListTransactions", "open", {"ProducerIdFilters": [me["ProducerId"]], "StateFilters": ["Ongoing", "NoSuch"]})
    ask("EndTxn", "fenced", {**fenced, "Committed": True})
    ask("EndTxn", "another producer", {**stranger, "Committed": True})
    ask("EndTxn", "abort", {**me, "Committed": False})
    until("the markers", lambda: state()["TransactionState"] == "CompleteAbort")
    ask("EndTxn", "abort again", {**me, "Committed": False})
    ask("EndTxn", "commit after the abort", {**me, "Committed": True})
    write("after its end", 1)
    probe.ask_all("Fetch", "aborted", 1, bodies.fetch(topic, IsolationLevel=1))
    marker = {"ProducerId": stranger["ProducerId"], "CoordinatorEpoch": 9, **bodies.indexes(topic)}
    for role, node in ROLES.items():
        probe.ask("WriteTxnMarkers", role, node, {"Markers": [marker]}, version)


ALL = [transactions]
