"""Each alert is quiet, then fires when its trouble is provoked, and names the culprit.

Ten alerts, and one cause each of two more, can't be provoked within seconds. `promtool test rules` has those, in rules_test.yml.
"""

import argparse
import contextlib
import json
import os
import re
import shutil
import subprocess
import time

from stage import Disk, Prometheus, consuming, get, producing, repeated, run, until

from cluster import Cluster, corelog_nodes

# Released before the conventions were checked.
EXEMPT = {"corelog_compaction_held_us_max"}
# Prometheus and its templates must take it as text.
ODD = 'a"b\\{{c}} é'
QUIET_SECONDS = 5
SETTINGS = ["log.journal_file_bytes=4MiB", "log.disk_reserve_bytes=16MiB", "broker.offsets.topic.num.partitions=3"]


class Trial:
    def __init__(self, arguments, stack):
        self.binary, self.folder = arguments.binary, arguments.build
        options = [word for setting in SETTINGS for word in ("-s", setting)]
        nodes = corelog_nodes(self.folder, arguments.port, self.binary, options, 3)
        for node in nodes:
            node.disk = Disk(node.dir)
            node.dir = f"{node.disk.path}/data"
            node.metrics = f"127.0.0.1:{node.port + 2}"
            node.options += ["-s", f"metrics.listen={node.metrics}"]
            stack.callback(lambda node=node: node.process and node.kill())
        with open(f"{self.folder}/rules.yml", "w") as file:
            file.write(run(self.binary, "generate", "alerts", "--scrape-interval", "1s", "--lag", "4s"))
        self.prometheus = Prometheus(self.folder, arguments.port + 3, [node.metrics for node in nodes])
        stack.callback(self.prometheus.stop)
        self.cluster = Cluster(nodes, self.binary)
        self.cluster.start()
        self.bootstrap = self.cluster.bootstrap
        self.nodes = {self.node_id(node): node for node in nodes}
        until(lambda: "Prometheus", self.prometheus.is_ready)

    def node_id(self, node):
        url = f"http://{node.metrics}/metrics"
        return int(until(lambda: url, lambda: re.search(r'corelog_node_info\{node="(\d+)"', get(url)))[1])

    def corelog(self, *words):
        return run(self.binary, *words, "-b", self.bootstrap)

    def everything(self):
        return self.prometheus.summaries(states=("pending", "firing"))

    @contextlib.contextmanager
    def provokes(self, **expected):
        """None of these alerts fires before the block. Gives a wait until each does, with a summary that matches."""
        for name in expected:
            until(self.everything, lambda name=name: not self.prometheus.summaries(f"Corelog{name}"))

        def fired():
            for name, pattern in expected.items():

                def matching(name=name, pattern=pattern):
                    return [text for text in self.prometheus.summaries(f"Corelog{name}") if re.search(pattern, text)]

                found = until(lambda name=name: f"{name}, but only {self.everything()}", matching)
                print(f"{name}: {found[0]}", flush=True)

        yield fired


def rules_pass_promtool(trial):
    run("promtool", "check", "rules", f"{trial.folder}/rules.yml")
    with open(f"{trial.folder}/default_rules.yml", "w") as file:
        file.write(run(trial.binary, "generate", "alerts"))
    run("promtool", "test", "rules", shutil.copy(f"{os.path.dirname(__file__)}/rules_test.yml", trial.folder))


def a_healthy_cluster_under_load_is_quiet(trial):
    since = time.monotonic()

    def is_quiet():
        nonlocal since
        if trial.everything() or trial.prometheus.values("count(corelog_group_lag_seconds) and sum(up) == 3") != [1]:
            since = time.monotonic()
        return time.monotonic() - since >= QUIET_SECONDS

    until(trial.everything, is_quiet)
    print(f"no alert for {QUIET_SECONDS} s")


def a_hot_partition_is_named(trial):
    # A flush per record keeps the core busy, and a quarter of this rate still has enough bytes.
    one_by_one = {"linger.ms": 0, "batch.num.messages": 1, "max.in.flight": 1}
    with (
        trial.provokes(HotPartition=r"^Partition clicks-2 on node \d is hot") as fired,
        producing(trial.bootstrap, "clicks", 2000, 1100, partition=2, **one_by_one),
    ):
        fired()


def clients_are_named(trial):
    group = re.escape(ODD)
    expected = {
        "TinyBatches": rf"^Client {group} of User:ANONYMOUS sends tiny batches to node \d",
        "GroupLagging": rf"^Group {group} lags by \d.* and \d.* records, most of all in topic steady. It has 0 members",
    }
    tiny = {"client.id": ODD, "linger.ms": 0, "batch.num.messages": 1}
    with (
        trial.provokes(**expected) as fired,
        producing(trial.bootstrap, "logs", 2000, 20, partition=0, **tiny),
        producing(trial.bootstrap, "clicks", 100, 20_000, partition=2),
    ):
        trial.corelog("group", "seek", ODD, "--to", "end", "--topic", "steady")
        fired()
        metrics_follow_the_conventions(trial)
        the_dashboard_shows_data(trial)


def metrics_follow_the_conventions(trial):
    for node in trial.nodes.values():
        text = get(f"http://{node.metrics}/metrics")
        done = subprocess.run(["promtool", "check", "metrics"], input=text, capture_output=True, text=True, check=False)
        complaints = [line for line in (done.stdout + done.stderr).splitlines() if line]
        assert done.returncode == 0 or complaints
        assert all(line.split()[0] in EXEMPT for line in complaints), complaints


def the_dashboard_shows_data(trial):
    # They have no series without security, or while no disk fills. Their queries must still be valid.
    may_be_empty = {"Failed logins", "Denied by ACLs", "Throttled clients", "Full in"}
    for panel in json.loads(run(trial.binary, "generate", "grafana"))["panels"]:
        for target in panel.get("targets", []):
            query = target["expr"].replace("$job", "orders").replace("$__rate_interval", "1m")
            # This cluster has no bucket either.
            assert trial.prometheus.values(query) or panel["title"] in may_be_empty or "corelog_tier_" in query, query


def lag_counts_partitions_that_the_coordinator_has_no_replica_of(trial):
    trial.corelog("topic", "create", "spread", "-p", "3", "-r", "1")
    for partition in "012":
        run(trial.binary, "produce", "spread", "-p", partition, "-b", trial.bootstrap, input="record\n" * 10)
    trial.corelog("group", "seek", "far", "--to", "3", "--topic", "spread")
    query = 'corelog_group_lag_records{group="far"}'
    until(lambda: f"{query}: {trial.prometheus.values(query)}", lambda: trial.prometheus.values(query) == [21])
    trial.corelog("topic", "delete", "spread")


def disks_are_named(trial):
    leader = json.loads(trial.corelog("topic", "describe", "logs", "--format", "json"))[0]["partitions"][0]["leader"]
    follower = next(node for node in trial.nodes if node != leader)
    expected = {
        "SlowDisk": rf"^The disk of node {follower} is slow: a flush takes \d",
        "DiskNearlyFull": rf"^The disk of node {leader} runs out of space: .*MiB are free.* Topic clicks is the largest",
    }
    with (
        trial.provokes(**expected) as fired,
        producing(trial.bootstrap, "logs", 100, 20, partition=0),
        trial.nodes[leader].disk.filled(left_bytes=48 << 20),
        repeated(trial.nodes[follower].disk.stall),
    ):
        fired()


def lost_nodes_are_named(trial):
    # The controller stays: it must notice that it is none any more.
    last = int(until(lambda: "a controller", lambda: trial.prometheus.values("max(corelog_controller_id) > 0"))[0])
    first, second = (node for node in sorted(trial.nodes) if node != last)
    degraded = rf"^\d+ partitions are under_replicated, most of them in topic .*Node {first} has \d+ replicas out of sync"
    with trial.provokes(NodeDown=rf"^Node {first} is down", PartitionsDegraded=degraded) as fired:
        trial.nodes[first].kill()
        fired()
    for query in [
        'sum(corelog_leader_elections_total{reason="leader_lost"}) > 0',
        f'max(corelog_peer_lag_seconds{{peer="{first}"}}) > 5',
        f'sum(corelog_peer_lag_bytes{{peer="{first}"}}) > 1000',
        f'max(corelog_peer_lag_seconds{{peer="{second}"}}) < 5',
    ]:
        until(lambda query=query: query, lambda query=query: trial.prometheus.values(query))
    lost = rf"^Node {last} has lost the controller quorum. It does not reach node {first}, node {second},"
    with trial.provokes(QuorumLost=lost) as fired:
        trial.nodes[second].stop()
        fired()
    query = 'corelog_leader_elections_total{reason="transfer"} > 0'
    until(lambda: query, lambda: trial.prometheus.values(query))
    query = "corelog_offline_partitions == corelog_partitions and corelog_unreachable_nodes == 2 and corelog_controller_id == -1"
    until(lambda: query, lambda: trial.prometheus.values(query))
    for group in trial.prometheus.ask("rules")["groups"]:
        assert all(rule["health"] == "ok" for rule in group["rules"]), group
    trial.nodes[last].kill()


def no_tile_is_green_while_no_node_answers(trial):
    panels = json.loads(run(trial.binary, "generate", "grafana"))["panels"]
    targets = [panel["targets"][0] for panel in panels if panel["type"] == "stat"]
    assert all(target["instant"] for target in targets)

    def shown():
        return [value for target in targets for value in trial.prometheus.values(target["expr"].replace("$job", "orders"))]

    until(shown, lambda: shown() == [3])


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--build", required=True)
    parser.add_argument("--binary", required=True)
    parser.add_argument("--port", type=int, default=31092)
    # A partition is hot from 10 % of its core's CPU time. On a busy machine, nodes of normal priority get less than that.
    os.nice(-10)
    began = time.monotonic()
    with contextlib.ExitStack() as stack:
        trial = Trial(parser.parse_args(), stack)
        rules_pass_promtool(trial)
        for topic in ["steady", "clicks", "logs"]:
            trial.corelog("topic", "create", topic, "-p", "3")
        stack.enter_context(producing(trial.bootstrap, "steady", 20, 100))
        with consuming(trial.bootstrap, "steady", "billing"):
            a_healthy_cluster_under_load_is_quiet(trial)
            a_hot_partition_is_named(trial)
            clients_are_named(trial)
            lag_counts_partitions_that_the_coordinator_has_no_replica_of(trial)
            disks_are_named(trial)
        lost_nodes_are_named(trial)
        no_tile_is_green_while_no_node_answers(trial)
    print(f"passed in {time.monotonic() - began:.0f} s")


if __name__ == "__main__":
    main()
