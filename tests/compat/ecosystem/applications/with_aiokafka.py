"""The steps of client_libraries.py with aiokafka."""

import asyncio
import os
import sys

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.admin import AIOKafkaAdminClient, NewTopic
from aiokafka.helpers import create_ssl_context

STEP, NAME = sys.argv[1:]
LOGIN = {
    "bootstrap_servers": os.environ["BOOTSTRAP"].split(","),
    "security_protocol": "SASL_SSL",
    "ssl_context": create_ssl_context(cafile=os.environ["AUTHORITY"]),
    "sasl_mechanism": "SCRAM-SHA-512",
    "sasl_plain_username": NAME,
    "sasl_plain_password": os.environ["PASSWORD"],
}


async def send(producer, values):
    encoded = [str(value).encode() for value in values]
    futures = [await producer.send(NAME, value, key=value[-1:], headers=[("echo", value * 20)]) for value in encoded]
    await asyncio.gather(*futures)


async def create():
    admin = AIOKafkaAdminClient(**LOGIN)
    await admin.start()
    await admin.create_topics([NewTopic(NAME, 3, 3)])
    await admin.close()


async def produce():
    async with AIOKafkaProducer(**LOGIN, enable_idempotence=True, compression_type="gzip") as producer:
        count = 0
        while not os.path.exists("produce.stop"):
            await send(producer, range(count, count + 10))
            count += 10
            print("acknowledged", count, flush=True)
            await asyncio.sleep(0.02)


async def consume():
    settings = {"group_id": NAME, "auto_offset_reset": "earliest", "isolation_level": "read_committed"}
    async with AIOKafkaConsumer(NAME, **LOGIN, **settings) as consumer:
        while not os.path.exists("consume.stop"):
            for batch in (await consumer.getmany(timeout_ms=1000)).values():
                for record in batch:
                    fields = [record.key, dict(record.headers)["echo"], record.value]
                    print("record", b" ".join(fields).decode(), flush=True)


async def transact():
    async with AIOKafkaProducer(**LOGIN, transactional_id=NAME) as producer:
        for label in ["first", "aborted", "last"]:
            await producer.begin_transaction()
            await send(producer, [f"{label}-{number}" for number in range(10)])
            if label == "aborted":
                await producer.abort_transaction()
            else:
                await producer.commit_transaction()


STEPS = {"create": create, "produce": produce, "consume": consume, "transact": transact}
asyncio.run(STEPS[STEP]())
