"""The topic and unit of each everyday load. EverydayClients.java has the clients, under the same names."""

from typing import NamedTuple


class EverydayLoad(NamedTuple):
    partitions: int = 16
    unit: str = "record"
    # The share of --old-records that the topic gets before the load starts.
    filled: float = 0


LOADS = {
    "produce": EverydayLoad(),
    "produce-small": EverydayLoad(),
    "produce-lz4": EverydayLoad(),
    "produce-zstd": EverydayLoad(),
    "produce-snappy": EverydayLoad(),
    "produce-gzip": EverydayLoad(),
    "produce-tls": EverydayLoad(),
    "produce-wide": EverydayLoad(partitions=1000),
    "produce-large": EverydayLoad(),
    "produce-sync": EverydayLoad(partitions=1),
    "replay": EverydayLoad(filled=1),
    "replay-tls": EverydayLoad(filled=1),
    "replay-wide": EverydayLoad(partitions=500, filled=1),
    "replay-four": EverydayLoad(filled=1),
    "follow-ten": EverydayLoad(),
    "follow-wide": EverydayLoad(partitions=1000),
    "transact-one": EverydayLoad(unit="transaction"),
    "transact-many": EverydayLoad(unit="transaction"),
    "commit-one": EverydayLoad(partitions=1, unit="commit"),
    "commit-many": EverydayLoad(partitions=1, unit="commit"),
    "share": EverydayLoad(partitions=4),
    "by-time": EverydayLoad(unit="request", filled=1 / 3),
    "metadata": EverydayLoad(partitions=1000, unit="request"),
    "connect-tls": EverydayLoad(partitions=1, unit="connection"),
}
