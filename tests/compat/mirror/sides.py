"""Apache Kafka and corelog, with the same two listeners.

The mirror and the applications use the one with TLS, SCRAM and ACLs. The test itself is a super user on the plain one.
"""

import os
import secrets
from unittest import mock

import bodies
import zookeeper
from clients import run
from issuers import Authority
from probe import Probe, is_fine, until
from secure_cluster import SecureNode, by_password, write

import schema
from cluster import PORTS_OF_A_NODE, Cluster, kafka_nodes, ports_from

SECURE_PORT = 7
MECHANISM = "SCRAM-SHA-512"
PASSWORD = secrets.token_hex(12)
TOPIC_RESOURCE = 2


class Side:
    """One cluster. Its topics are named by text, and `bootstrap` is its secure listener."""

    def __init__(self, name, nodes, options, authority, helpers=()):
        self.name, self.options, self.authority = name, options, authority
        self.cluster, self.servers = Cluster(nodes, options.binary), [*helpers, *nodes]
        self.probe = Probe(self.cluster, schema.load(options.jars), None, options.folder)
        self.bootstrap = ",".join(f"127.0.0.1:{node.port + SECURE_PORT}" for node in nodes)

    def start(self):
        self.cluster.start()
        for node in self.probe.nodes:
            until(f"all nodes of {self.name}", lambda node=node: self.knows_all(node))
        self.cluster.heal()

    def knows_all(self, node):
        return len(self.probe.send("Metadata", node, {}).get("Brokers", [])) == len(self.probe.nodes)

    def administer(self, *words, **more):
        return run([self.options.binary, *words, "-b", self.cluster.bootstrap], **more).decode()

    def add_user(self, user):
        self.administer("user", "create", user, "--password-file", "-", input=PASSWORD.encode())

    def allow(self, user, permissions):
        for resource, operations in permissions.items():
            flags = [word for operation in operations.split() for word in ("--operation", operation)]
            self.administer("acl", "allow", user, *resource.split(), *flags)

    def settings(self, user):
        """For Java, and for librdkafka."""
        return [one | {"bootstrap.servers": self.bootstrap} for one in by_password(MECHANISM, user, PASSWORD, self.authority)]

    def files(self, user, more=None):
        stem = f"{self.options.folder}/{self.name}-{user}-{secrets.token_hex(2)}"
        return [write(f"{stem}.{kind}", one | (more or {})) for kind, one in zip(["java", "librdkafka"], self.settings(user))]

    def consumers(self, more=None):
        """Clients that start in this context are the user `app`, and read committed records."""
        java, librdkafka = self.files("app", {"isolation.level": "read_committed", **(more or {})})
        return mock.patch.dict(os.environ, COMPAT_JAVA_CONFIG=java, KCAT_CONFIG=librdkafka)

    def create(self, topic, partitions=1, replicas=None, configs=None):
        flags = [word for key, value in (configs or {}).items() for word in ("-c", f"{key}={value}")]
        self.administer("topic", "create", topic, "-p", str(partitions), "-r", str(replicas or len(self.probe.nodes)), *flags)

    def alter(self, topic, key, value):
        self.probe.insist("IncrementalAlterConfigs", 1, bodies.alter(TOPIC_RESOURCE, topic, key, value))

    def setting(self, topic, key):
        asked = {"Resources": [{"ResourceType": TOPIC_RESOURCE, "ResourceName": topic, "ConfigurationKeys": [key]}]}
        return self.probe.insist("DescribeConfigs", 1, asked)["Results"][0]["Configs"][0]["Value"]

    def partitions(self, topic):
        return until(f"{topic} in {self.name}", lambda: self.probe.partitions(topic))

    def insist(self, api, find_node, body, version):
        """Looks for the node again before each try, because leaders move."""
        answers = [None]

        def ask():
            if (node := find_node()) in self.probe.nodes:
                answers.append(self.probe.send(api, node, body, version))
                return is_fine(answers[-1])
            return False

        try:
            until(f"{self.name} to take {api} {body}", ask)
        except TimeoutError as error:
            raise TimeoutError(f"{error}; it said {answers[-1]}") from None
        return answers[-1]

    def ask_leader(self, api, topic, partition, body, version):
        return self.insist(api, lambda: self.partitions(topic)[partition]["LeaderId"], body, version)

    def offset(self, topic, partition, time):
        asked = bodies.list_offsets((topic, None), time, partition)
        return self.ask_leader("ListOffsets", topic, partition, asked, 7)["Topics"][0]["Partitions"][0]["Offset"]

    def spans(self, topic):
        """The offsets of each partition."""
        return [range(self.offset(topic, at, -2), self.offset(topic, at, -1)) for at in range(len(self.partitions(topic)))]

    def ask_coordinator(self, api, body):
        return self.insist(api, lambda: self.probe.coordinator("group", body["GroupId"]), body, 7)

    def commit(self, group, topic, offset, epoch=-1):
        self.ask_coordinator("OffsetCommit", {"GroupId": group, "Topics": bodies.offsets((topic, None), offset, CommittedLeaderEpoch=epoch)})

    def committed(self, group, topic):
        return self.ask_coordinator("OffsetFetch", bodies.offset_fetch(group, (topic, None)))["Topics"][0]["Partitions"][0]["CommittedOffset"]


def common_settings(port, store):
    return {
        "listeners": f"PLAINTEXT://127.0.0.1:{port},SASL_SSL://127.0.0.1:{port + SECURE_PORT}",
        "sasl.enabled.mechanisms": MECHANISM,
        "ssl.keystore.location": f"{store}.p12",
        "ssl.keystore.password": PASSWORD,
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
        "auto.create.topics.enable": "false",
        "offsets.topic.num.partitions": 1,
        "transaction.state.log.num.partitions": 1,
        "group.initial.rebalance.delay.ms": 0,
    }


def kafka_settings(port, store, count):
    common, majority = common_settings(port, store), count // 2 + 1
    return common | {
        "listeners": f"{common['listeners']},CONTROLLER://127.0.0.1:{port + 1}",
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT",
        f"listener.name.sasl_ssl.{MECHANISM.lower()}.sasl.jaas.config": "org.apache.kafka.common.security.scram.ScramLoginModule required;",
        "offsets.topic.replication.factor": count,
        "transaction.state.log.replication.factor": count,
        "transaction.state.log.min.isr": majority,
        "min.insync.replicas": majority,
        "log.retention.ms": -1,
        "log.cleaner.backoff.ms": 200,
        "log.flush.start.offset.checkpoint.interval.ms": 500,
        # A killed node can register again only after its session has ended.
        "broker.session.timeout.ms": 6000,
        "broker.heartbeat.interval.ms": 500,
    }


def both(options, count):
    """Kafka and corelog, neither of them started."""
    folder, authority = options.folder, Authority(options.folder, "company")
    store, ports = authority.issue("broker", PASSWORD), ports_from(options.port, count)
    settings, helpers = [kafka_settings(port, store, count) for port in ports], []
    if options.kafka3:
        helpers = [zookeeper.ZooKeeper(folder, options.port + 1, f"{options.kafka3}/*")]
        theirs = [zookeeper.Kafka(folder, port, *helpers, settings[at] | {"broker.id": at + 1}) for at, port in enumerate(ports)]
    else:
        theirs = kafka_nodes(folder, options.port, count, lambda node: settings[node - 1], f"{options.jars}/*")
    ours = corelog_side("corelog", options, ports_from(options.port + PORTS_OF_A_NODE * count, count), authority, store)
    return Side("Kafka", theirs, options, authority.pem, helpers), ours


def corelog_side(name, options, ports, authority, store):
    flags = ["--insecure", "-s", "log.journal_file_bytes=32MiB"]
    nodes = [SecureNode(options.folder, port, options.binary, flags) for port in ports]
    for number, node in enumerate(nodes, 1):
        config = write(f"{options.folder}/corelog-{node.port}.properties", common_settings(node.port, store))
        node.options += ["--node-id", str(number), "--config", config]
        if len(nodes) > 1:
            node.join(",".join(node.name for node in nodes))
    return Side(name, nodes, options, authority.pem)
