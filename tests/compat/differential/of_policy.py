"""Users, quotas and ACLs. Each scenario removes what it has stored. Kafka is recorded with its authorizer."""

import re
import time

from probe import NODES, Probe, until

TOPIC, GROUP, CLUSTER, TRANSACTIONAL_ID, USER = 2, 3, 4, 5, 7
ANY, MATCH, LITERAL, PREFIXED = 1, 2, 3, 4
ALL_OPERATIONS, READ, WRITE = 2, 3, 4
DENY, ALLOW = 2, 3
PRODUCE, FETCH = "producer_byte_rate", "consumer_byte_rate"
REQUEST, MUTATION, CONNECTION = "request_percentage", "controller_mutation_rate", "connection_creation_rate"


def upsertion(name: str, mechanism: int = 1, **more: object) -> dict:
    password = b"p" * (64 if mechanism == 2 else 32)
    return {"Name": name, "Mechanism": mechanism, "Iterations": 4096, "Salt": b"salt", "SaltedPassword": password, **more}


def deletion(name: str, mechanism: int = 1) -> dict:
    return {"Name": name, "Mechanism": mechanism}


def users(probe: Probe) -> None:
    def alter(case: str, upsertions: list, deletions: list) -> None:
        probe.ask("AlterUserScramCredentials", case, 2, {"Upsertions": upsertions, "Deletions": deletions})

    def describe(case: str, names: list | None) -> None:
        # Kafka's brokers hear of a change a little after it was acknowledged.
        mark = probe.name("mark")
        probe.insist("AlterUserScramCredentials", 2, {"Upsertions": [upsertion(mark)]})
        probe.insist("DescribeUserScramCredentials", 3, {"Users": [{"Name": mark}]})
        probe.insist("AlterUserScramCredentials", 2, {"Deletions": [deletion(mark)]})

        def keep(response: dict) -> None:
            response["Results"] = [result for result in response["Results"] if result["User"] != mark]

        body = {"Users": None if names is None else [{"Name": name} for name in names]}
        probe.ask("DescribeUserScramCredentials", case, 3, body, keep=keep)

    alter("new", [upsertion("ann"), upsertion("bob", 2, Iterations=16384)], [])
    alter("a second mechanism", [upsertion("ann", 2, Iterations=8192)], [])
    alter("two mechanisms at once", [upsertion("cy"), upsertion("cy", 2)], [])
    alter("a mechanism twice", [upsertion("di"), upsertion("di")], [])
    alter("set and delete", [upsertion("bob", 2)], [deletion("bob", 2)])
    alter("set one and delete the other", [upsertion("bob", 1)], [deletion("bob", 2)])
    alter("no name", [upsertion("")], [])
    alter("unknown mechanism", [upsertion("ed", 3)], [deletion("fay", 0)])
    alter("few iterations", [upsertion("ed", Iterations=4095), upsertion("fay", Iterations=-1)], [])
    alter("many iterations", [upsertion("ed", Iterations=16385)], [])
    alter("delete what is not there", [], [deletion("ed"), deletion("bob", 1), deletion("")])
    describe("all", None)
    describe("none named", [])
    describe("named", ["ann", "nobody"])
    describe("named twice", ["ann", "bob", "ann", "nobody", "nobody"])
    alter("no salt", [upsertion("gil", Salt=b"")], [])
    alter("short salted password", [upsertion("hal", SaltedPassword=b"p")], [])
    alter("delete both", [], [deletion("ann", 1), deletion("ann", 2)])
    for name in ["ann", "bob", "cy", "di", "gil", "hal"]:
        for mechanism in (1, 2):
            probe.send("AlterUserScramCredentials", 2, {"Deletions": [deletion(name, mechanism)]})
    describe("after the deletions", None)


def entry(entity: list, *ops: tuple) -> dict:
    """An operation without a value removes its key."""
    return {
        "Entity": [{"EntityType": kind, "EntityName": name} for kind, name in entity],
        "Ops": [{"Key": op[0], "Value": op[-1] if len(op) > 1 else 0, "Remove": len(op) == 1} for op in ops],
    }


def quotas(probe: Probe) -> None:
    ann, app, ip = ("user", "ann"), ("client-id", "app"), ("ip", "192.0.2.1")
    user, client = ("user", None), ("client-id", None)
    entities = [[ann, app], [client, ann], [user], [user, app], [user, client], [app], [client]]
    changes = {
        "all keys": [entry([ann], (PRODUCE, 1e9), (FETCH, 2e9), (REQUEST, 150.5), (MUTATION, 0.5))],
        "each entity": [entry(e, (PRODUCE, 1e9)) for e in entities],
        "remove": [entry([ann], (FETCH,)), entry([("user", "nobody")], (FETCH,))],
        "no operation": [entry([("user", "bob")])],
        "no entity": [entry([], (PRODUCE, 1))],
        "unknown type": [entry([("group", "g")], (PRODUCE, 1))],
        "unknown key": [entry([("user", "ed")], (PRODUCE, 1e9), ("speed", 1))],
        "remove an unknown key": [entry([ann], ("speed",))],
        "zero": [entry([app], (PRODUCE, 0))],
        "negative": [entry([app], (REQUEST, -1))],
        "a fraction of a byte": [entry([app], (PRODUCE, 1.5))],
        "too large": [entry([app], (PRODUCE, 1e19))],
        "connections of a user": [entry([ann], (CONNECTION, 1000))],
        "bytes of an address": [entry([ip], (PRODUCE, 1000))],
        "an address and a user": [entry([ip, ann], (CONNECTION, 1000))],
    }
    trials = {
        "a type twice": [entry([ann, ("user", "bob")], (PRODUCE, 1e9))],
        "an entity twice": [entry([("user", "cy")], (PRODUCE, 1e9)), entry([("user", "cy")], (FETCH, 1e9))],
        "a key twice": [entry([("user", "di")], (PRODUCE, 1e9), (PRODUCE, 2e9))],
        "an empty name": [entry([("user", "")], (PRODUCE, 1e9)), entry([("client-id", "")], (PRODUCE, 1e9))],
        "not a number": [entry([ann], (REQUEST, float("nan"))), entry([app], (PRODUCE, float("nan")))],
        "infinite": [entry([ann], (REQUEST, float("inf")))],
        "connections of an address": [entry([ip], (CONNECTION, 1000))],
        "validate only": [entry([("user", "fay")], (PRODUCE, 1e9))],
    }
    for case, entries in (changes | trials).items():
        probe.ask_all("AlterClientQuotas", case, 2, {"Entries": entries, "ValidateOnly": case in trials})
    mark = probe.name("mark")
    probe.insist("AlterClientQuotas", 2, {"Entries": [entry([("client-id", mark)], (FETCH, 1e9))]})
    until("the quotas", lambda: mark in str(probe.send("DescribeClientQuotas", 3, {})))
    filters = {
        "all": [],
        "a user": [("user", 0, "ann")],
        "the default user": [("user", 1, None)],
        "any user": [("user", 2, None)],
        "a user and any client": [("user", 0, "ann"), ("client-id", 2, None)],
        "addresses": [("ip", 2, None)],
        "an address and a user": [("ip", 2, None), ("user", 2, None)],
        "a type twice": [("user", 2, None), ("user", 1, None)],
        "unknown type": [("group", 2, None)],
        "unknown match": [("user", 3, None)],
        "no name": [("user", 0, None)],
        "a name for the default": [("user", 1, "ann")],
        "a name for any": [("user", 2, "ann")],
    }
    for case, components in filters.items():
        for strict in (False, True):
            components_sent = [{"EntityType": kind, "MatchType": how, "Match": name} for kind, how, name in components]
            body = {"Components": components_sent, "Strict": strict}
            probe.ask_all("DescribeClientQuotas", case + ", strict" * strict, 3, body)
    for found in probe.send("DescribeClientQuotas", 3, {})["Entries"]:
        ops = [{"Key": value["Key"], "Remove": True} for value in found["Values"]]
        probe.insist("AlterClientQuotas", 2, {"Entries": [{"Entity": found["Entity"], "Ops": ops}]})


def acl(**given: object) -> dict:
    usual = {"ResourceType": TOPIC, "ResourceName": "orders", "ResourcePatternType": LITERAL, "Principal": "User:ann"}
    return {**usual, "Host": "*", "Operation": READ, "PermissionType": ALLOW, **given}


def acl_filter(**given: object) -> dict:
    names = {"ResourceNameFilter": None, "PrincipalFilter": None, "HostFilter": None}
    return {"ResourceTypeFilter": ANY, "PatternTypeFilter": ANY, "Operation": ANY, "PermissionType": ANY, **names, **given}


def begin_acls(probe: Probe) -> None:
    """corelog stores ACLs once it has had a user."""
    probe.insist("AlterUserScramCredentials", 2, {"Upsertions": [upsertion("ann")]})
    probe.insist("AlterUserScramCredentials", 2, {"Deletions": [deletion("ann")]})


def acls(probe: Probe) -> None:
    begin_acls(probe)
    creations = {
        "new": [acl(), acl(Operation=WRITE), acl(Principal="User:*", PermissionType=DENY, Host="192.0.2.1")],
        "twice": [acl(), acl()],
        "patterns": [acl(ResourceName="*"), acl(ResourceName="ord", ResourcePatternType=PREFIXED, Operation=ALL_OPERATIONS)],
        "types": [acl(ResourceType=kind, ResourceName="x") for kind in (GROUP, TRANSACTIONAL_ID, 6, USER)],
        "operations": [acl(ResourceName="each", Operation=operation) for operation in range(2, 16)],
        "the cluster": [acl(ResourceType=CLUSTER, ResourceName="kafka-cluster")],
        "another cluster": [acl(ResourceType=CLUSTER, ResourceName="other")],
        "no name": [acl(ResourceName="")],
        "a name that no topic has": [acl(ResourceName="a b")],
        "a principal without a type": [acl(Principal="ann")],
        "a principal of another type": [acl(Principal="Group:staff")],
        "a principal without a name": [acl(Principal="User:")],
        "a range": [acl(Host="192.0.2.0/24"), acl(Host="2001:db8::/32"), acl(Host="192.0.2.7/24")],
        "a wrong range": [acl(Host="192.0.2.0/33"), acl(Host="a/8")],
        "a mapped range": [acl(Host="::ffff:192.0.2.0/120")],
        "no host": [acl(ResourceName="hosts", Host="")],
        "a host name": [acl(ResourceName="hosts", Host="example.org")],
        "any type": [acl(ResourceType=ANY)],
        "any pattern": [acl(ResourcePatternType=ANY)],
        "a matching pattern": [acl(ResourcePatternType=MATCH)],
        "any operation": [acl(Operation=ANY)],
        "any permission": [acl(PermissionType=ANY)],
        "unknown operation": [acl(Operation=99)],
    }
    for case, created in creations.items():
        probe.ask_all("CreateAcls", case, 2, {"Creations": created})
    probe.insist("DeleteAcls", 2, {"Filters": [acl_filter(ResourceNameFilter="hosts")]})
    probe.insist("CreateAcls", 2, {"Creations": [acl(ResourceName="mark")]})
    until("the ACLs", lambda: probe.send("DescribeAcls", 3, acl_filter(ResourceNameFilter="mark"))["Resources"])
    filters = {
        "a type": {"ResourceTypeFilter": GROUP},
        "a name": {"ResourceNameFilter": "ord"},
        "an empty name": {"ResourceNameFilter": ""},
        "literal": {"ResourceNameFilter": "ord", "PatternTypeFilter": LITERAL},
        "prefixed": {"PatternTypeFilter": PREFIXED},
        "matching": {"ResourceTypeFilter": TOPIC, "ResourceNameFilter": "order", "PatternTypeFilter": MATCH},
        "matching without a name": {"ResourceTypeFilter": CLUSTER, "PatternTypeFilter": MATCH},
        "a principal": {"PrincipalFilter": "User:*"},
        "a host": {"HostFilter": "192.0.2.1"},
        "an operation": {"Operation": ALL_OPERATIONS},
        "a permission": {"PermissionType": DENY},
        "unknown operation": {"Operation": 99},
    }
    for case, given in filters.items():
        probe.ask_all("DescribeAcls", case, 3, acl_filter(**given))
    deletions = {
        "nothing": [acl_filter(ResourceNameFilter="none")],
        "two filters for one ACL": [acl_filter(ResourceTypeFilter=GROUP)] * 2,
        "matching": [acl_filter(**filters["matching"])],
        "unknown operation": [acl_filter(Operation=99)],
        "all": [acl_filter()],
    }
    for case, given in deletions.items():
        probe.ask("DeleteAcls", case, 2, {"Filters": given})


def policy_tools(probe: Probe) -> None:
    def seen(api: str, body: dict, word: str) -> None:
        for node in NODES:
            until(word, lambda node=node: word in str(probe.send(api, node, body)))

    begin_acls(probe)
    configs, zoe = "ConfigCommand", ["--entity-type", "users", "--entity-name", "zoe"]
    probe.tool(configs, "password", "--alter", *zoe, "--add-config", "SCRAM-SHA-512=[iterations=8192,password=secret]")
    probe.tool(configs, "quota", "--alter", *zoe, "--add-config", f"{PRODUCE}=1024")
    seen("DescribeClientQuotas", {}, "zoe")
    probe.tool(configs, "describe", "--describe", *zoe)
    probe.tool(configs, "wrong quota", "--alter", *zoe, "--add-config", f"{PRODUCE}=0")
    probe.tool(configs, "delete the quota", "--alter", *zoe, "--delete-config", PRODUCE)
    probe.tool(configs, "delete the password", "--alter", *zoe, "--delete-config", "SCRAM-SHA-512")
    consumer = ["--allow-principal", "User:zoe", "--consumer", "--topic", "orders-", "--group", "billing"]
    consumer += ["--resource-pattern-type", "prefixed"]
    denied = ["--deny-principal", "User:zoe", "--deny-host", "192.0.2.0/24", "--operation", "All", "--topic", "orders-eu"]
    probe.tool("AclCommand", "consumer", "--add", *consumer)
    probe.tool("AclCommand", "deny", "--add", *denied)
    seen("DescribeAcls", acl_filter(), "orders-eu")
    probe.tool("AclCommand", "list", "--list")
    probe.tool("AclCommand", "match", "--list", "--topic", "orders-us", "--resource-pattern-type", "match")
    probe.tool("AclCommand", "remove the consumer", "--remove", "--force", *consumer)
    probe.tool("AclCommand", "remove the deny", "--remove", "--force", *denied)


def throttled_clients(probe: Probe) -> None:
    """Java's clients move 1.4 MB at 100 kB/s. The first ten seconds of the quota pass at once, so four remain."""
    topic, _ = probe.topic("slow", [1])
    client, count = [("client-id", "slow")], "1400"
    probe.insist("AlterClientQuotas", 2, {"Entries": [entry(client, (PRODUCE, 1e5), (FETCH, 1e5))]})
    until("the quota", lambda: "slow" in str(probe.send("DescribeClientQuotas", 1, {})))
    common = ["--topic", topic, "--num-records", count, "--command-property", "client.id=slow"]
    runs = {
        "ProducerPerformance": ([*common, "--record-size", "1000", "--throughput", "-1"], f"{count} records sent"),
        "ConsumerPerformance": ([*common, "--timeout", "60000", "--fetch-size", "50000"], f", {count}, "),
    }
    for tool, (arguments, done) in runs.items():
        start = time.monotonic()
        said = probe.tool(tool, None, *arguments, "--print-metrics")
        throttle_ms = re.search(r"-throttle-time-max:\S+ +: (\S+)", said)
        found = {"done": done in said, "slowed": time.monotonic() - start > 3, "told": float(throttle_ms[1]) > 0}
        probe.note(tool, "under a quota", found)
    probe.insist("AlterClientQuotas", 2, {"Entries": [entry(client, (PRODUCE,), (FETCH,))]})


ALL = [users, quotas, acls, policy_tools, throttled_clients]
