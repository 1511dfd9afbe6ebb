"""Record batches of version 2: built for requests, and summed up in responses."""

import struct

from schema import varint

TIME = 1_700_000_000_000
TRANSACTIONAL, CONTROL = 16, 32


def crc_of_byte(crc):
    for _ in range(8):
        crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc


CRC_TABLE = [crc_of_byte(byte) for byte in range(256)]


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc = CRC_TABLE[(crc ^ byte) & 255] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def batch(value=b"v", time=TIME, producer=(-1, -1), sequence=-1, attributes=0):
    """One record without a key. `producer` is its id and epoch."""
    record = b"\0\0\0\x01" + varint(2 * len(value)) + value + b"\0"
    checked = struct.pack(">hiqqqhii", attributes, 0, time, time, *producer, sequence, 1) + varint(2 * len(record)) + record
    return struct.pack(">qiibI", 0, 9 + len(checked), -1, 2, crc32c(checked)) + checked


def summary(records):
    """The first offset of each whole batch, with `t` if it is transactional, or `m` if it is a marker."""
    found = []
    while len(records) >= 61:
        base, length, _, _, _, attributes = struct.unpack_from(">qiibIh", records)
        if len(records) >= 12 + length:
            found.append(f"{base}{'m' if attributes & CONTROL else 't' if attributes & TRANSACTIONAL else ''}")
        records = records[12 + length :]
    return " ".join(found)
