"""Each anomaly is found, what a broker may do passes, and the ledger stays small."""

import unittest
from dataclasses import replace

from ledger import Anomaly, Cursor, Fate, Ledger


class LedgerTest(unittest.TestCase):
    def setUp(self):
        self.ledger = Ledger("topic-0", entries_max=30, expiry_seconds=100)

    def write(self, fate=Fate.ACKNOWLEDGED, **options):
        record = self.ledger.send(0, **options)
        self.ledger.place(record.number, record.number)
        self.ledger.decide(record.number, fate)
        return record.number, record

    def audit(self, log, now=0):
        audit = self.ledger.start_audit()
        for offset, record in [pair for pair in log if pair[0] >= audit.position]:
            self.ledger.read(audit, offset, record)
        self.ledger.finish_audit(audit, now)

    def finds(self, name, log, now=0):
        with self.assertRaisesRegex(Anomaly, f"^{name}:"):
            self.audit(log, now)

    def test_a_loss_is_found_also_after_a_first_read(self):
        log = [self.write(), self.write()]
        for _ in range(2):
            self.finds("lost-write", log[1:])
            self.finds("unseen", log[:1])
            self.finds("unseen", [])
            self.audit(log)

    def test_a_duplicate_is_found_also_of_a_forgotten_record(self):
        first = self.write()
        for _ in range(3):
            self.finds("duplicate", [first, (1, first[1])])
            self.audit([first])
        self.assertEqual(self.ledger.entries, {})

    def test_a_late_acknowledgement_must_name_the_offset_that_was_read(self):
        record = self.ledger.send(0)
        for log in [[], [(0, record)], [(0, record)]]:
            self.audit(log)
        self.assertRaisesRegex(Anomaly, "^duplicate", self.ledger.place, record.number, 1)

    def test_order(self):
        first, second = self.ledger.send(0), self.ledger.send(0)
        self.finds("nonmonotonic-send", [(0, second), (1, first)])
        self.finds("nonmonotonic-poll", [(1, first), (0, second)])

    def test_bytes(self):
        _, record = self.write()
        for change in [{"value": b"other"}, {"value": None}, {"key": b"other"}, {"number": 7}]:
            self.finds("altered", [(0, replace(record, **change))])

    def test_transactions(self):
        self.finds("G1a", [self.write(Fate.ABORTED)])
        self.finds("precommitted-read", [self.write(Fate.OPEN)])
        self.audit([self.write(Fate.PENDING)])

    def test_retention_takes_only_old_records(self):
        self.write()
        self.finds("unseen", [], now=99)
        self.audit([], now=100)
        self.assertEqual(self.ledger.expired, 1)

    def test_the_last_value_of_a_key_is_owed_for_ever(self):
        old, new = self.write(key=b"a"), self.write(key=b"a")
        for _ in range(4):
            self.audit([new])
            self.finds("unseen", [old], now=1000)

    def test_a_tombstone_goes_late_and_after_its_value(self):
        value, _ = self.write(key=b"a"), self.write(key=b"a", is_tombstone=True)
        for _ in range(4):
            self.finds("unseen", [], now=99)
            self.finds("unseen", [value], now=100)
            self.audit([], now=100)

    def test_audits_make_room(self):
        for key in [None, b"a"]:
            self.setUp()
            log = []
            for _ in range(50):
                self.write(Fate.ABORTED)
                log = log[-9:] + [self.write(key=key) for _ in range(9)]
                self.audit(log)
                self.assertEqual(len(self.ledger.entries), 10)
            for _ in range(21):
                self.write()
            self.assertFalse(self.ledger.has_room())

    def test_a_group_repeats_but_neither_skips_nor_loses_a_commit(self):
        cursor = Cursor("group")
        for offset in [0, 1, 0, 2]:
            cursor.read(offset)
        self.assertRaisesRegex(Anomaly, "^poll-skip", cursor.read, 4)
        for stored, before in [(-1001, 0), (2, 2), (3, 2)]:
            cursor.check_stored(stored=stored, committed_before=before)
        for stored in [-1001, 1, 4]:
            self.assertRaisesRegex(Anomaly, "^lost-commit", cursor.check_stored, stored=stored, committed_before=2)
