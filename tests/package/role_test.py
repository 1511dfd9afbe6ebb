"""Tests how the Ansible role divides a server, and that the two units agree. deploy.py runs the role itself."""

import difflib
import runpy
import unittest
from pathlib import Path

TUNING = Path(__file__).resolve().parents[2] / "tuning"
SURVEY = runpy.run_path(str(TUNING / "ansible/roles/corelog/files/survey.py"))


def directives(unit):
    return [line for line in (TUNING / unit).read_text().splitlines() if line and not line.startswith("#")]


class Role(unittest.TestCase):
    def test_the_template_has_the_limits_and_the_sandbox_of_the_service(self):
        difference = difflib.ndiff(directives("corelog.service"), directives("corelog@.service"))
        keys = {line[2:].split("=")[0] for line in difference if line[0] in "+-"}
        paths = {"ExecStart", "ExecStartPre", "ReadWritePaths", "StateDirectory", "WorkingDirectory"}
        self.assertEqual(keys, {"Description", "After"} | paths)

    def test_only_an_edited_file_counts_as_handwritten(self):
        packaged = (TUNING / "packaging/corelog.toml").read_text()
        self.assertFalse(SURVEY["is_handwritten"](packaged))
        self.assertTrue(SURVEY["is_handwritten"]('rack = "one"\n' + packaged))

    def test_cpus_are_divided_in_consecutive_parts(self):
        for cpus, expected in [
            ("2-7", [[2, 3, 4], [5, 6, 7]]),
            ("1-3,8-11", [[1, 2], [3, 8], [9, 10, 11]]),
            ("0-1", [[0], [0], [1]]),
            ("5,", [[5]]),
        ]:
            parsed, count = SURVEY["parse_cpus"](cpus), len(expected)
            self.assertEqual([SURVEY["share_of"](parsed, index, count) for index in range(count)], expected)

    def test_the_ports_of_the_largest_server_are_apart_and_below_those_of_clients(self):
        drives = [{"mount": f"/mnt/{index}"} for index in range(SURVEY["DRIVES_MAX"])]
        server = {"host": "a", "address": "2001:DB8::1", "listen": "::", "drives": drives}
        nodes = [SURVEY["plan_node"](server, index, drive) for index, drive in enumerate(drives)]
        self.assertEqual(nodes[1]["name"], "[2001:db8::1]:10292")

        ports = []
        for node in nodes:
            for key, count in [("kafka_listen", 1), ("http_listen", 1), ("peers_listen", 256)]:
                first = int(node[key].rsplit(":", 1)[1])
                ports += range(first, first + count)
        self.assertEqual(len(ports), len(set(ports)))
        self.assertLess(max(ports), 32768)


if __name__ == "__main__":
    unittest.main()
