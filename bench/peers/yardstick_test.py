"""The yardstick's report."""

import pathlib
import tempfile
import unittest
from argparse import Namespace

import builds
import cores
import latency
import yardstick_report as report

RATES = [(100, 100), (90, 300), (400, 500)]
RUNS = [(who, "6:100:6:5", {"rate": rate}) for pair in RATES for who, rate in zip((report.FLUSHED, report.KAFKA), pair, strict=True)]


class Report(unittest.TestCase):
    def test_a_ratio_is_taken_within_each_round_and_a_miss_is_bold(self):
        self.assertIn("times Apache Kafka | **0.8** | 1.1 |", report.tables("one", RUNS))

    def test_only_what_stands_between_the_marks_is_replaced(self):
        with tempfile.TemporaryDirectory() as folder:
            page, mark = pathlib.Path(folder, "page.md"), "<!-- yardstick: one -->\n"
            page.write_text(mark.join(["before\n", "stale\n", "after\n"]))
            aims = page.parent / report.AIMS_PAGE
            aims.parent.mkdir()
            aims.write_text(page.read_text())
            report.rewrite(str(page), "one", [*RUNS, ("before, flushed", "6:100:6:5", {"rate": 70})], 30, "profile-guided", "release")
            self.assertIn("Build: profile-guided.\n", page.read_text())
            self.assertIn("Build: profile-guided. Before: release.\n", aims.read_text())
            self.assertIn("| 6 | 100 | 6 | 5 | Apache Kafka | 300 |", page.read_text())
            self.assertNotIn("before, flushed", page.read_text())
            self.assertIn("| 6:100:6:5 | before, flushed | 70 |", aims.read_text())
            self.assertIn("| **0.8** | 1.1 |", aims.read_text().split(mark)[1])
            self.assertNotIn("| aim |", page.read_text())
            before, tables, after = page.read_text().split(mark)
            self.assertEqual((before, after), ("before\n", "after\n"))
            self.assertTrue(tables.startswith("Medians of 3 rounds of 30 s."), tables)
            self.assertIn("300 records/s", page.with_name("one-node.svg").read_text())
            with self.assertRaises(SystemExit):
                report.rewrite(str(page), "three", RUNS, 30, "release")

    def test_a_build_is_named_by_the_mark_in_its_binary(self):
        for mark, name in [("", "release"), ("guided_lto_off", "profile-guided"), ("guided_lto_fat", "profile-guided, with fat LTO")]:
            with tempfile.NamedTemporaryFile(buffering=0) as binary:
                binary.write(f"main\0corelog_build_{mark}\0".encode())
                self.assertEqual(builds.build_of(binary.name), name)


class Latency(unittest.TestCase):
    def test_a_run_with_steal_is_repeated_five_times_at_most(self):
        for steals, expected in [([0.9, 0], 0.9), ([4, 1.1, 0.5, 0], 0.5), ([9, 8, 2, 7, 6, 5, 0], 2)]:
            runs = ({"steal": steal} for steal in steals)
            self.assertEqual(latency.quietly(runs.__next__), {"steal": expected})

    def test_the_line_of_a_broker_ends_at_the_highest_rate_that_it_holds(self):
        def holding(most):
            return lambda megabytes: {"steal": 0} | ({"p99": megabytes / 20} if megabytes <= most else {})

        brokers = {report.FLUSHED: holding(200), report.KAFKA: holding(30)}
        runs = list(latency.against_load(brokers, Namespace(rounds=1, rates=[30, 100, 200, 400, 800])))
        self.assertEqual([load for who, load, _ in runs if who == report.KAFKA], ["30 MB/s", "100 MB/s"])
        plot = report.latency_plot(runs)
        self.assertEqual([plot.count(f'r="3" fill="{report.LINE_COLOURS[who]}"') for who in brokers], [3, 1])


class Cores(unittest.TestCase):
    def test_only_the_threads_of_cores_count(self):
        with tempfile.TemporaryDirectory() as folder:
            for number, (name, seconds) in enumerate([("core-0", 4), ("core-1", 2), ("corelog", 9), ("iou-wrk-7", 9)]):
                task = pathlib.Path(folder, "task", str(number))
                task.mkdir(parents=True)
                (task / "comm").write_text(f"{name}\n")
                (task / "schedstat").write_text(f"{seconds * 10**9} 5 6\n")
            after = cores.core_seconds(pathlib.Path(folder))
        self.assertEqual(after, {"core-0": 4, "core-1": 2})
        self.assertEqual(cores.busiest_times_mean({"core-0": 1, "core-1": 1}, after), 1.5)
