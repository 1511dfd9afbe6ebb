"""No id is given twice after `_schemas` has lost acknowledged records."""

import itertools
import subprocess

import rest
from nodes import TOPIC, Mirror, RegistryCluster
from rest import assert_same, numbered_schema, until

FLOOR_SETTING = "registry.id.floor"
# The cluster's metadata reserves so many ids at a time.
IDS_PER_BLOCK = 1000
# A subject in this context has ids of its own.
OTHER_CONTEXT = ":.other:"


class Ids:
    """All ids that a registry has given. Each must be above the earlier ones of its context."""

    def __init__(self):
        self.numbers = itertools.count()
        # Subject and schema, by context and id.
        self.given = {"": {}, OTHER_CONTEXT: {}}

    @property
    def highest(self):
        return max(itertools.chain(*self.given.values()))

    def register(self, registry, context="", **fields):
        number = next(self.numbers)
        subject, schema = f"{context}subject-{number}", numbered_schema(number)
        schema_id, highest = registry.register(subject, schema, **fields), max(self.given[context], default=0)
        assert schema_id > highest, f"{registry.url} gave {subject} the id {schema_id}, but {highest} was given before"
        self.given[context][schema_id] = subject, schema
        return schema_id

    def register_on(self, nodes):
        """Registers through each node, in both contexts. Returns the last id of the default context."""
        for node in nodes:
            self.register(node.registry, OTHER_CONTEXT)
            schema_id = self.register(node.registry)
        return schema_id

    def import_far_above(self, registry):
        registry.send("PUT", "/mode?force=true", {"mode": "IMPORT"}).expect(200)
        wanted = self.highest + 50 * IDS_PER_BLOCK
        assert self.register(registry, id=wanted, version=1) == wanted
        registry.send("PUT", "/mode", {"mode": "READWRITE"}).expect(200)

    def is_stored(self, cluster, schema_id):
        subject, _ = self.given[""][schema_id]
        return any(f'"{subject}"' in key for key, _ in cluster.records())

    def check_known(self, registry, schema_id):
        subject, schema = self.given[""][schema_id]
        assert registry.schema_of(schema_id) == schema, f"the id {schema_id} names {registry.schema_of(schema_id)}"
        assert registry.register(subject, schema) == schema_id, f"the known schema of {subject} has got another id"

    def check_agreement(self, nodes):
        """Nodes that have read the lost records must answer as those that have not."""
        for node in nodes:
            assert_same(f"node {node.id} against node {nodes[0].id}", nodes[0].registry.contents(), node.registry.contents())
            for schema_id, (_, schema) in self.given[""].items():
                assert node.registry.schema_of(schema_id) in (schema, None), f"the id {schema_id} names another schema"


def recover_without(cluster, lost):
    """Gives up the records of nodes that are down, and then starts these nodes again."""
    command = ["cluster", "recover", "--lost", ",".join(str(node.id) for node in lost)]

    def is_recovered():
        done = cluster.attempt(*command)
        return done.returncode == 0 and TOPIC in done.stdout + done.stderr

    until("the topic is recovered", is_recovered)
    cluster.start_and_heal()


def replicas_of(cluster):
    return [cluster.nodes[node_id - 1] for node_id in cluster.partition()["replicas"]]


def ids_stay_unique_after_two_recoveries(context):
    """Five nodes keep their controller quorum while two of the three replicas are lost."""
    cluster, ids = RegistryCluster(context, 5), Ids()
    cluster.start_and_heal()
    kept_id = ids.register(cluster.registry)
    ids.register_on(cluster.nodes)

    # The second recovery loses all that was written since the first.
    for imports in [False, True]:
        *lost, survivor = replicas_of(cluster)
        survivor.stop()
        lost_id = ids.register_on([node for node in cluster.nodes if node is not survivor])
        if imports:
            ids.import_far_above(lost[0].registry)
        for node in lost:
            node.kill()
        survivor.spawn()
        recover_without(cluster, lost)
        assert ids.is_stored(cluster, kept_id) and not ids.is_stored(cluster, lost_id), "the recovery should lose only the last records"

    ids.register_on(cluster.nodes)
    ids.check_known(cluster.registry, kept_id)
    ids.check_agreement(cluster.nodes)


def ids_stay_unique_after_empty_recoveries(context):
    # Without this setting, the registry would add replicas.
    cluster, ids = RegistryCluster(context, 3, settings=["broker.offsets.topic.replication.factor=1"]), Ids()
    cluster.start_and_heal()
    cluster.run("topic", "create", TOPIC, "-p", "1", "-r", "1", "-c", "cleanup.policy=compact")
    for _ in range(2):
        lost_id = ids.register_on(cluster.nodes)
        [lost] = replicas_of(cluster)
        lost.kill()
        recover_without(cluster, [lost])
        assert not ids.is_stored(cluster, lost_id), "the recovery should lose all records"

    ids.register_on(cluster.nodes)
    ids.check_agreement(cluster.nodes)


def ids_stay_unique_after_the_topic_is_deleted(context):
    cluster, ids = RegistryCluster(context, 1), Ids()
    cluster.start_and_heal()
    for _ in range(IDS_PER_BLOCK + 10):
        ids.register(cluster.registry)
    ids.register_on(cluster.nodes)
    assert cluster.attempt("topic", "delete", TOPIC).returncode != 0, "the topic was deleted while the registry was on"

    cluster.restart_all(has_registry=False)
    cluster.run("topic", "delete", TOPIC)
    cluster.restart_all()
    assert cluster.registry.get("/subjects") == []

    # Another registry may have used the topic meanwhile. Even a floor that is too low repeats no id of this one.
    cluster.registry.try_register("refused", numbered_schema("refused")).expect(rest.NOT_PERMITTED)
    cluster.run("cluster", "config", "set", f"{FLOOR_SETTING}=1")
    ids.register_on(cluster.nodes)


def check_needs_a_floor(cluster, ids, known_id):
    """New ids are refused, also after a restart, until the operator names a floor."""

    def check_refuses():
        for subject in ["refused", f"{OTHER_CONTEXT}refused"]:
            refusal = cluster.registry.try_register(subject, numbered_schema("refused")).expect(rest.NOT_PERMITTED)
            assert f"corelog cluster config set {FLOOR_SETTING}" in refusal["message"], refusal
        ids.check_known(cluster.registry, known_id)

    check_refuses()
    cluster.restart_all()
    check_refuses()

    floor = ids.highest + 10 * IDS_PER_BLOCK
    cluster.run("cluster", "config", "set", f"{FLOOR_SETTING}={floor}")
    schema_id = ids.register_on(cluster.nodes)
    assert schema_id >= floor, f"the id {schema_id} is below the floor {floor}"


def a_lost_controller_quorum_needs_a_floor(context):
    cluster, ids = RegistryCluster(context, 3), Ids()
    survivor, *lost = cluster.nodes
    cluster.start_and_heal()
    known_id = ids.register_on(cluster.nodes)
    # A floor from before the recovery proves nothing.
    cluster.run("cluster", "config", "set", f"{FLOOR_SETTING}={2 * IDS_PER_BLOCK}")
    ids.register_on(cluster.nodes)
    cluster.heal()

    survivor.stop()
    ids.import_far_above(lost[0].registry)
    lost_id = ids.register_on(lost)
    for node in lost:
        node.kill()
    command = [context.binary, "log", "recover", survivor.dir, "--lost", "2,3", "--only-this-directory"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr

    cluster.nodes = [survivor]
    cluster.start_and_heal()
    assert not ids.is_stored(cluster, lost_id), "the recovery should lose the last records"
    check_needs_a_floor(cluster, ids, known_id)


def a_failover_needs_a_floor(context):
    primary, standby, ids = RegistryCluster(context, 1), RegistryCluster(context, 1, port_distance=10), Ids()
    primary.start_and_heal()
    standby.start_and_heal()
    known_id = ids.register_on(primary.nodes)
    mirror = Mirror(context, primary, standby)
    mirror.wait_for(known_id)

    mirror.kill()
    lost_id = ids.register_on(primary.nodes)
    primary.nodes[0].kill()
    standby.run("mirror", "failover", TOPIC, "--yes")
    assert not ids.is_stored(standby, lost_id), "the failover should lose the last records"
    check_needs_a_floor(standby, ids, known_id)


ALL = [
    ids_stay_unique_after_two_recoveries,
    ids_stay_unique_after_empty_recoveries,
    ids_stay_unique_after_the_topic_is_deleted,
    a_lost_controller_quorum_needs_a_floor,
    a_failover_needs_a_floor,
]
