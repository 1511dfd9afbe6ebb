"""Measures for how long large requests hold a core: metadata, ACLs and sessions.

One node with one core has 10,000 topics. While a request runs, a witness sends ApiVersions on a
second connection, one after the other. The figure is the most CPU time that the core used between
two of its responses, in the best of five rounds. So other load on the machine hardly changes it.
"""

import argparse
import os
import resource
import select
import socket
import struct
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

TOPICS = [f"tenant-{index // 10:04}-kind{index % 10}" for index in range(10_000)]
ACL_COUNT = 10_000
ROUNDS = 5
# The witness goes on for this long after the response, because a change has later steps too.
LINGER_SECONDS = 0.12
SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}

i8, i16, i32, i64 = (struct.Struct(">" + letter).pack for letter in "bhiq")
NULL_STRING, NULL_ARRAY, NO_TAGS = i16(-1), i32(-1), b"\0"


def string(text: str) -> bytes:
    return i16(len(text)) + text.encode()


def array(items: list[bytes]) -> bytes:
    return i32(len(items)) + b"".join(items)


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def compact_string(text: str) -> bytes:
    return varint(len(text) + 1) + text.encode()


def compact_array(items: list[bytes]) -> bytes:
    return varint(len(items) + 1) + b"".join(items)


def frame(key: int, version: int, body: bytes) -> bytes:
    """Returns a request. The body of a flexible version must begin with the header's tags."""
    request = i16(key) + i16(version) + i32(1) + string("steps") + body
    return i32(len(request)) + request


def create_topics(names: list[str], partitions: int) -> bytes:
    topics = [string(name) + i32(partitions) + i16(1) + array([]) + array([]) for name in names]
    return frame(19, 2, array(topics) + i32(60_000) + i8(0))


def delete_topic(name: str) -> bytes:
    return frame(20, 1, array([string(name)]) + i32(60_000))


def create_acls(names: list[str], principal_count: int) -> bytes:
    """Allows reading each of the topics."""
    acls = [
        i8(2) + string(name) + i8(3) + string(f"User:u{index % principal_count}") + string("*") + i8(3) + i8(3)
        for index, name in enumerate(names)
    ]
    return frame(30, 1, array(acls))


def acl_filter(name: bytes) -> bytes:
    return i8(1) + name + i8(1) + NULL_STRING + NULL_STRING + i8(1) + i8(1)


def fetch(session: int, epoch: int, names: list[str]) -> bytes:
    topics = [string(name) + array([i32(0) + i64(0) + i64(0) + i32(1 << 20)]) for name in names]
    limits = i32(-1) + i32(0) + i32(1) + i32(50 << 20) + i8(0)
    return frame(1, 7, limits + i32(session) + i32(epoch) + array(topics) + array([]))


def waiting_fetch(session: int, epoch: int, ids: list[bytes]) -> bytes:
    """Names topics by id and waits for 10 ms, so that the broker may skip unchanged partitions."""
    partition = i32(0) + i32(-1) + i64(0) + i32(-1) + i64(0) + i32(1 << 20) + NO_TAGS
    topics = [topic + compact_array([partition]) + NO_TAGS for topic in ids]
    limits = i32(-1) + i32(10) + i32(1) + i32(50 << 20) + i8(0)
    lists = compact_array(topics) + compact_array([])
    return frame(1, 13, NO_TAGS + limits + i32(session) + i32(epoch) + lists + compact_string("") + NO_TAGS)


def share_fetch(epoch: int, ids: list[bytes]) -> bytes:
    topics = [topic + compact_array([i32(0) + compact_array([]) + NO_TAGS]) + NO_TAGS for topic in ids]
    member = compact_string("shared") + compact_string("A" * 21 + "Q") + i32(epoch)
    limits = i32(0) + i32(1) + i32(1 << 20) + i32(500) + i32(500)
    return frame(78, 1, NO_TAGS + member + limits + compact_array(topics) + compact_array([]) + NO_TAGS)


def receive(connection: socket.socket) -> bytes:
    """Returns the next response, without its correlation id."""
    def read(count: int) -> bytes:
        data = connection.recv(count, socket.MSG_WAITALL)
        if len(data) < count:
            raise ConnectionError("the broker has closed the connection")
        return data

    return read(int.from_bytes(read(4), "big"))[4:]


class Node:
    """A running broker, with a connection for the requests and one for the witness."""

    def __init__(self, pid: int, port: int) -> None:
        self.client, self.witness = (self.connect(port) for _ in range(2))
        threads = Path(f"/proc/{pid}/task").iterdir()
        self.core = next(thread for thread in threads if (thread / "comm").read_text().strip() == "core-0")
        self.longest_ms: dict[str, list[float]] = {}

    @staticmethod
    def connect(port: int) -> socket.socket:
        for _ in range(600):
            try:
                connection = socket.create_connection(("127.0.0.1", port))
            except ConnectionRefusedError:
                time.sleep(0.1)
                continue
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection.sendall(frame(18, 0, b""))
            receive(connection)
            return connection
        raise TimeoutError("the broker doesn't listen")

    def call(self, request: bytes) -> bytes:
        self.client.sendall(request)
        return receive(self.client)

    def cpu_ms(self) -> float:
        return int((self.core / "schedstat").read_text().split()[0]) / 1e6

    def watch(self, is_done: Callable[[], bool]) -> Iterator[float]:
        """Yields the core's CPU time between the witness's responses."""
        last = self.cpu_ms()
        while not is_done():
            self.witness.sendall(frame(18, 0, b""))
            receive(self.witness)
            previous, last = last, self.cpu_ms()
            yield last - previous

    def watch_for(self, seconds: float) -> float:
        end = time.monotonic() + seconds
        return max(self.watch(lambda: time.monotonic() > end))

    def measure(self, name: str, request: bytes, bytes_min: int = 0) -> bytes:
        """Runs a request beside the witness. A response below `bytes_min` shows that it failed."""
        unsent, received = memoryview(request), bytearray()

        def transfer() -> bool:
            nonlocal unsent
            readable, writable, _ = select.select([self.client], [self.client] if unsent else [], [], 0)
            if writable:
                unsent = unsent[self.client.send(unsent, socket.MSG_DONTWAIT):]
            if readable:
                more = self.client.recv(1 << 22)
                if not more:
                    raise ConnectionError(f"{name}: the broker has closed the connection")
                received.extend(more)
            return len(received) == 4 + int.from_bytes(received[:4], "big")

        longest = max([*self.watch(transfer), self.watch_for(LINGER_SECONDS)])
        if len(received) < bytes_min:
            raise RuntimeError(f"{name}: the response is too short: {bytes(received[:200])!r}")
        self.longest_ms.setdefault(name, []).append(longest)
        return bytes(received[8:])


def measure_metadata(node: Node) -> None:
    node.longest_ms.setdefault("no request, for 1.1 s", []).append(node.watch_for(1.1))
    node.measure("Metadata of all topics", frame(3, 4, NULL_ARRAY + i8(0)), 400_000)
    node.measure("DescribeLogDirs of all topics", frame(35, 1, NULL_ARRAY), 400_000)
    for count in (250, 1_000):
        resources = [i8(2) + string(name) + NULL_ARRAY for name in TOPICS[:count]]
        node.measure(f"DescribeConfigs of {count:,} topics", frame(32, 1, array(resources) + i8(0)), 400 * count)
    for partitions in (1, 1_000):
        node.measure(f"create a topic, partitions: {partitions:,}", create_topics(["new"], partitions))
        node.measure(f"delete a topic, partitions: {partitions:,}", delete_topic("new"))


def measure_acls(node: Node) -> None:
    everything = acl_filter(NULL_STRING)
    node.measure("create 10,000 ACLs", create_acls(TOPICS[:ACL_COUNT], 1_000))
    node.measure("describe 10,000 ACLs", frame(29, 1, everything), 300_000)
    node.measure("delete one of 10,000 ACLs", frame(31, 1, array([acl_filter(string(TOPICS[0]))])), 60)
    node.measure("create one of 10,000 ACLs", create_acls(TOPICS[:1], 1))
    node.measure("delete 10,000 ACLs", frame(31, 1, array([everything])), 300_000)


def measure_sessions(node: Node, ids: list[bytes]) -> None:
    opened = node.measure("open a fetch session, 10,000 partitions", fetch(0, 0, TOPICS), 400_000)
    session = int.from_bytes(opened[6:10], "big", signed=True)
    node.measure("fetch in that session", fetch(session, 1, []))
    node.measure("close that session", fetch(session, -1, []))

    opened = node.measure("open a fetch session by topic ids", waiting_fetch(0, 0, ids), 400_000)
    session = int.from_bytes(opened[7:11], "big", signed=True)
    node.call(waiting_fetch(session, 1, []))
    node.measure("fetch in that session, with a wait", waiting_fetch(session, 2, []))
    node.call(waiting_fetch(session, -1, []))

    node.measure("open a share session, 1,000 partitions", share_fetch(0, ids[:1_000]))
    node.measure("fetch in that share session", share_fetch(1, []))
    node.measure("close that share session", share_fetch(-1, []))


def topic_ids(node: Node, names: list[str]) -> list[bytes]:
    """Finds each topic's id in a Metadata response, where it follows the name."""
    response = node.call(frame(3, 12, NO_TAGS + varint(0) + i8(0) + i8(0) + NO_TAGS))
    ends = (response.index(name.encode()) + len(name) for name in names)
    return [response[end:end + 16] for end in ends]


def run(node: Node) -> None:
    for first in range(0, len(TOPICS), 1_000):
        node.call(create_topics(TOPICS[first:first + 1_000], 1))
    ids = topic_ids(node, TOPICS)

    for _ in range(ROUNDS):
        measure_metadata(node)
        measure_acls(node)
        measure_sessions(node, ids)
    for name, rounds in node.longest_ms.items():
        print(f"| {name} | {min(rounds):.1f} ms |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", required=True)
    parser.add_argument("--build", required=True, help="the folder for the node's data")
    parser.add_argument("--port", type=int, default=19_392)
    options = parser.parse_args()

    # The kernel updates a thread's CPU time when the thread leaves its CPU. So the witness reads
    # exact values only if it shares that CPU.
    os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))

    with tempfile.TemporaryDirectory(dir=options.build) as folder:
        settings = SETTINGS | {"log.dirs": f"{folder}/data", "listeners": f"PLAINTEXT://127.0.0.1:{options.port}"}
        file = Path(folder, "server.properties")
        file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        # The audit log would get a line for each topic that a super user reads.
        command = [options.binary, "serve", "--config", str(file), "--cores", "1", "-s", "audit.file=off"]
        listeners = ["--listen-native", "off", "--listen-http", f"127.0.0.1:{options.port + 1}"]
        # With a lower priority, the broker lets the witness run as soon as it has a response.
        command = ["nice", "-n", "3", *command, *listeners]
        log = Path(options.build, "steps.log")
        with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output) as broker:
            try:
                run(Node(broker.pid, options.port))
            finally:
                broker.kill()


if __name__ == "__main__":
    main()
