"""A core sleeps only in its ring, on ext4 with a journal and on XFS. It needs root, and an idle machine.

The test samples the kernel's state of the cores' threads. Waiting in the ring is interruptible, and waiting for a disk or a lock of a
file system is not. A few samples are allowed, because any thread may wait for a page or for the lock of its address space.
"""

import collections
import os
import subprocess
import tempfile
import threading
import time
import unittest
from pathlib import Path

from nodes import SCRATCH, Node, wait_until

SAMPLE_SECONDS = 8
SLEEPING_SHARE_MAX = 0.002
FREQUENT_CHECKS = ["broker.log.retention.check.interval.ms=500", "broker.log.cleaner.backoff.ms=200"]


def sample_cores(node):
    """Returns the number of samples, and the kernel's functions in which a core slept outside its ring."""
    tasks = Path(f"/proc/{node.process.pid}/task")
    cores = []
    for task in tasks.iterdir():
        # The kernel's workers come and go.
        try:
            if (task / "comm").read_text().startswith("core-"):
                cores.append(task)
        except (FileNotFoundError, ProcessLookupError):
            continue
    assert cores

    count, sleeps = 0, collections.Counter()
    deadline = time.monotonic() + SAMPLE_SECONDS
    while time.monotonic() < deadline:
        for core in cores:
            state = (core / "stat").read_text().rsplit(")", 1)[1].split()[0]
            function = (core / "wchan").read_text()
            if state == "D" or "futex" in function:
                sleeps[function] += 1
            count += 1
        time.sleep(0.0005)
    return count, sleeps


class SleepsTest(unittest.TestCase):
    def start_node_on(self, make_file_system):
        SCRATCH.mkdir(exist_ok=True)
        folder = Path(self.enterContext(tempfile.TemporaryDirectory(dir=SCRATCH)))
        image, mount = folder / "image", folder / "mount"
        mount.mkdir()
        image.touch()
        os.truncate(image, 8 << 30)

        subprocess.run([*make_file_system, image], check=True)
        subprocess.run(["mount", "-o", "loop,discard", image, mount], check=True)
        self.addCleanup(subprocess.run, ["umount", "--lazy", mount], check=True)
        return Node(self, mount, FREQUENT_CHECKS, cores=2)

    def check_cores(self, node, phase):
        count, sleeps = sample_cores(node)
        print(f"{self.id()}, {phase}: asleep in {sleeps.total()} of {count} samples {dict(sleeps)}", flush=True)
        with self.subTest(phase):
            self.assertLessEqual(sleeps.total(), SLEEPING_SHARE_MAX * count, sleeps)

    def check_load(self, node, topic, settings, words):
        node.run(f"topic create {topic} {settings}")
        bytes_min = node.metric("produced_bytes_total") + 100e6
        load = node.start_load(topic, f"{words} --batch 16 --connections 4 --rate 20000")
        wait_until(lambda: node.metric("produced_bytes_total") > bytes_min, "the load runs")

        self.check_cores(node, topic)
        self.assertIsNone(load.poll(), "the load has ended early")
        load.kill()

    def check_topic_changes(self, node):
        stop = threading.Event()
        deleted_topics = []

        def change_topics():
            while not stop.is_set():
                topic = f"brief-{len(deleted_topics)}"
                node.run(f"topic create {topic} -p 50")
                node.run(f"topic delete {topic}")
                deleted_topics.append(topic)

        thread = threading.Thread(target=change_topics)
        thread.start()
        # These topics have segments.
        for topic in ("steady", "retention", "compaction"):
            threading.Timer(1, node.run, [f"topic delete {topic}"]).start()

        self.check_cores(node, "topics")
        stop.set()
        thread.join()
        self.assertGreater(len(deleted_topics), 1)
        self.assertNotIn("steady", node.run("topic list"))

    def check_all_loads(self, make_file_system):
        node = self.start_node_on(make_file_system)
        small_segments = "-c segment.bytes=1048576"
        self.check_load(node, "steady", "-p 16", "--partitions 16")
        self.check_load(node, "retention", f"-p 50 {small_segments} -c retention.bytes=1048576", "--partitions 50")
        self.check_load(node, "compaction", f"-p 4 {small_segments} -c cleanup.policy=compact", "--partitions 4 --key-bytes 2")
        self.check_topic_changes(node)

    def test_ext4(self):
        self.check_all_loads(["mkfs.ext4", "-q"])

    def test_xfs(self):
        self.check_all_loads(["mkfs.xfs", "-q"])


if __name__ == "__main__":
    unittest.main()
