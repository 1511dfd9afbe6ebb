"""The disk below a folder: its own rate, and what the kernel has counted for it."""

import functools
import mmap
import os
import time

from brokers import SETTLE_SECONDS

# Smaller writes leave the disk idle during each flush, and a lower rate would flatter the broker.
BLOCK_BYTES = 16 << 20
FILE_BLOCKS = 8
SECTOR_BYTES = 512
# Columns of a block device's `stat`, see the kernel's Documentation/block/stat.rst.
WRITES, SECTORS_WRITTEN, BUSY_MS = 4, 6, 9
LOOK_SECONDS = 0.2


@functools.cache
def prewritten(folder: str) -> tuple[int, mmap.mmap]:
    """A file without a name, open for direct writes, and a block that can't be compressed."""
    path = os.path.join(folder, f".rate-{os.getpid()}")
    file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_DIRECT)
    os.unlink(path)
    block = mmap.mmap(-1, BLOCK_BYTES)
    block.write(os.urandom(BLOCK_BYTES))
    for number in range(FILE_BLOCKS):
        os.pwrite(file, block, number * BLOCK_BYTES)
    os.fsync(file)
    return file, block


def flushed_rate(folder: str, seconds: float) -> float:
    """Bytes per second of direct, sequential writes to a prewritten file, with a flush after each write."""
    file, block = prewritten(folder)
    begin, blocks = time.monotonic(), 0
    while blocks == 0 or time.monotonic() - begin < seconds:
        os.pwrite(file, block, blocks % FILE_BLOCKS * BLOCK_BYTES)
        os.fdatasync(file)
        blocks += 1
    return blocks * BLOCK_BYTES / (time.monotonic() - begin)


def counter(folder: str, column: int) -> int | None:
    """None if the file system is not on one block device."""
    number = os.stat(folder).st_dev
    try:
        with open(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}/stat") as file:
            return int(file.read().split()[column])
    except FileNotFoundError:
        return None


def written_bytes(folder: str) -> int | None:
    """By all processes and by the file system itself, after the page cache was written out."""
    os.sync()
    sectors = counter(folder, SECTORS_WRITTEN)
    return None if sectors is None else sectors * SECTOR_BYTES


def wait_until_idle(folder: str) -> None:
    """A disk that is told of freed blocks is busy with gigabytes of them for some seconds."""
    os.sync()
    until = time.monotonic() + SETTLE_SECONDS
    while time.monotonic() < until:
        before = counter(folder, BUSY_MS)
        time.sleep(LOOK_SECONDS)
        after = counter(folder, BUSY_MS)
        if before is not None and after is not None and after - before < LOOK_SECONDS * 1e3 / 10:
            return
