"""The logic of the comparison of clusters, without any broker. It runs with peers_test.py."""

import argparse
import contextlib
import io
import json
import os
import tempfile
import threading
import unittest
from unittest import mock

import clusters
import costs
import device
import loads
import repairs

import cluster


def rows(kind, what, *values):
    return [{"cluster": kind, "round": 0, "what": what, "value": value} for value in values]


class Costs(unittest.TestCase):
    def cost(self, records, at_device):
        nodes = mock.Mock()
        nodes.written_bytes.side_effect = [1_000_000, 6_000_000]
        nodes.unsettled_bytes.side_effect = [500_000, 1_500_000]
        nodes.cpu_seconds.side_effect = [7, 7.25]
        nodes.records.return_value = records
        with (
            mock.patch("costs.wait_until_written"),
            mock.patch("device.written_bytes", side_effect=at_device),
            costs.counting(nodes, "topic") as cost,
        ):
            return cost

    def test_records_that_are_not_in_segments_yet_count_as_written(self):
        cost = self.cost(1000, [10, 5_500_010])
        self.assertEqual(list(cost.written("a")), [(f"a: {costs.WRITTEN}", 6), (f"a: {costs.AT_THE_DEVICE}", 6.5)])
        self.assertEqual(cost.cpu_us_per_record(), 250)

    def test_a_disk_without_counters_has_no_figure(self):
        self.assertEqual(list(self.cost(1000, [None, None]).written("a")), [(f"a: {costs.WRITTEN}", 6)])

    def test_a_load_without_records_is_an_error(self):
        with self.assertRaisesRegex(RuntimeError, "took no records"):
            self.cost(0, [0, 0])

    def test_only_an_early_end_leaves_a_run_valid(self):
        early = {"reasons": ["interrupted: 2.0 s were measured"]}
        self.assertIs(loads.checked(early), early)
        with self.assertRaisesRegex(RuntimeError, "3 requests were refused"):
            loads.checked({"reasons": [*early["reasons"], "3 requests were refused"]})

    def test_the_rate_of_a_repair_leaves_out_the_waits_at_its_ends(self):
        progress = [(0, 0), (3, 0), (4, 500), (5, 1000), (9, 1001)]
        self.assertEqual(repairs.copying_rate(progress, 1000), 500)
        with self.assertRaisesRegex(RuntimeError, "not seen"):
            repairs.copying_rate(progress[:3], 1000)

    def test_the_disks_rate_leaves_no_file(self):
        # Not where temporary files are: memory has no direct I/O.
        with tempfile.TemporaryDirectory(dir=os.path.dirname(os.path.abspath(__file__))) as folder:
            self.assertGreater(device.flushed_rate(folder, 0), 0)
            self.assertEqual(os.listdir(folder), [])

    def test_journals_are_used_when_each_core_has_reused_a_file(self):
        with tempfile.TemporaryDirectory() as build:
            node = clusters.CorelogNode(argparse.Namespace(build=build, port=0))
            for path, size in [("journal/a/1", 3000), ("journal/a/2", 1000), ("journal/b/1", 2000), ("segment", 70)]:
                os.makedirs(os.path.dirname(os.path.join(node.dir, path)), exist_ok=True)
                with open(os.path.join(node.dir, path), "wb") as file:
                    file.write(os.urandom(size))
                    os.fsync(file.fileno())
            self.assertEqual(node.stored_bytes(), 70)
            for written, expected in [([9000, 3999], False), ([4001, 4001], True)]:
                with mock.patch.object(node, "metric", return_value=written):
                    self.assertEqual(node.reuses_journals(), expected)

    def test_a_metric_is_not_taken_for_one_with_a_longer_name(self):
        self.assertEqual(clusters.samples('# TYPE a gauge\na{core="0"} 1\na_b{core="0"} 5\na{core="1"} 2\n', "a"), [1, 2])


def good(*_):
    yield "good", 1


def broken(*_):
    yield "first", 2
    raise KeyError("second")


def hanging(nodes, _):
    try:
        threading.Event().wait()
        yield "never", 3
    finally:
        nodes.cleaned_up()


class Turns(unittest.TestCase):
    def setUp(self):
        self.build = self.enterContext(tempfile.TemporaryDirectory())
        self.printed = self.enterContext(contextlib.redirect_stderr(io.StringIO()))
        self.nodes = mock.Mock()

    def options(self, *arguments):
        return cluster.parse(["--build", self.build, "--binary", "corelog", "--jars", "jars", *arguments])

    def turn(self, *parts, kind="corelog", limit="600"):
        options = self.options("--part-limit", limit)
        record = cluster.Record(options)
        cluster.turn(kind, self.nodes, [(part.__name__, part) for part in parts], options, record)
        return [row["what"] for row in record.rows], record.failures

    def calls(self):
        return [name for name, _, _ in self.nodes.method_calls]

    def test_a_failed_part_keeps_its_figures_and_the_next_one_runs(self):
        self.assertEqual(self.turn(broken, good), (["first", "good"], ["corelog: broken: 'second'"]))
        self.assertEqual(self.calls(), ["stop", "start", "recover", "stop"])
        self.assertIn("round 1: corelog: first: 2\n", self.printed.getvalue())

    def test_a_part_that_hangs_is_ended(self):
        figures, failures = self.turn(hanging, limit="1")
        self.assertEqual((figures, failures), ([], ["corelog: hanging: not done after 1 s: see --part-limit"]))
        self.assertEqual(self.calls()[-2:], ["cleaned_up", "stop"])

    def test_a_cluster_that_does_not_recover_is_started_anew(self):
        self.nodes.recover.side_effect = RuntimeError("not healthy")
        self.assertEqual(self.turn(broken, good)[0], ["first", "good"])
        self.assertEqual(self.calls(), ["stop", "start", "recover", "stop", "start", "stop"])

    def test_a_cluster_that_does_not_start_is_stopped(self):
        self.nodes.start.side_effect = RuntimeError("port taken")
        self.assertEqual(self.turn(good, good)[0], [])
        self.assertEqual(self.calls(), ["stop", "start", "stop"])

    def test_one_warm_up_of_kafka_serves_all_parts(self):
        with mock.patch("cluster.compile_java") as warm_up:
            self.turn(good, broken, good, kind="kafka")
        self.assertEqual(warm_up.call_count, 1)

    def test_figures_are_saved_at_once_and_kept_on_request(self):
        cluster.Record(self.options()).add("kafka", "a", 1)
        cluster.Record(self.options("--append")).add("corelog", "a", 2)
        with open(os.path.join(self.build, "cluster.json")) as file:
            self.assertEqual(json.load(file), rows("kafka", "a", 1) + rows("corelog", "a", 2))
        self.assertEqual(cluster.Record(self.options()).rows, [])

    def test_each_kind_gets_the_parts_that_it_has(self):
        def names(kind, *more):
            options = self.options("--parts", "clients-kill", "disk", "grow", "rates", *more)
            return [name for name, _ in cluster.shared_parts(kind, options)]

        self.assertEqual(names("corelog"), ["rates", "clients-kill"])
        self.assertEqual(names("kafka"), ["rates", "disk", "clients-kill"])
        self.assertEqual(names("kafka", "--repair-rate", "50"), ["rates", "clients-kill"])


if __name__ == "__main__":
    unittest.main()
