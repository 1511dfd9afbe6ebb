"""How long producers pause when a node that leads many partitions is killed, hangs, or is restarted."""

import signal
import time
from argparse import Namespace

from clusters import Cluster, CorelogNode
from loads import Figures, Load, errors, steady

TOPIC = "many"
# Nothing else tells a client that a node hangs. It waits twice as long, because the broker may wait, too.
IMPATIENT = ["--request-timeout", "250ms"]


def native_pause(partitions: int) -> str:
    return f"native: pause after SIGKILL of a node that leads {partitions:,}, ms"


def many(cluster: Cluster, options: Namespace) -> int:
    """Makes the topic of which each node leads so many partitions."""
    partitions = options.partitions * len(cluster.nodes)
    cluster.do("topic", "create", TOPIC, "-p", str(partitions), "-r", "3", "--if-not-exists")
    cluster.wait_until_whole()
    return partitions


def harm(cluster: Cluster, options: Namespace, name: str, driver: str = "client") -> Figures:
    """Sends a signal to each node in turn; it is back and in sync before the next one."""
    partitions = many(cluster, options)
    # Until producers go on: Apache Kafka takes ten seconds to miss a node.
    seconds = 2 + (6 if cluster.kind is CorelogNode else 25)
    pause, failed = f"pause after SIG{name}, ms", f"errors after SIG{name}"
    if driver == "native":
        pause, failed = native_pause(options.partitions), f"native: {failed}"
    for node in cluster.nodes:
        cluster.wait_until_whole()
        event = ["--at", "2s", "--during", f"kill -{name} {node.process.pid}"]
        event += IMPATIENT if name == "STOP" else []
        result = Load(cluster, options, TOPIC, [*steady(options, partitions, driver), *event], seconds).result()
        yield pause, result["event_pause_ms"]["max"]
        yield failed, errors(result)
        if name == "KILL":
            node.process.wait()
            node.spawn()
        else:
            node.process.send_signal(signal.SIGCONT)
        node.wait_until_ready()


def kill(cluster: Cluster, options: Namespace) -> Figures:
    return harm(cluster, options, "KILL")


def native_kill(cluster: Cluster, options: Namespace) -> Figures:
    return harm(cluster, options, "KILL", "native")


def hang(cluster: Cluster, options: Namespace) -> Figures:
    return harm(cluster, options, "STOP")


def restart(cluster: Cluster, options: Namespace) -> Figures:
    partitions = many(cluster, options)
    with Load(cluster, options, TOPIC, steady(options, partitions)) as load:
        time.sleep(4)
        for node in cluster.nodes:
            cluster.restart(node)
        cluster.wait_until_whole()
        result = load.end()
    yield "longest pause of a rolling restart, ms", result["longest_pause_ms"]
    yield "errors of a rolling restart", errors(result)
