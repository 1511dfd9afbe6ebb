"""What the disk does without a broker, measured by fio with direct I/O."""

import json
import subprocess
import tempfile
from typing import Any

import device

FILE_MIB = 256


def write(folder: str, seconds: float, files: int, block_bytes: int, *more: str) -> dict[str, Any]:
    """Sequential writes that are each durable before the next one of their file starts."""
    with tempfile.TemporaryDirectory(dir=folder) as files_in:
        command = [
            "fio", "--name=floor", "--rw=write", "--direct=1", "--sync=dsync", "--group_reporting", "--output-format=json",
            f"--numjobs={files}", f"--bs={max(1, round(block_bytes / 4096)) * 4096}", f"--runtime={round(seconds * 1e3)}ms",
        ]
        said = subprocess.run([*command, *more], cwd=files_in, check=True, capture_output=True, text=True).stdout
    device.wait_until_idle(folder)
    return json.loads(said[said.index("{"):])["jobs"][0]["write"]


def on_old_blocks(folder: str, seconds: float, files: int, block_bytes: int, *more: str) -> dict[str, Any]:
    return write(folder, seconds, files, block_bytes, "--overwrite=1", f"--size={FILE_MIB}m", "--time_based", *more)


def on_new_blocks(folder: str, seconds: float, files: int, block_bytes: int, bytes_max: float) -> dict[str, Any]:
    return write(folder, seconds, files, block_bytes, "--fallocate=none", "--create_on_open=1", f"--size={int(bytes_max / files)}")


def p99_9_ms(result: dict[str, Any]) -> float:
    return result["clat_ns"]["percentile"]["99.900000"] / 1e6
