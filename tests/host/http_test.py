"""Idle and stalled HTTP clients take no more of a node's memory than their listener's budget."""

import contextlib
import http.client
import json
import socket
import ssl
import tempfile
import unittest
from pathlib import Path

from nodes import FIRST_PORT, MIB, SCRATCH, Node, wait_until

STATUS_PORT, METRICS_PORT, REGISTRY_PORT = FIRST_PORT + 1, FIRST_PORT + 3, FIRST_PORT + 4
LISTENERS = [f"metrics.listen=127.0.0.1:{METRICS_PORT}", f"registry.listen=127.0.0.1:{REGISTRY_PORT}"]
KEY_STORE = Path(__file__).resolve().parents[2] / "src/tls/fixtures/keytool.jks"
TLS = ["http.protocol=SSL", f"ssl.keystore.location={KEY_STORE}", "ssl.keystore.password=store-secret", "ssl.key.password=key-secret"]
# The number of connections that the status port keeps.
CLIENTS = 128
# The number of connections that the registry keeps with TLS.
REGISTRY_TLS_CLIENTS = 512
SCHEMA_BYTES = 1_000_000
SCHEMA_PATH = "/subjects/a/versions/1/schema"


def open_connections(port):
    """Returns the kernel's rows for the established connections of a listener."""
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    return [row for row in rows if row[1].endswith(f":{port:04X}") and row[3] == "01"]


def unsent_bytes(port):
    """Returns the bytes in the kernel's send queues of a listener's connections."""
    return sum(int(row[4].split(":")[0], 16) for row in open_connections(port))


class HttpTest(unittest.TestCase):
    def start(self, settings=()):
        SCRATCH.mkdir(exist_ok=True)
        folder = self.enterContext(tempfile.TemporaryDirectory(dir=SCRATCH))
        # The allocator returns freed memory at once, so that the size shows what is still held.
        self.node = Node(self, folder, [*LISTENERS, *settings], wrapper=["env", "MIMALLOC_PURGE_DELAY=0"])
        self.has_tls = bool(settings)
        self.clients = self.enterContext(contextlib.ExitStack())

    def connect(self, port):
        link = socket.socket()
        # A small window leaves an unread response with the node.
        link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32 << 10)
        link.settimeout(60)
        link.connect(("127.0.0.1", port))
        if self.has_tls and port != METRICS_PORT:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            link = context.wrap_socket(link)

        client = http.client.HTTPConnection("127.0.0.1", port)
        client.sock = link
        self.clients.enter_context(contextlib.closing(client))
        return client

    def request(self, port, path, body=None):
        """Returns the response with its body unread. The connection stays open."""
        client = self.connect(port)
        client.request("POST" if body else "GET", path, body, {"Content-Type": "application/json"})
        return self.clients.enter_context(client.getresponse())

    def check_size(self, what, size_bytes, bytes_max):
        print(f"{self._testMethodName}, {what}: {size_bytes / MIB:+.0f} MiB")
        with self.subTest(what):
            self.assertLess(size_bytes, bytes_max)

    def check_registry(self):
        body = json.dumps({"schema": json.dumps({"type": "record", "name": "A", "doc": "x" * SCHEMA_BYTES, "fields": []})})
        wait_until(lambda: self.request(REGISTRY_PORT, "/subjects/a/versions", body).status == 200, "the schema is registered")

        before_bytes = self.node.resident_bytes()
        for _ in range(CLIENTS):
            self.assertGreater(len(self.request(REGISTRY_PORT, SCHEMA_PATH).read()), SCHEMA_BYTES)
        self.check_size("idle", self.node.resident_bytes() - before_bytes, 32 * MIB)

        before_bytes = self.node.resident_bytes()
        for _ in range(CLIENTS):
            self.request(REGISTRY_PORT, SCHEMA_PATH)
        # The budget has 64 MiB.
        self.check_size("stalled", self.node.resident_bytes() - before_bytes, 96 * MIB)
        self.check_size("stalled, in the kernel", unsent_bytes(REGISTRY_PORT), CLIENTS * (256 << 10))

        self.assertEqual(self.request(REGISTRY_PORT, "/subjects").status, 200)
        wait_until(lambda: self.request(REGISTRY_PORT, SCHEMA_PATH).status == 200, "stalled clients make room", 60)

    def check_unfinished_heads(self, head_bytes):
        before_bytes = self.node.resident_bytes()
        for port in (STATUS_PORT, METRICS_PORT):
            for _ in range(CLIENTS):
                # The node closes a connection whose head is too long.
                with contextlib.suppress(OSError):
                    self.connect(port).sock.sendall(b"GET /live HTTP/1.1\r\nCookie: " + b"x" * head_bytes)

        self.assertEqual(self.request(STATUS_PORT, "/live").status, 200)
        self.check_size(f"unfinished heads of {head_bytes} bytes", self.node.resident_bytes() - before_bytes, 48 * MIB)
        self.clients.close()

    def check_all(self):
        self.check_unfinished_heads(400_000)
        self.check_unfinished_heads(30_000)
        self.check_registry()

    def test_without_tls(self):
        self.start()
        self.check_all()

    def test_with_tls(self):
        self.start(TLS)
        self.check_all()

    def test_more_tls_clients_than_the_registry_keeps(self):
        self.start(TLS)
        wait_until(lambda: self.request(REGISTRY_PORT, "/subjects").status == 200, "the registry serves")

        # A burst of requests fills the node's receive buffers. The last head stays unfinished.
        head = b"GET /subjects HTTP/1.1\r\nHost: 127.0.0.1\r\nCookie: " + b"x" * 24_000
        before_bytes = self.node.resident_bytes()
        for _ in range(REGISTRY_TLS_CLIENTS + 64):
            self.connect(REGISTRY_PORT).sock.sendall((head + b"\r\n\r\n") * 6 + head)

        self.assertEqual(self.request(REGISTRY_PORT, "/subjects").status, 200)
        wait_until(lambda: len(open_connections(REGISTRY_PORT)) <= REGISTRY_TLS_CLIENTS, "the oldest connections are closed")
        self.check_size("all connections", self.node.resident_bytes() - before_bytes, 128 * MIB)
