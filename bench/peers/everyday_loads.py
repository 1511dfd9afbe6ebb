"""The topic, unit and aims of each everyday load. EverydayClients.java has the clients, under the same names."""

from typing import NamedTuple

# The aims are ratios to Apache Kafka.
CPU_RATIO_MAX = 0.7
# Two brokers that both hold a fixed rate differ by the records that are in flight at the ends of a run.
FIXED_RATE_RATIO_MIN = 0.98


class EverydayLoad(NamedTuple):
    partitions: int = 16
    unit: str = "record"
    # The share of --old-records that the topic gets before the load starts.
    filled: float = 0
    # None if the load waits for one flush at a time. Apache Kafka doesn't flush, so its rate is no aim there.
    rate_ratio_min: float | None = 1


LOADS = {
    "produce": EverydayLoad(),
    "produce-small": EverydayLoad(),
    "produce-lz4": EverydayLoad(),
    "produce-zstd": EverydayLoad(),
    "produce-snappy": EverydayLoad(),
    "produce-gzip": EverydayLoad(),
    "produce-tls": EverydayLoad(),
    "produce-wide": EverydayLoad(partitions=1000, rate_ratio_min=FIXED_RATE_RATIO_MIN),
    "produce-large": EverydayLoad(),
    "produce-sync": EverydayLoad(partitions=1, rate_ratio_min=None),
    "replay": EverydayLoad(filled=1),
    "replay-tls": EverydayLoad(filled=1),
    "replay-wide": EverydayLoad(partitions=500, filled=1),
    "replay-four": EverydayLoad(filled=1),
    "follow-ten": EverydayLoad(rate_ratio_min=FIXED_RATE_RATIO_MIN),
    "follow-wide": EverydayLoad(partitions=1000, rate_ratio_min=FIXED_RATE_RATIO_MIN),
    "transact-one": EverydayLoad(unit="transaction", rate_ratio_min=None),
    "transact-many": EverydayLoad(unit="transaction"),
    "commit-one": EverydayLoad(partitions=1, unit="commit", rate_ratio_min=None),
    "commit-many": EverydayLoad(partitions=1, unit="commit"),
    "share": EverydayLoad(partitions=4, rate_ratio_min=FIXED_RATE_RATIO_MIN),
    "by-time": EverydayLoad(unit="request", filled=1 / 3),
    "metadata": EverydayLoad(partitions=1000, unit="request"),
    "connect-tls": EverydayLoad(partitions=1, unit="connection"),
}
