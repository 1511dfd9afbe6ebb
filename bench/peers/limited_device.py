"""A file system on a loop device whose writes are limited. It needs root, and the `blkio` controller of cgroups v1."""

import contextlib
import os
import subprocess
from collections.abc import Iterator
from typing import NamedTuple

# The limit is set on the root group. So it also binds the kernel's threads: writeback, and the file system's journal.
THROTTLE = "/sys/fs/cgroup/blkio/blkio.throttle.write_{}_device"
# ext4 would otherwise write its inode tables in the background, during the first run.
FORMAT_COMMANDS = {
    "ext4": ["mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0"],
    "XFS": ["mkfs.xfs", "-q"],
}


class Limit(NamedTuple):
    # `bps` or `iops`, as in the kernel's file names.
    unit: str
    per_second: int


@contextlib.contextmanager
def mounted(folder: str, file_system: str, size_bytes: int) -> Iterator[None]:
    """Mounts a new file system at `folder`. Its device is a sparse file beside that."""
    if not os.access(THROTTLE.format("bps"), os.W_OK):
        raise SystemExit(f"a limited disk needs root, and {THROTTLE.format('bps')} of cgroups v1")

    image = f"{folder}.img"
    os.makedirs(folder, exist_ok=True)
    with contextlib.ExitStack() as stack:
        with open(image, "wb") as file:
            file.truncate(size_bytes)
        stack.callback(os.unlink, image)

        attach = ["losetup", "--find", "--show", "--direct-io=on", "--sector-size", "4096", image]
        loop_device = subprocess.run(attach, check=True, capture_output=True, text=True).stdout.strip()
        stack.callback(subprocess.run, ["losetup", "--detach", loop_device], check=True)

        subprocess.run([*FORMAT_COMMANDS[file_system], loop_device], check=True)
        subprocess.run(["mount", loop_device, folder], check=True)
        stack.callback(subprocess.run, ["umount", folder], check=True)
        yield


@contextlib.contextmanager
def limited(folder: str, limit: Limit) -> Iterator[None]:
    """Limits the writes of all processes to the device that is mounted at `folder`."""
    number = os.stat(folder).st_dev

    def set_limit(per_second: int) -> None:
        with open(THROTTLE.format(limit.unit), "w") as file:
            file.write(f"{os.major(number)}:{os.minor(number)} {per_second}")

    set_limit(limit.per_second)
    try:
        yield
    finally:
        set_limit(0)
