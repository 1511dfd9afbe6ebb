"""Runs each everyday load briefly against an instrumented binary, as a part of tuning/packaging/train."""

import contextlib
import os
import sys
from argparse import Namespace

import everyday
from clusters import Cluster
from everyday_loads import LOADS
from matrix import parser_of

STOP_SECONDS_MAX = 120
# Wide topics run the same code as smaller ones, and take seconds to create and delete.
PARTITIONS_MAX = 100


def parse() -> Namespace:
    parser = parser_of(__doc__, 1, 2, 25900, "ten")
    parser.add_argument("--jars", required=True)
    parser.add_argument("--profile", required=True, help="the file to which the node writes its counts")
    # The old records exceed the tail caches, so that they are read from the block cache.
    parser.set_defaults(old_records=200_000, load_gigabytes=0.2)
    return everyday.with_certificate(parser.parse_args())


def main() -> int:
    options = parse()
    failed_loads = []

    with contextlib.ExitStack() as stack:
        # Only the node inherits this file name. Commands of the same binary would overwrite its counts.
        os.environ["LLVM_PROFILE_FILE"] = options.profile
        cluster = stack.enter_context(Cluster(everyday.CorelogWithTls, options, [0]))
        os.environ["LLVM_PROFILE_FILE"] = os.devnull
        clients = stack.enter_context(contextlib.closing(everyday.start_clients(options)))

        for name, load in LOADS.items():
            try:
                with everyday.running(clients, cluster, name, min(load.partitions, PARTITIONS_MAX), options.old_records):
                    everyday.let_run(cluster, options, options.seconds)
            except RuntimeError as error:
                failed_loads.append(f"{name}: {error}")

        # A process writes its profile only if it exits by itself.
        node = cluster.nodes[0].process
        node.terminate()
        node.wait(STOP_SECONDS_MAX)

    for failure in failed_loads:
        print(failure, file=sys.stderr)
    return 1 if failed_loads else 0


if __name__ == "__main__":
    sys.exit(main())
