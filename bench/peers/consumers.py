"""Records per CPU second of a consumer in a group: corelog-native beside rust-rdkafka, on the same broker and topic.

Each run is a process of rust_consumers/, and all of its user and system time counts. The topics have six partitions and
uncompressed batches of up to 64 KiB. The native client checks each batch's CRC; librdkafka doesn't, as by default.
"""

import argparse
import os
import resource
import statistics
import subprocess
import sys
import time
from typing import NamedTuple

from brokers import BothProtocols

# The records of a topic, by the size of their values.
RECORDS = {100: 3_000_000, 1024: 600_000}
RDKAFKA = {"base": "rust-rdkafka, `BaseConsumer`", "stream": "rust-rdkafka, `StreamConsumer`"}
CLIENTS = {"native": "corelog-native, `GroupConsumer`", **RDKAFKA}


class Turn(NamedTuple):
    """Records per second of the client's CPU time, and of the clock."""

    per_cpu: float
    per_wall: float


def children_cpu_seconds() -> float:
    """Of those that have ended, so without the broker."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def run(broker: BothProtocols, client: str, size: int) -> Turn:
    address = broker.address("kafka" if client in RDKAFKA else "native")
    command = [broker.options.program, client, address, f"values-{size}", str(RECORDS[size]), str(size)]
    cpu, wall = children_cpu_seconds(), time.monotonic()
    subprocess.run(command, check=True, timeout=120)
    return Turn(RECORDS[size] / (children_cpu_seconds() - cpu), RECORDS[size] / (time.monotonic() - wall))


def compare(broker: BothProtocols, size: int, rounds: int) -> None:
    """Prints a row per client, with the medians of the rounds."""
    run(broker, "fill", size)
    turns: dict[str, list[Turn]] = {client: [] for client in CLIENTS}
    for round_ in range(rounds):
        for client in sorted(CLIENTS, reverse=round_ % 2 == 1):
            turns[client].append(run(broker, client, size))
    medians = {client: statistics.median(turn.per_cpu for turn in own) for client, own in turns.items()}
    best = max(medians[client] for client in RDKAFKA)
    for client, own in turns.items():
        print(
            f"| {size:,} B | {CLIENTS[client]} | {medians[client]:,.0f} | {medians[client] / best:.2f} "
            f"| {min(own).per_cpu:,.0f} to {max(own).per_cpu:,.0f} "
            f"| {statistics.median(turn.per_wall for turn in own):,.0f} |",
            flush=True,
        )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--build", required=True)
    parser.add_argument("--binary", required=True, help="the broker")
    parser.add_argument("--program", required=True, help="the binary of rust_consumers/")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--port", type=int, default=25900, help="and the three after it")
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("--rounds takes 1 or more")
    os.makedirs(options.build, exist_ok=True)
    broker = BothProtocols(options)
    broker.start()
    try:
        print("| values | consumer | records per CPU second | times rdkafka's best | rounds | records/s |")
        print("|---|---|---|---|---|---|")
        for size in RECORDS:
            compare(broker, size, options.rounds)
    finally:
        broker.stop()
    return 0


if __name__ == "__main__":
    sys.exit(main())
