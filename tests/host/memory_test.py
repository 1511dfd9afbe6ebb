"""The block cache takes the free memory of a cgroup, and gives it back to a neighbour. It needs root."""

import contextlib
import os
import resource
import signal
import socket
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path

from nodes import MIB, SCRATCH, Node, wait_until

# With these, the budgets of a node have 468 MiB.
SMALL_BUDGETS = ["kafka.memory_bytes=160MiB", "log.unsettled_bytes=32MiB", "log.compaction_bytes=4MiB"]
# Takes 16 MiB at a time, at most 320 MiB per second, and keeps them.
NEIGHBOUR = """
import sys, time
taken = []
for _ in range(int(sys.argv[1]) >> 24):
    taken.append(b"x" * (1 << 24))
    time.sleep(0.05)
print("taken", flush=True)
time.sleep(600)
"""


class MemoryTest(unittest.TestCase):
    def setUp(self):
        SCRATCH.mkdir(exist_ok=True)
        self.folder = self.enterContext(tempfile.TemporaryDirectory(dir=SCRATCH))

    def create_cgroup(self, limit_bytes):
        """Returns the words that run a command in a new cgroup with this limit."""
        lines = [line.split(":") for line in Path("/proc/self/cgroup").read_text().splitlines()]
        v1_groups = [group for _, controllers, group in lines if controllers == "memory"]
        # In v2, a group with processes can't have children with limits.
        parent = Path("/sys/fs/cgroup/memory" + v1_groups[0] if v1_groups else "/sys/fs/cgroup")

        group = parent / f"corelog-test-{os.getpid()}"
        group.mkdir()
        self.addCleanup(self.remove_cgroup, group)
        (group / ("memory.limit_in_bytes" if v1_groups else "memory.max")).write_text(str(limit_bytes))
        return ["sh", "-c", f'echo $$ >{group}/cgroup.procs && exec "$@"', "sh"]

    def remove_cgroup(self, group):
        wait_until(lambda: not (group / "cgroup.procs").read_text(), "the cgroup is empty")
        group.rmdir()

    def fill(self, nodes, bytes_min):
        loads = [node.start_load("events", "--partitions 4 --batch 100 --rate 60000") for node in nodes]
        for node in nodes:
            wait_until(lambda node=node: node.metric("produced_bytes_total") >= bytes_min, "the records are written")
        for load in loads:
            load.send_signal(signal.SIGINT)
            load.wait()

    def read_all(self, node):
        """Returns the number of records, and the bytes that the node has read from the disk for them."""
        read_before = node.kernel_count("io", "read_bytes")
        count = len(node.run("consume events -e -f %o\\n").split())
        return count, node.kernel_count("io", "read_bytes") - read_before

    def take_memory(self, wrapper, total_bytes):
        neighbour = self.enterContext(subprocess.Popen([*wrapper, sys.executable, "-c", NEIGHBOUR, str(total_bytes)], stdout=subprocess.PIPE))
        self.addCleanup(neighbour.kill)
        self.assertEqual(neighbour.stdout.readline(), b"taken\n", "the kernel has killed the neighbour")

    def send_partial_requests(self, node, until_resident_bytes):
        """Opens connections that each hold most of a request, and then closes all of them."""
        with contextlib.ExitStack() as connections:
            while node.resident_bytes() < until_resident_bytes:
                connection = connections.enter_context(socket.create_connection(("127.0.0.1", node.port)))
                produce_version_7 = bytes([0, 0, 0, 7])
                connection.sendall((30_000).to_bytes(4) + produce_version_7 + bytes(29_000))

    def test_the_cache_grows_with_the_load_and_yields_to_a_neighbour(self):
        wrapper = self.create_cgroup(1800 * MIB)
        node = Node(self, self.folder, [*SMALL_BUDGETS, "log.scrub_bytes_per_second=0"], wrapper=wrapper)
        self.assertLess(node.resident_bytes(), 100 * MIB)

        self.fill([node], 600 * MIB)
        count, disk_bytes = self.read_all(node)
        self.assertGreater(node.resident_bytes(), 600 * MIB)
        self.assertLess(disk_bytes, 10 * MIB)

        self.take_memory(wrapper, 1300 * MIB)
        wait_until(lambda: node.resident_bytes() < 350 * MIB, "the pages go back to the kernel", seconds=2)
        count_after, disk_bytes = self.read_all(node)
        self.assertEqual(count_after, count)
        self.assertGreater(disk_bytes, 400 * MIB)

    def test_three_nodes_share_memory_that_their_records_exceed(self):
        wrapper = self.create_cgroup(1800 * MIB)
        nodes = [Node(self, self.folder, SMALL_BUDGETS, number, wrapper=wrapper) for number in range(3)]

        self.fill(nodes, 700 * MIB)
        self.assertGreater(sum(node.resident_bytes() for node in nodes), 800 * MIB)
        self.take_memory(wrapper, 800 * MIB)

        self.assertEqual([node.process.poll() for node in nodes], [None] * 3)

    def test_a_core_that_is_saturated_shrinks_its_cache_in_time(self):
        wrapper = self.create_cgroup(2400 * MIB)
        node = Node(self, self.folder, SMALL_BUDGETS, wrapper=wrapper)
        self.fill([node], 1400 * MIB)

        # Checking gzip takes long, so each pass through the core's tasks does.
        batches_before = node.metric("produced_batches_total")
        node.start_load("compressed", "--connections 64 --rate max --batch 100 --compression gzip")
        wait_until(lambda: node.metric("produced_batches_total") > batches_before + 1000, "the load runs")
        self.take_memory(wrapper, 1700 * MIB)

        self.assertIsNone(node.process.poll())

    def test_a_cache_that_is_set_does_not_grow(self):
        node = Node(self, self.folder, [*SMALL_BUDGETS, "log.block_cache_bytes=16MiB"])

        self.fill([node], 400 * MIB)
        _, disk_bytes = self.read_all(node)

        self.assertGreater(disk_bytes, 250 * MIB)
        # Metrics are up to a second old.
        time.sleep(1.5)
        self.assertLessEqual(node.metric("block_cache_bytes"), 16 * MIB)

    def test_a_node_with_a_fixed_cache_returns_freed_memory_under_load(self):
        # The budgets have 364 MiB, of which the caches have 24.
        limit_bytes = (364 - 340 // 4) * MIB
        descriptors_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors_max, descriptors_max))
        node = Node(self, self.folder, [*SMALL_BUDGETS, "log.block_cache_bytes=16MiB", "log.tail_cache_bytes=8MiB"])
        node.start_load("events", "--batch 100 --rate 10000")
        wait_until(lambda: node.metric("produced_bytes_total") > 20 * MIB, "the load runs")

        # One return could be a coincidence.
        for _ in range(3):
            self.send_partial_requests(node, until_resident_bytes=limit_bytes + 20 * MIB)
            wait_until(lambda: node.resident_bytes() < limit_bytes, "the pages go back to the kernel", seconds=10)


if __name__ == "__main__":
    unittest.main()
