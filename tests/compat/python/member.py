"""A member of a group, through librdkafka, until SIGTERM: member.py BOOTSTRAP TOPIC GROUP PROTOCOL [SESSION_MS].

Prints a line a record, before its offset is committed. PROTOCOL is consumer, or the assignor of the
classic protocol. Errors are reported as errors.py says.
"""

import signal
import sys

from confluent_kafka import Consumer, KafkaError, KafkaException

import settings
from errors import report


def main(bootstrap, topic, group, protocol, session_ms="10000"):
    config = {
        **settings.of(bootstrap),
        "group.id": group,
        "auto.offset.reset": "earliest",
        "enable.auto.commit": False,
    }
    if protocol == "consumer":
        config["group.protocol"] = "consumer"
    else:
        config["partition.assignment.strategy"] = protocol
        config["session.timeout.ms"] = int(session_ms)
    consumer = Consumer(config)
    consumer.subscribe([topic])
    stopped = []
    signal.signal(signal.SIGTERM, lambda *_: stopped.append(True))
    behind = False
    while not stopped or behind:
        message = consumer.poll(0.2)
        try:
            if message is not None and message.error():
                report(message.error())
            elif message is not None:
                print(message.value().decode(), flush=True)
                consumer.commit(message, asynchronous=False)
            elif behind:
                consumer.commit(asynchronous=False)
                behind = False
        except KafkaException as error:
            # The partition is another member's now, which reads the record again. Or the group
            # rebalances, and this member keeps it: then nobody gets the record again.
            behind = error.args[0].code() != KafkaError._NO_OFFSET
            if behind:
                report(error.args[0])
    consumer.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
