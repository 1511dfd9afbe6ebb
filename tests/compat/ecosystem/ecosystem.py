"""Runs the client libraries and tools of docs/works-with.md, one at a time, against three secured nodes."""

import argparse
import os
import shutil
import sys

from client_libraries import aiokafka, kafka_python, kafkajs, sarama, spring
from debezium import debezium
from flink import flink
from http_bridge import http_bridge
from run import passes
from schema_registry import schema_registry
from secure_cluster import SecureCluster
from web_console import web_console
from workspace import Workspace

LIBRARIES = [kafka_python, aiokafka, kafkajs, sarama, spring]
TOOLS = [schema_registry, debezium, flink, http_bridge, web_console]
CHECKS = {check.__name__: check for check in LIBRARIES + TOOLS}
# The default of nodes that listen beyond loopback, as a reader's do.
NODE_OPTIONS = ["-s", "broker.auto.create.topics.enable=false"]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--build", required=True, type=os.path.abspath)
    parser.add_argument("--binary", required=True, type=os.path.abspath)
    parser.add_argument("--port", type=int, default=21092, help="the first of 40 ports")
    parser.add_argument("--only", nargs="+", choices=CHECKS)
    parser.add_argument("--karapace", metavar="PYTHON", type=os.path.abspath, help="the path of a Python that has Karapace")
    options = parser.parse_args()
    requested = set(options.only or CHECKS)
    names = [name for name in CHECKS if name in requested]
    if "schema_registry" in names and not options.karapace:
        if options.only:
            parser.error("schema_registry needs --karapace")
        print("not tested: schema_registry needs --karapace", flush=True)
        names.remove("schema_registry")
    options.folder = f"{options.build}/port-{options.port}"
    shutil.rmtree(options.folder, ignore_errors=True)
    # As by default, clients need not log in again on an open connection.
    cluster = SecureCluster(options.folder, options.port, options.binary, NODE_OPTIONS, 3, session_ms=0)
    try:
        cluster.start()
        outcomes = [passes(CHECKS[name], Workspace(options, cluster, name)) for name in names]
    finally:
        code = cluster.stop()
    assert code == 0, f"a node has ended with {code}"
    print(f"{outcomes.count(True)} passed, {outcomes.count(False)} failed, {len(requested) - len(names)} skipped")
    sys.exit(not all(outcomes))


if __name__ == "__main__":
    main()
