"""Every API in every version, by users that are allowed everything except one operation on one type of resource.

Only what the ACLs decide is compared: the codes of refusals and where they stand, the names that a list shows, and the
authorized operations. A case notes that for a user without a deny, and for each deny that makes a difference.
"""

import itertools

import bodies
from batches import TRANSACTIONAL, batch
from of_policy import (
    ALL_OPERATIONS,
    ALLOW,
    ANY,
    CLUSTER,
    DENY,
    GROUP,
    LITERAL,
    READ,
    TOPIC,
    TRANSACTIONAL_ID,
    deletion,
)
from of_schemas import filled
from probe import Probe, Unanswered, is_fine, until

TYPES = {"Topic": TOPIC, "Group": GROUP, "Cluster": CLUSTER, "TransactionalId": TRANSACTIONAL_ID}
# In the order of Kafka's numbers.
OPERATIONS = ["All", "Read", "Write", "Create", "Delete", "Alter", "Describe", "ClusterAction", "DescribeConfigs", "AlterConfigs"]
OPERATIONS += ["IdempotentWrite", "CreateTokens", "DescribeTokens", "TwoPhaseCommit"]
# Each is a user's name.
DENIES = {
    f"{operation}On{kind}": (number, TYPES[kind]) for kind in TYPES for number, operation in enumerate(OPERATIONS, ALL_OPERATIONS)
}
# Three operations decide on the deletion of a topic, so each combination of their denies has a user.
DELETION_DENIES = ["DescribeOnTopic", "DeleteOnTopic", "DeleteOnCluster"]
DELETERS = {"But".join(["All", *denied]): denied for count in range(4) for denied in itertools.combinations(DELETION_DENIES, count)}
FREE, ADMIN, PASSWORD = "NoDeny", "admin", "secret"
PASSWORDS = " ".join(f'user_{user}="{PASSWORD}"' for user in [ADMIN, FREE, *DENIES, *DELETERS])
JAAS = f'org.apache.kafka.common.security.plain.PlainLoginModule required username="{ADMIN}" password="{PASSWORD}" {PASSWORDS};'
REFUSALS = {29, 30, 31, 53}
# Parts of the names of the APIs that corelog doesn't serve.
UNSERVED = ["DelegationToken", "Telemetry", "RaftVoter", "ShareGroupState", "UnregisterController"]
# The topic, the group with offsets, and the open transaction.
LISTED = ["orders", "readers", "open"]
CONFIGS = {"topic": (2, "orders"), "brokers": (4, ""), "broker": (4, "1"), "log levels": (8, "1"), "group": (32, "readers")}
SESSION_MS = "3600000"
# Members stay for the whole scenario without a heartbeat.
SETTINGS = {f"group.{kind}.{limit}session.timeout.ms": SESSION_MS for kind in ["consumer", "share", "streams"] for limit in ["max.", ""]}
SETTINGS |= {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": f"User:{ADMIN};User:ANONYMOUS",
    "sasl.enabled.mechanisms": "PLAIN",
}


def log_in(probe: Probe, user: str) -> bool:
    probe.close()
    probe.send("SaslHandshake", 1, {"Mechanism": "PLAIN"}, 1)
    return is_fine(probe.send("SaslAuthenticate", 1, {"AuthBytes": f"\0{user}\0{PASSWORD}".encode()}, 2))


def acl(user: str, permission: int, operation: int, kind: int) -> dict:
    resource = {"ResourceType": kind, "ResourceName": "kafka-cluster" if kind == CLUSTER else "*", "ResourcePatternType": LITERAL}
    return {**resource, "Principal": f"User:{user}", "Host": "*", "Operation": operation, "PermissionType": permission}


def new_topic(name: str) -> dict:
    return {"Topics": [{"Name": name, "NumPartitions": 1, "ReplicationFactor": 1}]}


def joins(suffix: str) -> dict:
    """The first heartbeat in each kind of group."""
    topics, timeout = {"SubscribedTopicNames": ["orders"]}, {"RebalanceTimeoutMs": int(SESSION_MS)}
    tasks = {"ActiveTasks": [], "StandbyTasks": [], "WarmupTasks": [], "ProcessId": "process"}
    topology = {"Topology": {"Subtopologies": [{"SubtopologyId": "0", "SourceTopics": ["orders"]}]}}
    kinds = {"Consumer": topics | timeout | {"TopicPartitions": []}, "Share": topics, "Streams": timeout | tasks | topology}
    return {kind: {"GroupId": kind + suffix, "MemberId": "member", **more} for kind, more in kinds.items()}


def create(probe: Probe) -> tuple:
    """The ACLs, and something of each kind to describe. Gives the topic."""
    acls = [acl("*", ALLOW, ALL_OPERATIONS, kind) for kind in TYPES.values()]
    probe.insist("CreateAcls", 1, {"Creations": acls + [acl(user, DENY, *denied) for user, denied in DENIES.items()]})
    topic = ("orders", probe.insist("CreateTopics", 1, new_topic("orders"))["Topics"][0]["TopicId"])
    probe.insist("Produce", 1, bodies.produce(topic))
    probe.coordinator("group")
    probe.coordinator("transaction")
    probe.insist("OffsetCommit", 1, {"GroupId": "readers", "Topics": bodies.offsets(topic)})
    given = probe.insist("InitProducerId", 1, {"TransactionalId": "open", "TransactionTimeoutMs": 900_000})
    added = {"TransactionalId": "open", "Topics": [{"Name": "orders", "Partitions": [0]}]}
    added |= {key: given[key] for key in ["ProducerId", "ProducerEpoch"]}
    probe.insist("AddPartitionsToTxn", 1, {f"V3AndBelow{key}": value for key, value in added.items()}, 3)
    for kind, body in joins("").items():

        def is_assigned(api: str = f"{kind}GroupHeartbeat", body: dict = body) -> list:
            told = probe.insist(api, 1, body)
            return told.get("ActiveTasks") or (told.get("Assignment") or {}).get("TopicPartitions")

        until(f"an assignment in the group {kind}", is_assigned)
    resting = {"GroupId": "resting", "Topics": [{"TopicName": "orders", "Partitions": [{}]}]}
    probe.insist("AlterShareGroupOffsets", 1, resting)
    return topic


def partition_cases(topic: tuple) -> list:
    transactional = batch(producer=(9999, 0), sequence=0, attributes=TRANSACTIONAL)
    operations = {"IncludeClusterAuthorizedOperations": True, "IncludeTopicAuthorizedOperations": True}
    return [
        ("Produce", "plain", 0, bodies.produce(topic)),
        ("Produce", "transactional", 0, bodies.produce(topic, transactional, transaction="other")),
        ("Fetch", "consumer", 0, bodies.fetch(topic, MaxBytes=1)),
        ("Fetch", "replica", 0, bodies.fetch(topic, MaxBytes=1, **bodies.as_replica(9))),
        ("Metadata", "by name", 0, bodies.metadata(topic) | operations),
        ("Metadata", "by id", 12, {"Topics": [{"Name": None, "TopicId": topic[1]}]}),
        ("Metadata", "list", 1, {"Topics": None}),
        ("DescribeTopicPartitions", "by name", 0, {"Topics": [{"Name": "orders"}]}),
        ("DescribeTopicPartitions", "list", 0, {}),
        ("DescribeLogDirs", "list", 0, {"Topics": None}),
        ("CreateTopics", "trial", 0, new_topic("new") | {"validateOnly": True}),
        ("DeleteTopics", "missing", 0, {"Topics": [{"Name": "missing"}], "TopicNames": ["missing"], "TimeoutMs": 20_000}),
        ("InitProducerId", "idempotent", 0, {"TransactionalId": None}),
        ("InitProducerId", "transactional", 0, {"TransactionalId": "other", "TransactionTimeoutMs": 60_000}),
        ("DescribeTransactions", "list", 0, {"TransactionalIds": ["open"]}),
        ("ListTransactions", "list", 0, {}),
    ]


def group_cases(topic: tuple) -> list:
    operations, everything = {"IncludeAuthorizedOperations": True}, {"GroupId": "readers", "Topics": None}
    keys = [("group", 0, "readers"), ("transaction", 1, "open"), ("share partition", 6, "Share:AAAAAAAAAAAAAAAAAAAAAQ:0")]
    accepted = [{"AcknowledgeTypes": [1]}]
    acknowledged = {"Topics": bodies.share_fetch("Share", topic, 1, accepted)["Topics"], "ShareSessionEpoch": 1}
    named = {"GroupId": "resting", "Topics": [{"TopicName": "orders", "Partitions": [0]}]}
    return [
        *[
            ("FindCoordinator", case, first, {"KeyType": kind, "Key": key, "CoordinatorKeys": [key]})
            for kind, (case, first, key) in enumerate(keys)
        ],
        ("OffsetFetch", "by name", 0, bodies.offset_fetch("readers", topic)),
        ("OffsetFetch", "list", 2, {**everything, "Groups": [everything]}),
        ("SyncGroup", "no member", 0, {"GroupId": "other", "ProtocolType": "consumer", "ProtocolName": "range"}),
        ("OffsetDelete", "no offset", 0, {"GroupId": "readers", "Topics": [{"Name": "missing", "Partitions": [{}]}]}),
        ("DescribeGroups", "with offsets", 0, {"Groups": ["readers"], **operations}),
        ("ListGroups", "list", 0, {}),
        *[(f"{kind}GroupHeartbeat", "join", 0, body) for kind, body in joins("-joined").items()],
        *[(f"{kind}GroupDescribe", "with a member", 0, {"GroupIds": [kind], **operations}) for kind in joins("")],
        ("ShareFetch", "first", 0, bodies.share_fetch("Share", topic, 0) | {"MaxWaitMs": 0}),
        ("ShareAcknowledge", "in a session", 0, {"GroupId": "Share", "MemberId": "member", **acknowledged}),
        ("DescribeShareGroupOffsets", "by name", 0, {"Groups": [named]}),
        ("DescribeShareGroupOffsets", "list", 0, {"Groups": [{"GroupId": "resting", "Topics": None}]}),
        ("AlterShareGroupOffsets", "at rest", 0, {"GroupId": "resting", "Topics": [{"TopicName": "orders", "Partitions": [{}]}]}),
        ("DeleteShareGroupOffsets", "no offset", 0, {"GroupId": "resting", "Topics": [{"TopicName": "missing"}]}),
    ]


def cluster_cases() -> list:
    nobody = dict.fromkeys(["ResourceTypeFilter", "PatternTypeFilter", "Operation", "PermissionType"], ANY)
    nobody |= {"ResourceNameFilter": None, "PrincipalFilter": "User:nobody", "HostFilter": None}
    quota = {"Entity": [{"EntityType": "user", "EntityName": "nobody"}], "Ops": [{"Key": "producer_byte_rate", "Remove": True}]}
    configs = {case: {"Resources": [{"ResourceType": kind, "ResourceName": name}]} for case, (kind, name) in CONFIGS.items()}
    return [
        ("DescribeAcls", "none", 0, nobody),
        ("CreateAcls", "one", 0, {"Creations": [acl("other", ALLOW, READ, TOPIC)]}),
        ("DeleteAcls", "none", 0, {"Filters": [nobody]}),
        ("AlterClientQuotas", "none", 0, {"Entries": [quota]}),
        ("AlterUserScramCredentials", "none", 0, {"Deletions": [deletion("nobody")]}),
        ("DescribeCluster", "with operations", 0, {"IncludeClusterAuthorizedOperations": True}),
        *[
            ("DescribeConfigs", case, 0, {"Resources": [body["Resources"][0] | {"ConfigurationKeys": ["none"]}]})
            for case, body in configs.items()
        ],
        *[("IncrementalAlterConfigs", case, 0, body | {"ValidateOnly": True}) for case, body in configs.items()],
        *[("AlterConfigs", case, 0, body | {"ValidateOnly": True}) for case, body in configs.items() if case != "log levels"],
    ]


def cases(probe: Probe, topic: tuple) -> list:
    """Each is the API, a name, the first version and the body. An API without a case gets one from its schema."""
    written = partition_cases(topic) + group_cases(topic) + cluster_cases()
    # Each user sends the two APIs of SASL when it logs in.
    skipped = ["Sasl", *UNSERVED]
    apis = [api for api in probe.apis.values() if not any(part in api.name for part in skipped)]
    rest = [api for api in apis if api.name not in {case[0] for case in written}]
    return written + [(api.name, "from the schema", 0, filled(api.request, "other", topic)) for api in rest]


def decided(value: object, names: dict, path: str = "") -> set:
    """What the ACLs have decided in a response. `names` has a word for each value that a list may show."""
    if isinstance(value, dict):
        return {fact for key, inner in value.items() for fact in decided(inner, names, f"{path}.{key}".lstrip("."))}
    if isinstance(value, list):
        return {fact for inner in value for fact in decided(inner, names, path)}
    if path.endswith("ErrorCode") and value in REFUSALS or path.endswith("AuthorizedOperations") and value >= 0:
        return {f"{path}={value}"}
    return {f"shows {names[value]}"} if value in names else set()


def denials(probe: Probe) -> None:
    until("a login", lambda: log_in(probe, ADMIN))
    topic = create(probe)
    names = {name: name for name in LISTED} | {topic[1]: topic[0]}
    for user in [FREE, *DENIES]:
        assert log_in(probe, user), user
        for api, case, first, body in cases(probe, topic):
            for version in probe.versions(api, first):
                if api == "ShareAcknowledge":
                    probe.send("ShareFetch", 1, bodies.share_fetch("Share", topic, 0) | {"MaxWaitMs": 0})
                response = probe.send(api, 1, body, version)
                assert not isinstance(response, Unanswered), f"{user}: {api} v{version}: {case}: {response}"
                found = ", ".join(sorted(decided(response, names if case in ("list", "by id") else {}))) or "no refusal"
                noted = probe.answers.setdefault((api, f"denied, {case}"), {}).setdefault(version, {})
                if found != noted.get(FREE):
                    noted[user] = found


def denied_deletions(probe: Probe) -> None:
    """DeleteTopics by name and by id: the error code, and whether the response has the topic's name and id."""
    until("a login", lambda: log_in(probe, ADMIN))
    acls = [acl(user, ALLOW, ALL_OPERATIONS, kind) for user in DELETERS for kind in [TOPIC, CLUSTER]]
    acls += [acl(user, DENY, *DENIES[deny]) for user, denied in DELETERS.items() for deny in denied]
    probe.insist("CreateAcls", 1, {"Creations": acls})
    for user, key, state in itertools.product(DELETERS, ["Name", "TopicId"], ["existing", "missing"]):
        assert log_in(probe, ADMIN)
        [topic] = probe.insist("CreateTopics", 1, new_topic(probe.name("deleted")))["Topics"]
        body = {"Topics": [{"Name": None, key: topic[key]}], "TimeoutMs": 20_000}
        if state == "missing":
            probe.insist("DeleteTopics", 1, body, 6)
        assert log_in(probe, user), user
        [result] = probe.send("DeleteTopics", 1, body, 6)["Responses"]
        shown = {f"Has{field}": result[field] == topic[field] for field in ["Name", "TopicId"]}
        probe.note("DeleteTopics", f"{state}, by {key}, as {user}", {"ErrorCode": result["ErrorCode"], **shown}, 6)


ALL = [denials, denied_deletions]
