"""A bridge in the test's own namespace, with a name server."""

import itertools
import socket
import subprocess
import threading

from shell import run

NETWORK = "10.99.0"
DOMAIN = "corelog.test"
RESOLV_CONF = f"nameserver {NETWORK}.1\nsearch {DOMAIN}"
LINKS = itertools.count()


def open_network(names):
    """The bridge, and a name server on it for `names`: {name: number of the machine}."""
    run("ip", "link", "add", "machines", "up", "type", "bridge")
    run("ip", "address", "add", f"{NETWORK}.1/24", "dev", "machines")
    server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    server.bind((f"{NETWORK}.1", 53))

    def serve():
        while True:
            query, asker = server.recvfrom(512)
            server.sendto(answer(query, names), asker)

    threading.Thread(target=serve, daemon=True).start()


def answer(query, names):
    """RFC 1035, section 4.1: one question, and for the type A one answer."""
    labels, at = [], 12
    while length := query[at]:
        labels.append(query[at + 1 : at + 1 + length].decode())
        at += 1 + length
    number = names.get(".".join(labels).removesuffix(f".{DOMAIN}"))
    record = b""
    if number and query[at + 1 : at + 3] == b"\0\1":
        record = b"\xc0\x0c\0\1\0\1\0\0\0\0\0\4" + socket.inet_aton(f"{NETWORK}.{number}")
    head = bytes([0x85, 0x80 if number else 0x83, 0, 1, 0, bool(record), 0, 0, 0, 0])
    return query[:2] + head + query[12 : at + 5] + record


def plug_in(process, number):
    """Gives the network namespace of this process an address on the bridge."""
    run("ip", "link", "add", f"link{next(LINKS)}", "up", "master", "machines", "type", "veth", "peer", "eth0", "netns", process)
    for line in (f"address add {NETWORK}.{number}/24 dev eth0", "link set eth0 up", "link set lo up"):
        run("nsenter", "--target", process, "--net", "ip", *line.split())
    # After a boot, the machine has the same IP address and a new hardware address.
    run("ip", "neighbour", "flush", "dev", "machines")


def publish(host, port, number, inner):
    """Passes connections on to a port of a container, until the process that it gives is ended."""
    listen = f"TCP-LISTEN:{port},bind={host},fork,reuseaddr"
    return subprocess.Popen(["socat", listen, f"TCP:{NETWORK}.{number}:{inner}"], stderr=subprocess.DEVNULL)
