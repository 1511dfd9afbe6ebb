"""The yardstick's report, and its rules for valid runs."""

import os
import pathlib
import re
import signal
import subprocess
import sys
import tempfile
import unittest
from unittest import mock

import builds
import chart
import cores
import latency
import loads
import openmessaging
import replicas
import warm_up
import yardstick_report as report
from report import median_and_range

RATES = [(100, 100), (90, 300), (400, 500)]
RUNS = [(who, "6:100:6:5", {"rate": rate}) for pair in RATES for who, rate in zip(("corelog", report.KAFKA), pair, strict=True)]


class Report(unittest.TestCase):
    def test_a_ratio_is_taken_within_each_round(self):
        ratio = report.cell_text(RUNS, ("corelog", "6:100:6:5", "rate"), (report.KAFKA, "6:100:6:5", "rate"))
        self.assertEqual(ratio, "0.80 (0.30–1.0)")

    def test_a_figure_has_two_digits(self):
        for values, text in [([374_000], "370,000"), ([0.974, 0.996, 9.96], "1.0 (0.97–10)"), ([0, 0.0123], "0.0062 (0–0.012)")]:
            self.assertEqual(median_and_range(values), text)

    def check_p99(self, ours, theirs, cells):
        runs = [(who, "load", {"p99": p99} if p99 else {}) for who, each in [("corelog", ours), (report.KAFKA, theirs)] for p99 in each]
        self.assertEqual([line.split(" | ")[2].removesuffix(" |") for line in report.tables("suite", runs).splitlines()[2:]], cells)

    def test_the_better_figure_is_bold_only_if_the_ranges_are_apart(self):
        self.check_p99([1, 2, 3], [4, 5, 6], ["**2.0 (1.0–3.0)**", "5.0 (4.0–6.0)"])
        self.check_p99([7, 8, 9], [4, 5, 6], ["8.0 (7.0–9.0)", "**5.0 (4.0–6.0)**"])
        self.check_p99([1, 2, 4], [4, 5, 6], ["2.0 (1.0–4.0)", "5.0 (4.0–6.0)"])
        self.check_p99([1], [4], ["1.0", "4.0"])

    def test_a_figure_needs_three_valid_runs(self):
        self.check_p99([1, None, None, 3], [4, None, 5, 6], ["–", "5.0 (4.0–6.0)"])

    def test_only_what_stands_between_the_marks_is_replaced(self):
        with tempfile.TemporaryDirectory() as folder:
            page, mark = pathlib.Path(folder, "page.md"), "<!-- yardstick: one -->\n"
            page.write_text(mark.join(["before\n", "stale\n", "after\n"]))
            report.rewrite(page, "one", RUNS, 30, "profile-guided")

            before, tables, after = page.read_text().split(mark)
            self.assertEqual((before, after), ("before\n", "after\n"))
            self.assertTrue(tables.startswith("3 runs of 30 s."), tables)
            self.assertIn("Build: profile-guided.\n", tables)
            self.assertIn("| 6:100:6:5 | Apache Kafka | 300 (100–500) |", tables)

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

    def test_the_figure_and_the_picture_of_readme_are_those_of_the_benchmarks(self):
        page, docs = chart.BENCHMARKS.read_text(), chart.BENCHMARKS.parent
        self.assertEqual((docs / "beside-kafka.svg").read_text(), chart.draw(page), "run `just chart`")

        stated = re.search(r"([\d,]+) µs\s+per\s+record,\s+where\s+Kafka\s+took\s+([\d,]+)", (docs.parent / "README.md").read_text())
        cells = [chart.read_cell(page, "replicas", "5 MB/s", broker, "cpu") for broker in chart.BROKERS]
        self.assertEqual(list(stated.groups()), [cell.text.split()[0] for cell in cells])

    def test_a_build_is_named_by_the_mark_in_its_binary(self):
        for mark, name in [("", "release"), ("guided_lto_off", "profile-guided"), ("guided_lto_fat", "profile-guided, with fat LTO")]:
            with tempfile.NamedTemporaryFile(buffering=0) as binary:
                binary.write(f"main\0corelog_build_{mark}\0".encode())
                self.assertEqual(builds.build_of(binary.name), name)


class WarmUp(unittest.TestCase):
    def test_it_ends_after_three_runs_without_a_gain(self):
        times = [90, 60, 62, 50, 49, 55, 48, 30]
        self.assertEqual(warm_up.until_cpu_settles(iter(times).__next__), times[:7])

    def test_it_fails_if_the_time_keeps_falling(self):
        with self.assertRaisesRegex(RuntimeError, "still falls"):
            warm_up.until_cpu_settles((0.9**index for index in range(100)).__next__)


class Latency(unittest.TestCase):
    def test_only_a_valid_run_has_latencies(self):
        result = {
            "valid": True, "held": True, "counted": {"requests_late": 1, "requests_scheduled": 200},
            "publish_latency_us": {"p50": 500, "p99": 2000, "p99_9": None}, "end_to_end_latency_us": None,
        }
        self.assertEqual(loads.valid_latencies(result), {"late": 0.5, "p50": 0.5, "p99": 2})
        for flaw in ("valid", "held"):
            self.assertEqual(loads.valid_latencies(result | {flaw: False}), {"late": 0.5})

    def test_only_a_valid_run_of_openmessaging_has_latencies(self):
        result = {
            "publishRate": [990, 1010], "consumeRate": [1000, 1000], "publishErrorRate": [0, 0],
            "aggregatedPublishDelayLatency99pct": 1000, "aggregatedPublishLatency50pct": 1, "aggregatedPublishLatency99pct": 2,
            "aggregatedPublishLatency999pct": 3, "aggregatedEndToEndLatency99pct": 4,
        }
        self.assertEqual(openmessaging.figures_of(result, 1000, 1), {"rate": 1000, "delay p99": 1, "p50": 1, "p99": 2, "p99.9": 3, "end p99": 4})
        self.assertNotIn("p99", openmessaging.figures_of(result, 1000, 2))

        flaws = {"publishRate": [980], "consumeRate": [980], "publishErrorRate": [0, 0.1], "aggregatedPublishDelayLatency99pct": 1001}
        for name, value in flaws.items():
            self.assertEqual(list(openmessaging.figures_of(result | {name: value}, 1000, 1)), ["rate", "delay p99"])

    def test_openmessaging_runs_in_the_session_of_the_brokers_with_its_own_process_group(self):
        script = "import os; print(os.getsid(0), os.getpgid(0) == os.getpid())"
        with openmessaging.running([sys.executable, "-c", script], openmessaging.SETTINGS) as lines:
            self.assertEqual(next(lines), f"{os.getsid(0)} True\n")

    def test_a_run_of_replicas_is_repeated_only_if_the_generator_alone_was_at_fault(self):
        valid, late, not_held = {"held": 1, "late": 0.5, "p50": 1}, {"held": 1, "late": 1.5}, {"held": 0, "late": 1.5}
        cases = [([valid, late], valid), ([late, late, valid], valid), ([*[late] * 6, valid], late), ([not_held, valid], not_held)]
        for runs, expected in cases:
            self.assertEqual(replicas.until_on_time("corelog", iter(runs).__next__), expected)

    def test_openmessaging_is_killed_although_its_stop_is_interrupted(self):
        script = "import signal, time; signal.signal(signal.SIGTERM, signal.SIG_IGN); print(flush=True); time.sleep(5)"
        with subprocess.Popen([sys.executable, "-c", script], stdout=subprocess.PIPE, process_group=0) as process:
            process.stdout.readline()
            with mock.patch.object(process, "communicate", side_effect=KeyboardInterrupt), self.assertRaises(KeyboardInterrupt):
                openmessaging.stop(process)
        self.assertEqual(process.returncode, -signal.SIGKILL)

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
