"""The verdict on made-up hours, with a fault each minute and restarts each five."""

import unittest
from xml.etree import ElementTree

from levels import NoVerdict, Sample, judge, plot

ROUND_ENDS = [60 * minute for minute in range(1, 61)]


def hour(resource="memory", use=lambda minute, age: 100, restarted=(2, 3)):
    """`use` gets the minute of the run, and the age of the process in minutes."""
    samples = []
    for seconds in range(0, 3600, 10):
        for node in [1, 2, 3]:
            pid, age = divmod(seconds, 300) if node in restarted else (0, seconds)
            samples.append(Sample(seconds, node, pid, 100, 100, 100)._replace(**{resource: use(seconds / 60, age / 60)}))
    return samples


class LevelsTest(unittest.TestCase):
    def check(self, resource, use, growing):
        for rounds in [60, 58]:
            trends = judge(hour(resource, use), ROUND_ENDS[:rounds], 5)
            self.assertEqual([(trend.node, trend.resource) for trend in trends if trend.grows], [(node, resource) for node in growing])

    def test_filling_caches_sawteeth_and_a_spike_are_level(self):
        self.check("memory", lambda _, age: 20 + 10 * min(age, 15), [])
        self.check("disk", lambda minute, _: 100 + 10 * (minute % 3), [])
        self.check("descriptors", lambda minute, _: 400 if minute == 55 else 100, [])

    def test_a_leak_shows_although_restarts_clear_it(self):
        self.check("memory", lambda _, age: 100 + age / 2, [1])
        self.check("descriptors", lambda _, age: 500 + int(age), [1])

    def test_a_leak_that_starts_late_shows(self):
        self.check("memory", lambda _, age: 100 + 5 * max(0, age - 50), [1])

    def test_growth_that_outlasts_restarts_shows_on_each_node(self):
        self.check("memory", lambda minute, age: 50 + 10 * min(age, 5) + minute, [1, 2, 3])
        self.check("disk", lambda minute, _: 100 + minute / 2 + 10 * (minute % 3), [1, 2, 3])

    def test_no_verdict_where_a_leak_could_hide(self):
        self.assertRaisesRegex(NoVerdict, "restart", judge, hour(restarted=(1, 2, 3)), ROUND_ENDS, 5)
        self.assertRaisesRegex(NoVerdict, "15 faults", judge, hour(), ROUND_ENDS[:14], 5)
        self.assertRaisesRegex(NoVerdict, "few samples", judge, hour()[:700], ROUND_ENDS, 5)
        self.assertRaises(NoVerdict, judge, [], ROUND_ENDS, 5)

    def test_the_plot_has_a_line_per_process_and_resource(self):
        panels = ElementTree.fromstring(plot(hour())).findall("{*}g")
        self.assertEqual([panel[-1].get("d").count("M") for panel in panels], [1, 12, 12] * 3)
