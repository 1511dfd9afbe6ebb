//! The index of aborted transactions, whose records `read_committed` consumers skip.
//!
//! The newest transactions are in memory. Older ones are *spilled* to `.aside` files, each of which
//! covers a range of marker offsets. A file takes 16 bytes of memory, whatever its size.

use std::collections::VecDeque;

use corelog_base::{Offset, ProducerId};

/// The number of aborted transactions that a spill leaves in memory. It is also the smallest number
/// that is spilled at once.
const IN_MEMORY/*>IN_MEMORY_MIN*/: usize = 10_000;
/// The size of one aborted transaction in a spill file.
const ROW_BYTES: usize = 24;

/// The producer and the offset range of an aborted transaction in one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Aborted/*>AbortedTransaction*/ {
    pub producer: ProducerId,
    /// The offset of the transaction's first record.
    pub first/*>first_offset*/: Offset,
    /// The offset of the abort marker.
    pub last/*>marker_offset*/: Offset,
}

impl Aborted {
    /// Returns whether the transaction, including its marker, overlaps the offsets `from..end`.
    fn is_within/*>overlaps*/(&self, from: Offset, end: Offset) -> bool {
        self.last >= from && self.first < end
    }

    /// Decodes a spill file, and returns the transactions that overlap `from..end`.
    ///
    /// Each row has three little-endian i64: producer id, first offset and marker offset.
    pub fn read/*>decode_overlapping*/(file: &[u8], from: Offset, end: Offset) -> Vec<Aborted> {
        let (rows, _) = file.as_chunks::<ROW_BYTES>();
        let rows = rows.iter().map(|row| {
            let (fields, _) = row.as_chunks::<8>();
            let field = |index: usize| fields.get(index).map_or(0, |field| i64::from_le_bytes(*field));
            Aborted {
                producer: ProducerId(field(0)),
                first: Offset(field(1)),
                last: Offset(field(2)),
            }
        });
        rows.filter(|row| row.is_within(from, end)).collect()
    }
}

/// The offset range of a file to which older aborted transactions were moved from memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Aside/*>AbortedSpillFile*/ {
    /// The lowest first offset of the transactions in the file.
    pub first/*>first_offset*/: Offset,
    /// The offset of the last abort marker in the file. It is also the file's name.
    pub last/*>last_marker*/: Offset,
}

/// The aborted transactions of a partition, from its log start on. They are sorted by marker
/// offset, so their first offsets are in no particular order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AbortedIndex {
    /// The spill files, sorted by marker offset. Their markers precede all those in memory.
    aside/*>spill_files*/: VecDeque<Aside>,
    /// The newest transactions, sorted by marker offset.
    entries/*>in_memory*/: VecDeque<Aborted>,
    /// The name of the newest spill file that lies below the log start and awaits deletion.
    dropped/*>obsolete_through*/: Option<Offset>,
}

impl AbortedIndex {
    /// Adds a transaction whose abort marker has been committed. Must be called in log order.
    pub fn note/*>push*/(&mut self, aborted: Aborted) {
        // A replica whose log begins within the range of a spill file replays markers that the file
        // already has.
        let newest_file = self.aside.back();
        if newest_file.is_some_and(|file| aborted.last <= file.last) {
            return;
        }
        debug_assert!(self.entries.back().is_none_or(|b| b.last < aborted.last));
        self.entries.push_back(aborted);
    }

    /// Returns the range and the content of the next spill file, if one is due. It contains only
    /// markers below `settled`, which survive any crash.
    pub fn surplus/*>prepare_spill*/(&self, settled: Offset) -> Option<(Aside, Vec<u8>)> {
        let surplus = self.entries.len().checked_sub(IN_MEMORY)?;
        let settled_count = self.entries.partition_point(|entry| entry.last < settled);
        let count = surplus.min(settled_count);
        if count < IN_MEMORY {
            return None;
        }
        let mut bytes = Vec::with_capacity(count * ROW_BYTES);
        let mut first = Offset(i64::MAX);
        for entry in self.entries.range(..count) {
            first = first.min(entry.first);
            for field in [entry.producer.0, entry.first.0, entry.last.0] {
                bytes.extend_from_slice(&field.to_le_bytes());
            }
        }
        let last = self.entries.get(count - 1)?.last;
        Some((Aside { first, last }, bytes))
    }

    /// Registers a spill file that has been written, and drops its transactions from memory.
    pub fn put_aside/*>complete_spill*/(&mut self, file: Aside) {
        let count = self
            .entries
            .partition_point(|entry| entry.last <= file.last);
        if count > 0 {
            self.entries.drain(..count);
            self.aside.push_back(file);
        }
    }

    /// Returns the spill files that may contain transactions that overlap `from..end`.
    pub fn files_within/*>overlapping_files*/(&self, from: Offset, end: Offset) -> impl Iterator<Item = Aside> + '_ {
        let skipped = self.aside.partition_point(|file| file.last < from);
        let later = self.aside.range(skipped..);
        later.filter(move |file| file.first < end).copied()
    }

    /// Returns the names of the spill files that may contain transactions that overlap `from..end`.
    pub fn aside_within/*>overlapping_file_names*/(&self, from: Offset, end: Offset) -> impl Iterator<Item = Offset> + '_ {
        self.files_within(from, end).map(|file| file.last)
    }

    /// Returns all spill files, oldest first.
    pub(crate) fn aside/*>spill_files*/(&self) -> impl ExactSizeIterator<Item = &Aside> {
        self.aside.iter()
    }

    /// Registers a spill file that a checkpoint lists.
    pub(crate) fn note_aside/*>restore_spill_file*/(&mut self, file: Aside) {
        self.aside.push_back(file);
    }

    /// Returns the name up to which (inclusive) spill files can be deleted. Each name is returned
    /// once.
    pub fn take_dropped/*>take_obsolete_through*/(&mut self) -> Option<Offset> {
        self.dropped.take()
    }

    /// Returns the transactions in memory that overlap `from..end`, sorted by first offset.
    pub fn within/*>overlapping*/(&self, from: Offset, end: Offset) -> Vec<Aborted> {
        let skipped = self.entries.partition_point(|entry| entry.last < from);
        let later = self.entries.range(skipped..);
        let overlapping = later.filter(|entry| entry.is_within(from, end));
        let mut transactions: Vec<Aborted> = overlapping.copied().collect();
        transactions.sort_unstable_by_key(|entry| entry.first);
        transactions
    }

    /// Removes the transactions and spill files that ended before `start`, the new log start.
    pub fn trim(&mut self, start: Offset) {
        let count = self.entries.partition_point(|entry| entry.last < start);
        self.entries.drain(..count);
        while let Some(file) = self.aside.pop_front_if(|file| file.last < start) {
            self.dropped = Some(file.last);
        }
    }

    /// Drops all references to spill files, for a replica that neither has nor needs them.
    pub(crate) fn lose_aside/*>clear_spill_files*/(&mut self) {
        self.aside.clear();
    }

    /// Removes and returns the transactions in memory whose markers are at or after `end`, the new
    /// log end.
    pub(crate) fn cut/*>truncate*/(&mut self, end: Offset) -> Vec<Aborted> {
        let retained = self.entries.partition_point(|entry| entry.last < end);
        self.entries.drain(retained..).collect()
    }

    /// Returns the number of transactions in memory.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether no transaction is in memory. There may still be spill files.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Iterates over the transactions in memory, in the order of their markers.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Aborted> {
        self.entries.iter()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use corelog_base::TimestampMs;

    use super::*;
    use crate::Producers;

    fn filled/*>sample_index*/() -> AbortedIndex {
        let mut index = AbortedIndex::default();
        for (producer, first, last) in [(1, 5, 9), (2, 2, 12), (1, 13, 20)] {
            index.note(Aborted {
                producer: ProducerId(producer),
                first: Offset(first),
                last: Offset(last),
            });
        }
        index
    }

    /// Asserts the first offsets of the transactions that overlap `from..end`.
    fn check(index: &AbortedIndex, from: i64, end: i64, expected: &[i64]) {
        let actual = index.within(Offset(from), Offset(end));
        let firsts: Vec<i64> = actual.iter().map(|a| a.first.0).collect();
        assert_eq!(firsts, expected, "{from}..{end}");
    }

    #[test]
    fn a_range_has_exactly_those_that_reach_into_it() {
        let index = filled();
        check(&index, 0, 2, &[]);
        check(&index, 0, 3, &[2]);
        check(&index, 0, 100, &[2, 5, 13]);
        check(&index, 9, 10, &[2, 5]);
        check(&index, 10, 13, &[2]);
        check(&index, 20, 21, &[13]);
        check(&index, 21, 22, &[]);
    }

    #[test]
    fn many_are_spilled_and_none_is_missing() {
        let mut index = AbortedIndex::default();
        let mut files: Vec<(Offset, Vec<u8>)> = Vec::new();
        let transactions: Vec<Aborted> = (0..70_000)
            .map(|n| Aborted {
                producer: ProducerId(n % 7),
                // Some transactions are long.
                first: Offset(if n % 9_000 == 0 { n / 2 } else { 3 * n }),
                last: Offset(3 * n + 2),
            })
            .collect();
        for aborted in &transactions {
            index.note(*aborted);
            // Markers that a crash could lose must stay in memory.
            let settled = Offset(aborted.last.0 - 600);
            if let Some((file, bytes)) = index.surplus(settled) {
                assert!(file.last < settled);
                index.put_aside(file);
                files.push((file.last, bytes));
            }
            assert!(index.len() <= 2 * IN_MEMORY + 200);
        }
        assert!(files.len() >= 5);
        for from in (0..210_000).step_by(7_919) {
            let from = Offset(from);
            let end = from.plus(3_000);
            let mut actual = index.within(from, end);
            for name in index.aside_within(from, end) {
                let (_, bytes) = files.iter().find(|(file_name, _)| *file_name == name).unwrap();
                actual.extend(Aborted::read(bytes, from, end));
            }
            actual.sort_unstable_by_key(|aborted| aborted.last);
            let within = transactions.iter().filter(|a| a.is_within(from, end));
            assert!(actual.iter().eq(within), "from {from}");
        }
        index.trim(Offset(files[1].0.0 + 1));
        assert_eq!(index.take_dropped(), Some(files[1].0));
        assert_eq!(index.take_dropped(), None);
        assert_eq!(index.aside().len(), files.len() - 2);
    }

    /// Adds the transactions to the index, and spills to `files` whenever that is due.
    fn learn/*>push_and_spill*/(index: &mut AbortedIndex, transactions: &[Aborted], files: &mut BTreeMap<Offset, Vec<u8>>) {
        for aborted in transactions {
            index.note(*aborted);
            if let Some((file, bytes)) = index.surplus(aborted.last) {
                index.put_aside(file);
                files.insert(file.last, bytes);
            }
        }
    }

    /// The replica's log begins within the range of a spill file. It has the earlier records only
    /// if their segments were copied.
    #[test]
    fn a_rebuilt_replica_has_each_transaction_once() {
        let transactions: Vec<Aborted> = (0..50_000)
            .map(|n| Aborted {
                producer: ProducerId(n % 7),
                first: Offset(3 * n),
                last: Offset(3 * n + 2),
            })
            .collect();
        let mut leader = Producers::default();
        let mut files = BTreeMap::new();
        learn(leader.aborted_mut(), &transactions, &mut files);
        let end = Offset(45_000);
        assert!(!files.contains_key(&Offset(end.0 - 1)));
        for start in [Offset(0), end] {
            let state = leader.checkpoint_at(start, end);
            let mut replica = Producers::restore(&state, TimestampMs(0)).unwrap();
            let mut files = if start < end {
                files.clone()
            } else {
                BTreeMap::new()
            };
            let replay_from = transactions.partition_point(|aborted| aborted.last < end);
            learn(replica.aborted_mut(), &transactions[replay_from..], &mut files);
            let from = start;
            let log_end = Offset(i64::MAX);
            let mut actual = Vec::new();
            for name in replica.aborted().aside_within(from, log_end) {
                actual.extend(Aborted::read(&files[&name], from, log_end));
            }
            actual.extend(replica.aborted().within(from, log_end));
            let expected = transactions.iter().filter(|aborted| aborted.last >= start);
            assert!(actual.iter().eq(expected), "from {start}");
        }
    }

    #[test]
    fn what_ended_before_the_log_start_is_forgotten() {
        let mut index = filled();
        index.trim(Offset(12));
        check(&index, 0, 100, &[2, 13]);
        index.trim(Offset(21));
        assert!(index.is_empty());
    }
}
