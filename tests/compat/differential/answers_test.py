"""The comparison finds each kind of difference, and its files fit each other."""

import pathlib
import unittest

import answers

HERE = pathlib.Path(__file__).parent
CASE = ("Fetch", "leader")


class Comparison(unittest.TestCase):
    def check(self, kafka, corelog, expected):
        found = answers.compare({CASE: {4: kafka, 5: kafka}}, {CASE: {4: kafka, 5: corelog}})
        self.assertEqual(found, [f"Fetch: leader: {line} (v5)" for line in expected])

    def test_each_kind_of_difference_is_found(self):
        fine = {"[t][0].ErrorCode": 0, "[t][0].Offset": 3, "[t][1].Offset": 1}
        self.check(fine, fine, [])
        self.check(fine, {**fine, "[t][0].Offset": 4}, ["[t][0].Offset: 3 -> 4"])
        self.check(fine, {**fine, "Rack": "r"}, ["Rack: - -> r"])
        self.check(fine, {"[t][0].ErrorCode": 6}, ["[t][0].ErrorCode: 0 -> 6", "[t][1].Offset: 1 -> -"])
        self.check(fine, {"connection": "closed"}, ["connection: answered -> closed"])
        self.assertEqual(answers.compare({CASE: {4: fine}}, {}), ["Fetch: leader: connection: answered -> not asked (v4)"])

    def test_answers_are_read_as_they_were_stored(self):
        stored = {CASE: {1: {"A": 1, "a@b": "x"}, 2: {"A": 1, "a@b": "x"}, 4: {"A": 2, "B": "y", "a@b": "x"}}}
        self.assertEqual(answers.parse(answers.dump(stored)), stored)

    def test_a_pattern_covers_only_what_it_names(self):
        known = answers.Known("name", "reason", ["Fetch: *: [t].ErrorCode: 0 -> 6", "Produce: *: 0 -> 3 (v3)"])
        self.assertTrue(known.covers("Fetch: leader: [t].ErrorCode: 0 -> 6 (v4-18)"))
        self.assertTrue(known.covers("Produce: leader: ErrorCode: 0 -> 3 (v3)"))
        self.assertFalse(known.covers("Fetch: leader: [t].ErrorCode: 0 -> 69 (v4-18)"))
        self.assertFalse(known.covers("Produce: leader: ErrorCode: 0 -> 3 (v3-4)"))

    def test_the_page_names_every_listed_difference(self):
        page = (HERE.parents[2] / "docs" / "internals" / "kafka-answers.md").read_text()
        for entry in answers.known_in((HERE / "differences.toml").read_text()):
            self.assertIn(entry.name, page)


if __name__ == "__main__":
    unittest.main()
