"""Real nodes and their loads, for the tests of this folder. BINARY names the broker, and PORT the first of 40 ports."""

import os
import re
import subprocess
import time
import urllib.request
from pathlib import Path

BINARY = os.environ["BINARY"]
FIRST_PORT = int(os.environ.get("PORT", "26100"))
# Beside the binary, because the system's temporary folder may be in memory.
SCRATCH = Path(BINARY).resolve().parent.parent / "tmp"
MIB = 1 << 20
WAIT_SECONDS_MAX = 120


def wait_until(condition, what, seconds=WAIT_SECONDS_MAX):
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, f"not within {seconds} s: {what}"
        time.sleep(0.1)


class Node:
    """A single node that runs until the end of a test."""

    def __init__(self, test, folder, settings=(), number=0, cores=1, wrapper=()):
        self.test = test
        self.folder = Path(folder) / f"node-{number}"
        self.folder.mkdir()
        self.port = FIRST_PORT + 10 * number

        command = [*wrapper, BINARY, "serve", "--data", str(self.folder / "data"), "--cores", str(cores), "--listen-native", "off"]
        for flag, offset in (("--listen-kafka", 0), ("--listen-http", 1), ("--listen-peers", 2)):
            command += [flag, f"127.0.0.1:{self.port + offset}"]
        for setting in ("log.journal_file_bytes=32MiB", *settings):
            command += ["-s", setting]

        self.process = self.spawn(command, "node.log")
        wait_until(self.is_ready, "the node starts")

    def spawn(self, command, log_name):
        with open(self.folder / log_name, "w") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log)
        self.test.addCleanup(process.wait)
        self.test.addCleanup(process.kill)
        return process

    def is_ready(self):
        log = (self.folder / "node.log").read_text()
        assert self.process.poll() is None, log
        return "is ready" in log

    def run(self, words):
        command = [BINARY, *words.split(), "-b", f"127.0.0.1:{self.port}"]
        done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
        assert done.returncode == 0, f"{words}: {done.stderr}"
        return done.stdout

    def start_load(self, topic, words):
        """Starts producers, which run until they are ended."""
        line = f"bench run -b 127.0.0.1:{self.port} --topic {topic} --mode produce --warmup 0s --duration 600s {words}"
        return self.spawn([BINARY, *line.split(), "--out", str(self.folder / topic)], f"{topic}.log")

    def metric(self, name):
        """Returns the sum of a metric's series."""
        without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with without_proxy.open(f"http://127.0.0.1:{self.port + 1}/metrics", timeout=30) as response:
            values = re.findall(rf"^corelog_{name}(?:{{.*}})? (\S+)$", response.read().decode(), re.MULTILINE)
        return sum(map(float, values))

    def kernel_count(self, file, key):
        text = Path(f"/proc/{self.process.pid}/{file}").read_text()
        return int(re.search(rf"^{key}:\s*(\d+)", text, re.MULTILINE)[1])

    def resident_bytes(self):
        return self.kernel_count("status", "RssAnon") << 10
