"""Two generators with networks and clocks of their own give one report."""

import json
import subprocess
import tempfile
import unittest
from pathlib import Path

from nodes import BINARY, SCRATCH, WAIT_SECONDS_MAX, wait_until

NETWORK = "10.98.0"
# The generators' monotonic clocks are this far ahead of the controller's.
CLOCK_SECONDS = {2: 1_000, 3: 900_000}


class GeneratorsTest(unittest.TestCase):
    def spawn(self, *command, **options):
        process = self.enterContext(subprocess.Popen(command, text=True, **options))
        self.addCleanup(process.kill)
        return process

    def new_network(self):
        """Returns the id of a process that keeps a new network namespace alive."""
        keeper = self.spawn("unshare", "--net", "sh", "-c", "ip link set lo up; echo; exec sleep infinity", stdout=subprocess.PIPE)
        keeper.stdout.readline()
        return keeper.pid

    def test_one_report_has_all_requests_and_no_latency_from_two_clocks(self):
        SCRATCH.mkdir(exist_ok=True)
        folder = Path(self.enterContext(tempfile.TemporaryDirectory(dir=SCRATCH)))
        server = self.new_network()
        ip(server, "link add machines up type bridge", f"address add {NETWORK}.1/24 dev machines")

        generators = []
        for number, seconds in CLOCK_SECONDS.items():
            machine = self.new_network()
            ip(server, f"link add link{number} up master machines type veth peer eth0 netns {machine}")
            ip(machine, f"address add {NETWORK}.{number}/24 dev eth0", "link set eth0 up")
            generators += ["--generator", " ".join([*inside(machine), f"unshare --time --fork --monotonic {seconds}", BINARY])]

        serve = f"serve --data {folder}/data --cores 1 --listen-kafka {NETWORK}.1:9092 --insecure -s log.journal_file_bytes=32MiB"
        with open(folder / "node.log", "w") as log:
            self.spawn(*inside(server), BINARY, *serve.split(), stdout=log, stderr=log)
        wait_until(lambda: "is ready" in (folder / "node.log").read_text(), "the node starts")

        run = f"bench run -b {NETWORK}.1:9092 --topic t --partitions 4 --rate 200 --warmup 0s --duration 3s --out {folder}/report"
        subprocess.run([*inside(server), BINARY, *run.split(), *generators], check=False, timeout=WAIT_SECONDS_MAX)

        result = json.loads((folder / "report/result.json").read_text())
        self.assertEqual([generator["requests_scheduled"] for generator in result["generators"]], [300, 300])
        for latency in ("publish_latency_us", "end_to_end_latency_us"):
            self.assertEqual(result[latency]["samples"], 600)
            self.assertLess(result[latency]["max"], 10_000_000)


def inside(process):
    return ["nsenter", "--target", str(process), "--net"]


def ip(process, *lines):
    for line in lines:
        subprocess.run([*inside(process), "ip", *line.split()], check=True)
