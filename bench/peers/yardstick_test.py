"""The yardstick's report."""

import pathlib
import tempfile
import unittest

import builds
import cores
import latency
import yardstick_report as report

RATES = [(100, 100), (90, 300), (400, 500)]
RUNS = [(who, "6:100:6:5", {"rate": rate}) for pair in RATES for who, rate in zip(("corelog", report.KAFKA), pair, strict=True)]


class Report(unittest.TestCase):
    def test_a_ratio_is_taken_within_each_round(self):
        self.assertEqual(report.median(RUNS, ("corelog", "6:100:6:5", "rate"), (report.KAFKA, "6:100:6:5", "rate")), 0.8)

    def test_only_what_stands_between_the_marks_is_replaced(self):
        with tempfile.TemporaryDirectory() as folder:
            page, mark = pathlib.Path(folder, "page.md"), "<!-- yardstick: one -->\n"
            page.write_text(mark.join(["before\n", "stale\n", "after\n"]))
            report.rewrite(page, "one", RUNS, 30, "profile-guided")

            before, tables, after = page.read_text().split(mark)
            self.assertEqual((before, after), ("before\n", "after\n"))
            self.assertTrue(tables.startswith("Medians of 3 rounds of 30 s."), tables)
            self.assertIn("Build: profile-guided.\n", tables)
            self.assertIn("| 6:100:6:5 | Apache Kafka | 300 |", tables)

    def test_a_table_stands_on_exactly_one_page(self):
        with tempfile.TemporaryDirectory() as folder:
            first, second = (pathlib.Path(folder, name) for name in ("first.md", "second.md"))
            first.write_text(2 * report.mark_of("three") + report.mark_of("cores"))
            second.write_text(2 * report.mark_of("three") + 2 * report.mark_of("one"))
            pages = [str(first), str(second)]

            self.assertEqual(report.page_of(pages, "one"), second)
            for part in ("three", "cores", "repair"):
                with self.assertRaises(SystemExit):
                    report.page_of(pages, part)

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

    def test_costs_are_per_record_between_two_samples(self):
        before = cores.Sample(100, 10, 5, {"core-0": 1, "core-1": 1})
        after = cores.Sample(1100, 2010, 505, {"core-0": 4, "core-1": 2})
        self.assertEqual(cores.figures_between(before, after), {"cpu": 4000, "messages": 2, "flushes": 0.5, "busiest": 1.5})
