"""An idempotent producer of librdkafka: BOOTSTRAP [TRANSACTIONAL_ID]. It does what compat.SendLines does."""

import sys

import settings
from confluent_kafka import Producer


def main():
    bootstrap, *transactional_id = sys.argv[1:]
    config = {**settings.of(bootstrap), "enable.idempotence": True, "linger.ms": 0}
    producer = Producer(config | {"transactional.id": transactional_id[0]} if transactional_id else config)
    if transactional_id:
        producer.init_transactions()
        producer.begin_transaction()
    outcomes = []
    for line in sys.stdin:
        if line == "flush\n":
            producer.flush()
            print("flushed", flush=True)
        else:
            topic, value = line.split()
            producer.produce(topic, value, partition=0, on_delivery=lambda error, _: outcomes.append(error))
    producer.flush()
    assert not any(outcomes), outcomes
    if transactional_id:
        producer.commit_transaction()


if __name__ == "__main__":
    main()
