"""The yardstick's report."""

import pathlib
import tempfile
import unittest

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
            report.rewrite(str(page), "one", RUNS, 30)
            self.assertIn("| **0.8** | 1.1 |", aims.read_text().split(mark)[1])
            self.assertNotIn("| aim |", page.read_text())
            before, tables, after = page.read_text().split(mark)
            self.assertEqual((before, after), ("before\n", "after\n"))
            self.assertTrue(tables.startswith("Medians of 3 rounds of 30 s."), tables)
            self.assertIn("300 records/s", page.with_name("one-node.svg").read_text())
            with self.assertRaises(SystemExit):
                report.rewrite(str(page), "three", RUNS, 30)
