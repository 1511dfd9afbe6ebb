"""Changes the addresses of running nodes: addresses.py SCENARIO BINARY SCRATCH

tests/cli/addresses.rs runs this in new network, mount and process namespaces.
"""

import http.client
import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path

from network import NETWORK, RESOLV_CONF, open_network, plug_in
from shell import has, run, same, until

SCENARIO, BINARY, SCRATCH = sys.argv[1], sys.argv[2], Path(sys.argv[3])
LOST = "no longer has the address"
NAMES = {}


class Node:
    """A node in its own network namespace. `number` is its id, and the last byte of its first address."""

    def __init__(self, name, number, flags, *, binary=BINARY):
        self.number, self.log_file = number, SCRATCH / f"{name}.log"
        serve = [binary, "serve", "--data", SCRATCH / name, f"--node-id={number}", "--cores=1", "--insecure", *flags.split()]
        serve += ["--security-dir=off", "--set=log.journal_file_bytes=16MiB"]
        waiting = ["unshare", "--net", "sh", "-c", 'echo isolated; read -r _; exec "$@"', "_"]
        with self.log_file.open("w") as log:
            self.process = subprocess.Popen([*waiting, *serve], stdin=subprocess.PIPE, stdout=log, stderr=log)
        until("isolated", self.log)
        plug_in(self.process.pid, number)
        NAMES[name] = number
        self.process.stdin.close()

    def log(self):
        return self.log_file.read_text()

    def exec(self, *command, **options):
        return run("nsenter", "--target", self.process.pid, "--net", *command, **options)

    def drop_address(self):
        self.exec("ip", "address", "del", f"{NETWORK}.{self.number}/24", "dev", "eth0")

    def add_address(self, number):
        self.number = number
        self.exec("ip", "address", "add", f"{NETWORK}.{number}/24", "dev", "eth0")


def health(host):
    return run(BINARY, "cluster", "health", "-b", f"{host}:9092", code=None)


def status(host, port, path):
    connection = http.client.HTTPConnection(host, port, timeout=60)
    connection.request("GET", path)
    return connection.getresponse().status


def named():
    join = "--join a:9292,b:9292,c:9292"
    a = Node("a", 2, f"{join} --listen-native a:9192")
    b = Node("b", 3, f"{join} --listen-native b:9192 --listen-http b:9644 --set metrics.listen=b:9645")
    c = Node("c", 4, join)
    for node in (a, b, c):
        until("is ready", node.log)
    until("healthy: 3 nodes", lambda: health("a"))
    run(BINARY, "topic", "create", "orders", "-b", "b:9092")
    run(BINARY, "produce", "orders", "-b", "b:9092", input="book\n")

    before = len(a.log())
    b.drop_address()
    until("node 3 at b:9292 is unreachable", lambda: a.log()[before:])
    # The node can connect to the others now, but its name still has the old address.
    before = len(a.log())
    b.add_address(13)
    report = until("cannot reach node 3", lambda: health("a"))
    assert "node 3 is reachable again" not in a.log()[before:], "a node that accepts no connection counts as reachable"
    has(report, "still has this address")
    for listener in ("peers", "kafka", "native", "http", "metrics"):
        until(f"{listener}.listen ({NETWORK}.3)", b.log)

    NAMES["b"] = 13
    until(f"peers       {NETWORK}.13:9292", b.log)
    run(BINARY, "ready", "--http", "b:9644", "--wait", 120)
    until("node 3 is reachable again", lambda: a.log()[before:])
    has(until("healthy: 3 nodes", lambda: health("b")), "native clients on other machines cannot reach node 4")
    same(run(BINARY, "consume", "orders", "-e", "-b", "b:9092"), "book")
    same(status("b", 9645, "/metrics"), 200)
    socket.create_connection(("b", 9192), timeout=60).close()
    same((b.process.poll(), b.log().count("is ready")), (None, 2))


def fixed():
    # The listener for metrics could follow its name, but a restart would fail for the native one.
    flags = f"--listen-kafka 0.0.0.0:9092 --advertise-kafka a:9092 --listen-native {NETWORK}.2:9192 --set metrics.listen=a:9645"
    node = Node("a", 2, f"{flags} --listen-peers 0.0.0.0:9292 --advertise-peers {NETWORK}.2:9292")
    has(until("Try: ", node.log), "only this machine or container reaches the status page")
    node.drop_address()
    node.add_address(12)
    NAMES["a"] = 12
    for look in (node.log, lambda: node.exec(BINARY, "ready", code=None), lambda: health("a")):
        has(until(f"{LOST} of native.listen ({NETWORK}.2)", look), f"peers.advertise ({NETWORK}.2)")
    node.exec(BINARY, "ready", code=1)
    run(BINARY, "cluster", "health", "-b", "a:9092", code=1)

    node.add_address(2)
    same(node.exec(BINARY, "ready", "--wait", 120), "ready")
    until("healthy: 1 node", lambda: health("a"))
    same(status(f"{NETWORK}.2", 9645, "/metrics"), 200)
    same(node.log().count("is ready"), 1)


def absent():
    node = Node("a", 2, f"--listen-native {NETWORK}.12:9192")
    same(node.process.wait(timeout=120), 1)
    has(node.log(), "Give this machine that address, or choose another native.listen")


def upgraded():
    installed = SCRATCH / "corelog"
    try:
        os.link(BINARY, installed)
    except OSError:
        shutil.copy(BINARY, installed)
    node = Node("a", 2, "--listen-kafka a:9092 --advertise-kafka a:9092", binary=installed)
    until("is ready", node.log)
    installed.unlink()
    installed.write_text("another version")
    for number in (12, 22):
        node.drop_address()
        node.add_address(number)
        NAMES["a"] = number
        until(f"kafka       {NETWORK}.{number}:9092", node.log)


run("ip", "link", "set", "lo", "up")
for file, text in (("resolv.conf", RESOLV_CONF), ("nsswitch.conf", "hosts: dns")):
    (SCRATCH / file).write_text(text + "\n")
    run("mount", "--bind", SCRATCH / file, f"/etc/{file}")
open_network(NAMES)
try:
    {"named": named, "fixed": fixed, "absent": absent, "upgraded": upgraded}[SCENARIO]()
except Exception:
    for path in sorted(SCRATCH.glob("*.log")):
        print(f"-- {path.name}\n{path.read_text()[-4000:]}", file=sys.stderr)
    raise
