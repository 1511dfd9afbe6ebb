"""The steps of client_libraries.py with kafka-python."""

import os
import sys
import time
from contextlib import closing

from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer
from kafka.admin import NewTopic

STEP, NAME = sys.argv[1:]
LOGIN = {
    "bootstrap_servers": os.environ["BOOTSTRAP"].split(","),
    "security_protocol": "SASL_SSL",
    "ssl_cafile": os.environ["AUTHORITY"],
    "sasl_mechanism": "SCRAM-SHA-512",
    "sasl_plain_username": NAME,
    "sasl_plain_password": os.environ["PASSWORD"],
}


def send(producer, values):
    encoded = [str(value).encode() for value in values]
    futures = [producer.send(NAME, value, key=value[-1:], headers=[("echo", value * 20)]) for value in encoded]
    for future in futures:
        future.get()


def create():
    with closing(KafkaAdminClient(**LOGIN)) as admin:
        admin.create_topics([NewTopic(NAME, 3, 3)])


def produce():
    with closing(KafkaProducer(**LOGIN, enable_idempotence=True, compression_type="gzip")) as producer:
        count = 0
        while not os.path.exists("produce.stop"):
            send(producer, range(count, count + 10))
            count += 10
            print("acknowledged", count, flush=True)
            time.sleep(0.02)


def consume():
    settings = {"group_id": NAME, "auto_offset_reset": "earliest", "isolation_level": "read_committed"}
    with closing(KafkaConsumer(NAME, **LOGIN, **settings)) as consumer:
        while not os.path.exists("consume.stop"):
            for batch in consumer.poll(timeout_ms=1000).values():
                for record in batch:
                    fields = [record.key, dict(record.headers)["echo"], record.value]
                    print("record", b" ".join(fields).decode(), flush=True)


def transact():
    with closing(KafkaProducer(**LOGIN, transactional_id=NAME)) as producer:
        producer.init_transactions()
        for label in ["first", "aborted", "last"]:
            producer.begin_transaction()
            send(producer, [f"{label}-{number}" for number in range(10)])
            if label == "aborted":
                producer.abort_transaction()
            else:
                producer.commit_transaction()


STEPS = {"create": create, "produce": produce, "consume": consume, "transact": transact}
STEPS[STEP]()
