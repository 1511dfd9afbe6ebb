"""The yardstick's part `iggy`: how it reads the generator's output, its refusals, and its table."""

import tempfile
import unittest
from argparse import Namespace

import iggy
import yardstick_report as report

PLANNED = "INFO iggy_bench: Producer #1 → sending 2k batches (shared) (5 msgs/batch) on stream bench-stream-1, rate limit: None"
STARTED = "INFO iggy_bench: Producer #1 → sending 5 messages per batch (each 1000 bytes) to stream bench-stream-1 across 12 partition(s)"
FINISHED = "INFO iggy_bench: Producer #1 → finished sending 5k messages in 1k batches (5MB user bytes, 5.3MB total bytes)"


def spent_by_two_producers(lines):
    """The counters grow with each line that is read."""
    lines_read = 0

    def counted():
        nonlocal lines_read
        for line in lines:
            lines_read += 1
            yield line

    return iggy.while_all_produce(counted(), 2, lambda: iggy.Sample(lines_read, 2 * lines_read, 10 * lines_read))


class Output(unittest.TestCase):
    def test_the_rate_is_the_sum_of_the_producers_records_by_their_times(self):
        summaries = [{"total_messages": records, "total_time_secs": seconds} for records, seconds in [(600, 6.0), (250, 5.0), (0, 0.0)]]
        self.assertEqual(iggy.rate_of({"individual_metrics": [{"summary": summary} for summary in summaries]}), 150)

    def test_costs_count_from_the_last_start_to_the_first_end(self):
        self.assertEqual(spent_by_two_producers([PLANNED, STARTED, PLANNED, STARTED, "", "", FINISHED, "", FINISHED]), (3, 6, 30))

    def test_a_run_fails_unless_all_producers_ran_at_once(self):
        for lines in ([], [STARTED, FINISHED], [STARTED, STARTED], [STARTED, FINISHED, STARTED, FINISHED]):
            with self.assertRaisesRegex(RuntimeError, "never ran all at once"):
                spent_by_two_producers(lines)


class Part(unittest.TestCase):
    def test_it_needs_a_folder_with_the_programs(self):
        self.assertIn("needs --iggy DIR", iggy.flaw_of_options(Namespace(iggy=None)))
        with tempfile.TemporaryDirectory() as folder:
            self.assertIn("has no program iggy-server", iggy.flaw_of_options(Namespace(iggy=folder)))

    def test_the_better_figure_of_either_broker_is_bold(self):
        one_round = [("corelog", "load", {"rate": 90, "bytes": 6, "cpu": 20}), (report.IGGY, "load", {"rate": 50, "bytes": 4, "cpu": 20})]
        rows = report.tables("iggy", one_round * 3).splitlines()[2:]
        self.assertEqual(rows, ["| load | corelog | **90** | 6.0 | 20 |", "| load | Apache Iggy | 50 | **4.0** | 20 |"])
