"""A faulty proxy in front of an S3 server on loopback: it changes one bit in the first large upload of records."""

import contextlib
import re
import socket
import socketserver
import threading

UPLOAD_BYTES_MIN = 10_000


class FaultyProxy(socketserver.ThreadingTCPServer):
    """Listens at `port`, and passes requests to `store_port`. `answer` becomes the store's response to the changed upload."""

    allow_reuse_address = daemon_threads = True

    def __init__(self, port, store_port):
        super().__init__(("127.0.0.1", port), Relay)
        self.store_port = store_port
        self.has_changed = threading.Lock()
        self.answer = b""
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def close(self):
        self.shutdown()
        self.server_close()


class Relay(socketserver.StreamRequestHandler):
    """One connection of a client."""

    is_changed = False

    def handle(self):
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.server.store_port)) as store:
            threading.Thread(target=self.pass_responses, args=[store], daemon=True).start()
            while head := self.read_head():
                length = re.search(rb"content-length: (\d+)", head.lower())
                body = bytearray(self.rfile.read(int(length[1]) if length else 0))

                has_records = len(body) >= UPLOAD_BYTES_MIN and b"corelog-probe" not in head
                self.is_changed = has_records and self.server.has_changed.acquire(blocking=False)
                if self.is_changed:
                    body[len(body) // 2] ^= 1
                store.sendall(head + body)
            store.shutdown(socket.SHUT_RDWR)

    def read_head(self):
        """Returns a request's line and headers, or nothing at the end of the connection."""
        head = b""
        while not head.endswith(b"\r\n\r\n"):
            if not (line := self.rfile.readline()):
                return b""
            head += line
        return head

    def pass_responses(self, store):
        with contextlib.suppress(OSError):
            while chunk := store.recv(1 << 16):
                if self.is_changed:
                    self.server.answer += chunk
                self.request.sendall(chunk)
            self.request.shutdown(socket.SHUT_RDWR)
