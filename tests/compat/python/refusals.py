"""A retriable refusal with more requests in flight: real producers repeat no record."""

import contextlib
import os
import queue
import socket
import struct
import subprocess
import sys
import threading

from clients import HERE, Skipped, java, run
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from groups import PATIENCE_SECONDS, until
from transactions import committed

from cluster import Cluster, corelog_nodes

PRODUCE = b"\0\0"
NOT_ENOUGH_REPLICAS = 19
# Behind the ports of a cluster of five.
FIRST_PORT = 60


def frames(connection):
    stream = connection.makefile("rb")
    with contextlib.suppress(OSError):
        while len(size := stream.read(4)) == 4:
            yield size + stream.read(struct.unpack(">i", size)[0])


class SlowLink:
    """A proxy before a broker. While `is_holding`, it keeps Produce requests, and all that follows them on their connection."""

    def __init__(self, port, broker_port):
        self.listener, self.broker_port = socket.create_server(("127.0.0.1", port)), broker_port
        self.is_holding = False
        self.held = queue.Queue()
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                Connection(self, self.listener.accept()[0])

    def close(self):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()


class Connection:
    def __init__(self, link, client):
        self.link, self.client = link, client
        self.server = socket.create_connection(("127.0.0.1", link.broker_port))
        self.waiting, self.responses = queue.Queue(), queue.Queue()
        self.is_held = self.loses_response = False
        for carry in self.carry_requests, self.carry_responses:
            threading.Thread(target=carry, daemon=True).start()

    def carry_requests(self):
        for frame in frames(self.client):
            if self.link.is_holding and frame[4:6] == PRODUCE:
                self.is_held = True
                self.link.held.put(self)
            if self.is_held:
                self.waiting.put(frame)
            else:
                self.server.sendall(frame)

    def carry_responses(self):
        with contextlib.suppress(OSError):
            for frame in frames(self.server):
                if not self.loses_response:
                    self.client.sendall(frame)
                if self.is_held:
                    self.responses.put(frame)

    def release_produce(self):
        """Passes the requests on up to the next Produce. Returns the error code of its only partition."""
        while True:
            request = self.waiting.get_nowait()
            self.server.sendall(request)
            response = self.responses.get(timeout=PATIENCE_SECONDS)
            if request[4:6] == PRODUCE:
                return error_of(struct.unpack_from(">h", request, 6)[0], response)


def error_of(version, response):
    """Size, correlation id, tags and count come before the topic; a count and the partition's index behind it."""
    assert version >= 9, f"Produce of version {version} has another layout"
    topic_at = 4 + 4 + 1 + 1
    topic_bytes = 16 if version >= 13 else response[topic_at]
    return struct.unpack_from(">h", response, topic_at + topic_bytes + 1 + 4)[0]


def require_replicas(leader, topic, count):
    run([leader.binary, "topic", "alter", topic, "--set", f"min.insync.replicas={count}", "-b", leader.bootstrap])


def refuse_first_of_three(leader, link, name, command):
    """The first request is refused, the cause passes before the second, and the third loses its response."""
    strict, other = f"{name}-strict", f"{name}-other"

    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1) as producer:
        try:
            producer.stdin.write(f"{strict} a\n{other} b\nflush\n")
            assert producer.stdout.readline() == "flushed\n"
            require_replicas(leader, strict, 3)
            link.is_holding = True
            for line in f"{strict} c\n", f"{strict} d\n", f"{other} e\n":
                producer.stdin.write(line)
                connection = link.held.get(timeout=PATIENCE_SECONDS)
            link.is_holding = False
            codes = [connection.release_produce()]
            require_replicas(leader, strict, 2)
            codes.append(connection.release_produce())
            connection.loses_response = True
            codes.append(connection.release_produce())
            connection.client.shutdown(socket.SHUT_RDWR)
            producer.stdin.close()
            assert producer.wait(PATIENCE_SECONDS) == 0, f"{name} has failed after the errors {codes}"
        finally:
            producer.kill()
    # The marker of a transaction follows its commit.
    until(f"{name}'s last records are readable", lambda: "d" in committed(leader, strict) and "e" in committed(leader, other))
    stored = [committed(leader, topic) for topic in (strict, other)]
    expected = [["a", "c", "d"], ["b", "e"]], [NOT_ENOUGH_REPLICAS, NOT_ENOUGH_REPLICAS, 0]
    assert (stored, codes) == expected, f"{name}: the records are {stored}, after the errors {codes}"


def await_refusals(leader, topic):
    """Waits until the leader refuses a batch before the append. For a second after a node has stopped, it stores the batch first."""
    require_replicas(leader, topic, 3)
    producer = Producer({"bootstrap.servers": leader.bootstrap, "retries": 0, "log_level": 0})

    def is_refused():
        errors = []
        producer.produce(topic, "probe", on_delivery=lambda error, _: errors.append(error))
        producer.flush(PATIENCE_SECONDS)
        return any(error and error.code() == NOT_ENOUGH_REPLICAS for error in errors)

    until("the leader refuses batches", is_refused)


def create_topics_without_last_node(cluster, names):
    """Makes topics that the first node leads, and stops the last node."""
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    brokers = admin.list_topics(timeout=PATIENCE_SECONDS).brokers.values()
    ids = [broker.id for broker in sorted(brokers, key=lambda broker: broker.port)]
    for created in admin.create_topics([NewTopic(name, 1, replica_assignment=[ids]) for name in names]).values():
        created.result()

    def have_in_sync(count):
        topics = admin.list_topics(timeout=PATIENCE_SECONDS).topics
        partitions = [topics[name].partitions.get(0) if name in topics else None for name in names]
        return all(each and each.leader == ids[0] and len(each.isrs) == count for each in partitions)

    until("the first node leads", lambda: have_in_sync(3))
    cluster.nodes[-1].stop()
    until("the last node is out of sync", lambda: have_in_sync(2))


def a_refusal_repeats_no_record(context):
    """Java's and librdkafka's producers, with and without a transaction, on a cluster of their own."""
    options = context.options
    if options.kafka:
        raise Skipped("Apache Kafka reports the gap")
    cluster = Cluster(corelog_nodes(options.folder, options.port + FIRST_PORT, options.binary, [], 3), options.binary)
    leader = cluster.nodes[0]
    proxy = f"127.0.0.1:{leader.port + 2}"
    leader.options += ["--advertise-kafka", proxy]
    clients = {"librdkafka": [sys.executable, os.path.join(HERE, "python", "send_lines.py")], "java": java("compat.SendLines")}
    producers = {name: [*command, proxy] for name, command in clients.items()}
    producers |= {f"{name}-transactional": [*command, name] for name, command in producers.items()}
    with contextlib.ExitStack() as running:
        link = running.enter_context(contextlib.closing(SlowLink(leader.port + 2, leader.port)))
        for node in cluster.nodes:
            node.spawn()
            running.callback(node.kill)
        cluster.start()
        cluster.heal()
        topics = [f"{name}-{kind}" for name in producers for kind in ("strict", "other")]
        create_topics_without_last_node(cluster, [*topics, "probe"])
        await_refusals(leader, "probe")
        for name, command in producers.items():
            refuse_first_of_three(leader, link, name, command)


ALL = [a_refusal_repeats_no_record]
