"""Real clients against the broker: every producer's records are read by every consumer.

    run.py --build DIR --binary PATH [--runtime ring|glommio|epoll] [--like-docker] [--only NAME …] [--without NAME …]
           [--clients NAME …] [--rounds KILLS] [--seed N] [--big BYTES] [--nodes N] [--cores N] [--kafka | --secure]

--only, --without and --clients narrow what runs.
With --nodes 3, clients see a cluster, and where one broker is
killed otherwise, each node is killed in its turn while the others serve. --kafka runs the same checks against Apache Kafka, which must
pass them all. With --secure, the cluster has TLS, logins and ACLs: the checks of secure.py run, and those others that
don't expect an open cluster. With --like-docker, a seccomp filter refuses io_uring to every broker.
"""

import argparse
import os
import sys
import time
import traceback

import checks
import secure
from broker import Corelog, Kafka
from clients import Skipped, all_clients, archive_classes
from cluster import Cluster, core_ports, corelog_nodes, kafka_nodes
from secure_cluster import SecureCluster

LIKE_DOCKER = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "like_docker.py")

# Kafka keeps one replica unless it is told otherwise. Few internal partitions make its restarts quick.
KAFKA_CLUSTER = {
    "default.replication.factor": "3",
    "min.insync.replicas": "2",
    "message.max.bytes": "2000000",
    "offsets.topic.num.partitions": "3",
    "transaction.state.log.num.partitions": "3",
    "share.coordinator.state.topic.num.partitions": "3",
}

# They expect a cluster without users, or name the settings of their clients themselves.
ONLY_OPEN = {
    check.__name__
    for module in [checks.admin, checks.franz_go, checks.moves, checks.native, checks.refusals]
    for check in module.ALL
} | {
    "segments_are_kafkas",
    "streams_share_out_tasks",
    "transactions_are_ended_from_outside",
}


def passes(check, context):
    """None if it was skipped."""
    name, started = check.__name__, time.monotonic()
    try:
        check(context)
    except Skipped as why:
        print(f"{name}: SKIPPED: {why}", flush=True)
        return None
    except Exception:
        print(f"FAIL {name}\n{traceback.format_exc()}", flush=True)
        return False
    print(f"pass {name} ({time.monotonic() - started:.1f} s)", flush=True)
    return True


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--build", required=True)
    parser.add_argument("--binary")
    kind = parser.add_mutually_exclusive_group()
    kind.add_argument("--kafka", action="store_true")
    kind.add_argument("--secure", action="store_true")
    parser.add_argument("--only", nargs="*", default=[])
    parser.add_argument("--without", nargs="*", default=[])
    parser.add_argument("--clients", nargs="*", default=[])
    parser.add_argument("--runtime", default=None)
    parser.add_argument("--like-docker", action="store_true")
    parser.add_argument("--rounds", type=int, default=50)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--port", type=int, default=21092)
    parser.add_argument("--big", type=int, default=64 << 20)
    parser.add_argument("--nodes", type=int, default=1)
    parser.add_argument("--cores", type=int, default=Corelog.cores)
    options = parser.parse_args()
    Corelog.cores = options.cores
    # Runs on different ports share no file that they write.
    options.folder = f"{options.build}/port-{options.port}"
    os.makedirs(options.folder, exist_ok=True)
    if options.kafka and options.nodes > 1:
        nodes = kafka_nodes(options.folder, options.port, options.nodes, lambda _: KAFKA_CLUSTER)
        broker = Cluster(nodes, options.binary)
    elif options.kafka:
        broker = Kafka(options.folder, options.port)
    else:
        extra = ["--runtime", options.runtime] if options.runtime else []
        if options.secure:
            broker = SecureCluster(options.folder, options.port, options.binary, extra, options.nodes)
        elif options.nodes > 1:
            nodes = corelog_nodes(options.folder, options.port, options.binary, extra, options.nodes)
            broker = Cluster(nodes, options.binary)
        else:
            broker = Corelog(options.folder, options.port, options.binary, extra)
    for node in broker.nodes if isinstance(broker, Cluster) else [broker]:
        if not options.kafka and not options.secure:
            node.native = f"127.0.0.1:{node.port + core_ports()[1]}"
        if options.like_docker:
            node.launcher = [sys.executable, LIKE_DOCKER]
    clients = all_clients(options.build)
    if options.clients:
        clients = [client for client in clients if client.name in options.clients]
    chosen = checks.ALL
    if options.secure:
        chosen = secure.ALL + [check for check in chosen if check.__name__ not in ONLY_OPEN]
    known = {check.__name__ for check in chosen}
    if not clients or not known.issuperset(options.only + options.without):
        parser.error(f"checks are {', '.join(sorted(known))}")
    context = checks.Context(options, broker, clients)
    broker.start()
    archive_classes(broker.bootstrap)
    outcomes = []
    for check in chosen:
        name = check.__name__
        if name in options.without or (options.only and name not in options.only):
            continue
        outcomes.append(passes(check, context))
        if outcomes[-1] is False and broker.process.poll() is not None:
            print(f"the broker has ended with {broker.process.returncode}", flush=True)
            time.sleep(5)
            broker.start()
    code = broker.stop()
    if options.secure:
        outcomes.append(passes(secure.no_secret_is_logged, context))
    passed, failed = outcomes.count(True), outcomes.count(False)
    if code != 0 and not options.kafka:
        failed += 1
        print(f"FAIL drain: SIGTERM ended the broker with {code}")
    print(f"{passed} passed, {failed} failed")
    sys.exit(failed > 0)


if __name__ == "__main__":
    main()
