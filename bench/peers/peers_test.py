"""python3 -B -m unittest discover -s bench/peers -p '*_test.py'"""

import io
import unittest

import cluster
import floors
import loads
import matrix


class Peers(unittest.TestCase):
    def test_percentiles_without_samples_stay_empty(self):
        result = {
            "rate_per_s": 10.0, "bytes_per_s": 10240.0, "valid": False, "reasons": ["late"], "durability": {},
            "publish_latency_us": {"p50": 5.0, "p99": None, "p99_9": None},
            "end_to_end_latency_us": None,
        }
        made = matrix.of_result(result)
        self.assertEqual((made["p50"], made["p99"], made["end p99"]), (5.0, None, None))

    def test_a_line_beside_the_floors_is_medians_of_its_rounds(self):
        rows = [{"what": "one kafka", "p50": p50, "bytes": 2.5e6, "valid": p50 < 9} for p50 in (4, 5, 90)]
        file = io.StringIO()
        floors.write(rows, file)
        self.assertIn("| one kafka | 5.00 | – | – | – | – | – | 2.50 | 3, 1 |", file.getvalue())

    def test_figures_of_clusters_stand_beside_each_other(self):
        rows = [{"cluster": "corelog", "what": "pause, ms", "value": value} for value in (60, 1200, 61.5)]
        rows += [{"cluster": "kafka", "what": what, "value": 9000} for what in ("pause, ms", "errors")]
        self.assertEqual(cluster.table(rows).splitlines(), [
            "| | corelog | kafka |", "|---|---|---|",
            "| pause, ms | 62 (60–1,200) of 3 | 9,000 of 1 |",
            "| errors | – | 9,000 of 1 |",
        ])

    def test_a_percentile_is_read_of_few_samples(self):
        lines = ["       Value     Percentile\n", "\n", " 2.5 0.980000000000 98 50.00\n", " 7.5 0.990625 100 106.67\n"]
        self.assertEqual(loads.quantile_of([*lines, " 9.0 1.0 100\n", "#[Mean = 2]\n"]), 7.5)


if __name__ == "__main__":
    unittest.main()
