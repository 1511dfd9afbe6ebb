"""The checker: an acknowledged record is read once, at its offset, in order, and an aborted one never.

A partition has one writer at a time, which numbers its records and retries until it knows their fate. An audit reads the
partition after each fault. A record is forgotten after two audits, so a fault lies between its two reads. Anomalies have
the names of tests/history.
"""

import enum
import hashlib
import math
import threading
from dataclasses import dataclass, field

VALUE_BYTES = 1024


class Anomaly(Exception):
    """The text starts with the anomaly's name."""


class Fate(enum.Enum):
    OPEN = "in a transaction whose commit has not begun"
    PENDING = "may be read"
    ACKNOWLEDGED = "must be read"
    ABORTED = "must not be read"


@dataclass(frozen=True)
class Record:
    number: int
    key: bytes | None
    value: bytes | None


@dataclass
class Entry:
    key: bytes | None
    is_tombstone: bool
    sent_at: float
    fate: Fate
    offset: int | None = None


@dataclass
class Audit:
    """One read of a partition. It starts at `position`, and must reach `end` (exclusive)."""

    position: int
    end: int
    unread: set[int]
    last_number: int = -1
    keys: set[bytes | None] = field(default_factory=set)


class Ledger:
    """What one partition owes. Records with a key are compacted, and the last one of each key is never forgotten.

    A record may go after `expiry_seconds`; if it has a key, only a tombstone may. Retention by size excuses nothing:
    the writer waits for `has_room`, and the topic keeps more than `entries_max` records.
    """

    def __init__(self, name: str, entries_max: int, expiry_seconds: float = math.inf):
        self.name, self.entries_max, self.expiry_seconds = name, entries_max, expiry_seconds
        self.lock = threading.RLock()
        self.entries: dict[int, Entry] = {}
        self.latest: dict[bytes | None, int] = {}
        self.sent = self.acknowledged = self.expired = 0
        self.audited_once = self.audited_twice = 0

    def has_room(self) -> bool:
        return len(self.entries) - len(self.latest) < self.entries_max

    def value(self, number: int) -> bytes:
        return hashlib.shake_128(f"{self.name} {number}".encode()).digest(VALUE_BYTES)

    def send(self, now: float, fate: Fate = Fate.PENDING, key: bytes | None = None, *, is_tombstone: bool = False) -> Record:
        with self.lock:
            number = self.sent
            self.sent += 1
            self.entries[number] = Entry(key, is_tombstone, now, fate)
            if key is not None:
                self.latest[key] = number
        return Record(number, key, None if is_tombstone else self.value(number))

    def place(self, number: int, offset: int) -> None:
        """The producer or a reader has learnt the record's offset. Either may be first."""
        with self.lock:
            entry = self.entries[number]
            if entry.offset not in (None, offset):
                raise self.anomaly("duplicate", number, f"is at offsets {entry.offset} and {offset}")
            entry.offset = offset

    def decide(self, number: int, fate: Fate) -> None:
        with self.lock:
            self.entries[number].fate = fate
            self.acknowledged += fate is Fate.ACKNOWLEDGED

    def start_audit(self) -> Audit:
        with self.lock:
            owed = {number: entry.offset for number, entry in self.entries.items() if entry.fate is Fate.ACKNOWLEDGED}
            end = max([self.audited_once, *(offset + 1 for offset in owed.values())])
            return Audit(0 if self.latest else self.audited_twice, end, set(owed))

    def observe(self, offset: int, record: Record) -> None:
        """Any consumer of committed records has got this record."""
        number = record.number
        with self.lock:
            entry = self.entries.get(number)
            if number >= self.sent or record.value not in (None, self.value(number)):
                raise self.anomaly("altered", number, f"at offset {offset} was not sent so")
            if entry is None:
                if offset >= self.audited_twice:
                    raise self.anomaly("duplicate", number, f"is at offset {offset}, but was read or aborted long before")
                return
            if (record.key, record.value is None) != (entry.key, entry.is_tombstone):
                raise self.anomaly("altered", number, f"at offset {offset} was not sent so")
            if entry.fate in (Fate.OPEN, Fate.ABORTED):
                raise self.anomaly("G1a" if entry.fate is Fate.ABORTED else "precommitted-read", number, f"is read at offset {offset}")
            self.place(number, offset)

    def read(self, audit: Audit, offset: int, record: Record) -> None:
        self.observe(offset, record)
        if offset < audit.position:
            raise self.anomaly("nonmonotonic-poll", record.number, f"at offset {offset} follows offset {audit.position - 1}")
        if record.number <= audit.last_number:
            raise self.anomaly("nonmonotonic-send", record.number, f"at offset {offset} follows record {audit.last_number}")
        audit.position, audit.last_number = offset + 1, record.number
        audit.unread.discard(record.number)
        audit.keys.add(record.key)

    def finish_audit(self, audit: Audit, now: float) -> None:
        with self.lock:
            missing = sorted(number for number in audit.unread if not self.may_be_gone(number, audit, now))
            if missing:
                offset = self.entries[missing[0]].offset
                name = "lost-write" if offset < audit.position else "unseen"
                raise self.anomaly(name, missing[0], f"at offset {offset} is missing, and {len(missing) - 1} more")
            self.expired += sum(self.entries[number].key is None for number in audit.unread)
            self.audited_twice, self.audited_once = self.audited_once, audit.end
            self.entries = {number: entry for number, entry in self.entries.items() if self.is_needed(number, entry)}

    def may_be_gone(self, number: int, audit: Audit, now: float) -> bool:
        entry = self.entries[number]
        is_old = now - entry.sent_at >= self.expiry_seconds
        if entry.key is None:
            return is_old
        return self.latest[entry.key] > number or (entry.is_tombstone and is_old and entry.key not in audit.keys)

    def is_needed(self, number: int, entry: Entry) -> bool:
        if entry.fate in (Fate.OPEN, Fate.PENDING) or self.latest.get(entry.key) == number:
            return True
        return entry.offset is not None and entry.offset >= self.audited_twice

    def anomaly(self, name: str, number: int, text: str) -> Anomaly:
        return Anomaly(f"{name}: record {number} of {self.name} {text}")


class Cursor:
    """A group's place in a partition without gaps. Records may come again, but none is skipped, and no commit is undone."""

    def __init__(self, name: str):
        self.name, self.lock = name, threading.Lock()
        self.position = self.committed = 0

    def read(self, offset: int) -> None:
        with self.lock:
            if offset > self.position:
                raise Anomaly(f"poll-skip: {self.name} gets offset {offset} before {self.position}")
            self.position = max(self.position, offset + 1)

    def commit(self, offset: int) -> None:
        with self.lock:
            self.committed = max(self.committed, offset)

    def check_stored(self, *, stored: int, committed_before: int) -> None:
        """`stored` is the coordinator's answer, and negative if it has no offset."""
        if not committed_before <= max(stored, 0) <= self.position:
            raise Anomaly(f"lost-commit: {self.name} has offset {stored}, not {committed_before} to {self.position}")
