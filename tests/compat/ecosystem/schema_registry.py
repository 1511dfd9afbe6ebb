"""Karapace's schema registry, which keeps its state in the topic `_schemas`, and its REST proxy."""

import contextlib
import json

import manual
import settings
from confluent_kafka import Consumer, Producer
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from workspace import PATIENCE_SECONDS, http

KARAPACE_VERSION = "6.2.0"
SECTION = "Schema registry"
TOPIC = "payments"
SUBJECT = f"{TOPIC}-value"
VALUE = SerializationContext(TOPIC, MessageField.VALUE)
AVRO = "application/vnd.kafka.avro.v2+json"
REST = "application/vnd.kafka.v2+json"


def payment_schema(id_type):
    return json.dumps({"type": "record", "name": "Payment", "fields": [{"name": "id", "type": id_type}]})


@contextlib.contextmanager
def registry(workspace, variables):
    """Runs the registry during the block. Yields the tool, and a client with an empty cache."""
    url = f"http://127.0.0.1:{workspace.port}"
    with workspace.running("registry", [workspace.options.karapace, "-m", "karapace"], variables) as tool:
        tool.until("it is the primary", lambda: http(f"{url}/master_available")["master_available"])
        version = http(f"{url}/_health")["karapace_version"]
        assert version == KARAPACE_VERSION, f"this is Karapace {version}, but the manual names {KARAPACE_VERSION}"
        yield tool, SchemaRegistryClient({"url": url, "timeout": PATIENCE_SECONDS})


def produce_avro(workspace, client, id_type, ids):
    serialize, producer = AvroSerializer(client, payment_schema(id_type)), Producer(settings.of(workspace.bootstrap))
    for number in ids:
        producer.produce(TOPIC, serialize({"id": number}, VALUE))
    assert producer.flush(PATIENCE_SECONDS) == 0


def expect_payments(tool, poll, count):
    ids = []

    def has_all():
        ids.extend(payment["id"] for payment in poll())
        return len(ids) >= count

    tool.until(f"{count} payments are read", has_all)
    assert sorted(ids) == list(range(count)), ids


def use_rest_proxy(workspace, variables):
    """Produces the payments 200 to 299, and consumes all 300."""
    password = json.loads(workspace.cluster.administer("user", "create", "proxy", "--format", "json"))["password"]
    workspace.cluster.administer("acl", "allow", "proxy", "--read", TOPIC, "--write", TOPIC, "--group", "proxy")
    own = {
        "KARAPACE_PORT": str(workspace.port + 1),
        "KARAPACE_SASL_PLAIN_USERNAME": "proxy",
        "KARAPACE_SASL_PLAIN_PASSWORD": password,
    }
    url = f"http://127.0.0.1:{workspace.port + 1}"
    with workspace.running("proxy", [workspace.options.karapace, "-m", "karapace.kafka_rest_apis"], variables | own) as proxy:
        proxy.until("it lists the topic", lambda: TOPIC in http(f"{url}/topics", media_type=REST))
        records = [{"value": {"id": number}} for number in range(200, 300)]
        http(f"{url}/topics/{TOPIC}", {"value_schema": payment_schema("long"), "records": records}, AVRO)
        http(f"{url}/consumers/proxy", {"name": "one", "format": "avro", "auto.offset.reset": "earliest"}, REST)
        consumer = f"{url}/consumers/proxy/instances/one"
        http(f"{consumer}/subscription", {"topics": [TOPIC]}, REST)
        expect_payments(proxy, lambda: [record["value"] for record in http(f"{consumer}/records", media_type=AVRO)], 300)


def schema_registry(workspace):
    """After the registry and each node were killed, old records are decoded, and their schema evolves."""
    login = workspace.create_user(SECTION)
    variables = {
        **manual.properties(SECTION),
        "KARAPACE_BOOTSTRAP_URI": workspace.bootstrap,
        "KARAPACE_SSL_CAFILE": login["ssl.ca.location"],
        "KARAPACE_SASL_PLAIN_PASSWORD": login["sasl.password"],
        "KARAPACE_HOST": "127.0.0.1",
        "KARAPACE_PORT": str(workspace.port),
        "KARAPACE_REGISTRY_HOST": "127.0.0.1",
        "KARAPACE_REGISTRY_PORT": str(workspace.port),
        "KARAPACE_LOG_LEVEL": "INFO",
    }
    workspace.create_topic(TOPIC)
    with registry(workspace, variables) as (_, client):
        produce_avro(workspace, client, "int", range(100))
    workspace.cluster.restart()
    with registry(workspace, variables) as (tool, client):
        assert client.get_versions(SUBJECT) == [1]
        assert not client.test_compatibility(SUBJECT, Schema(payment_schema("string"), "AVRO"))
        produce_avro(workspace, client, "long", range(100, 200))
        assert client.get_versions(SUBJECT) == [1, 2]
        deserialize = AvroDeserializer(client)
        group = {"group.id": "payments", "auto.offset.reset": "earliest"}
        with contextlib.closing(Consumer(settings.of(workspace.bootstrap) | group)) as consumer:
            consumer.subscribe([TOPIC])
            expect_payments(tool, lambda: [deserialize(record.value(), VALUE) for record in consumer.consume(200, 1)], 200)
        use_rest_proxy(workspace, variables)
