//! Transactions that were aborted: what read committed consumers leave out.
//!
//! The newest are in memory. Older ones are put aside into files, each of which tells of a range of
//! markers; what is known of a file takes 16 bytes, whatever is in it.

use std::collections::VecDeque;

use corelog_base::{Offset, ProducerId};

/// So many are in memory at least; what is beyond them is put aside once it is as much again.
const IN_MEMORY: usize = 10_000;
/// Of one transaction in a file.
const ROW_BYTES: usize = 24;

/// An aborted transaction, as far as it lies in this partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Aborted {
    pub producer: ProducerId,
    /// Of its first record.
    pub first: Offset,
    /// Of its marker.
    pub last: Offset,
}

impl Aborted {
    /// Whether it has records in `from..end`.
    fn is_within(&self, from: Offset, end: Offset) -> bool {
        self.last >= from && self.first < end
    }

    /// Reads a file of transactions that were put aside: for each producer id i64, first offset i64,
    /// offset of its marker i64, little-endian. Gives those with records in `from..end`.
    pub fn read(file: &[u8], from: Offset, end: Offset) -> Vec<Aborted> {
        let (rows, _) = file.as_chunks::<ROW_BYTES>();
        let rows = rows.iter().map(|row| {
            let (fields, _) = row.as_chunks::<8>();
            let field = |at: usize| fields.get(at).map_or(0, |field| i64::from_le_bytes(*field));
            Aborted {
                producer: ProducerId(field(0)),
                first: Offset(field(1)),
                last: Offset(field(2)),
            }
        });
        rows.filter(|row| row.is_within(from, end)).collect()
    }
}

/// Aborted transactions in a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Aside {
    /// The lowest first offset among them.
    pub first: Offset,
    /// The last marker. It names the file.
    pub last: Offset,
}

/// The aborted transactions of a partition, from its log start on. In the order of their markers,
/// which is how they come; their first offsets are in no order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AbortedIndex {
    /// In the order of their markers, which come before those of `entries`.
    aside: VecDeque<Aside>,
    entries: VecDeque<Aborted>,
    /// Files up to this name are of no use any more.
    dropped: Option<Offset>,
}

impl AbortedIndex {
    /// The marker of a transaction is committed. Called in log order. A copy whose log begins among the
    /// transactions of a file is told of some of them again.
    pub fn note(&mut self, aborted: Aborted) {
        let newest = self.aside.back();
        if newest.is_some_and(|file| aborted.last <= file.last) {
            return;
        }
        debug_assert!(self.entries.back().is_none_or(|b| b.last < aborted.last));
        self.entries.push_back(aborted);
    }

    /// What is to be put aside now, if anything: a file and its bytes. Only of markers below `settled`,
    /// which no crash takes back.
    pub fn surplus(&self, settled: Offset) -> Option<(Aside, Vec<u8>)> {
        let surplus = self.entries.len().checked_sub(IN_MEMORY)?;
        let settled = self.entries.partition_point(|entry| entry.last < settled);
        let count = surplus.min(settled);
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

    /// The file is there: what it holds leaves the memory.
    pub fn put_aside(&mut self, file: Aside) {
        let count = self
            .entries
            .partition_point(|entry| entry.last <= file.last);
        if count > 0 {
            self.entries.drain(..count);
            self.aside.push_back(file);
        }
    }

    /// Files that may tell of more transactions with records in `from..end`.
    pub fn files_within(&self, from: Offset, end: Offset) -> impl Iterator<Item = Aside> + '_ {
        let passed = self.aside.partition_point(|file| file.last < from);
        let later = self.aside.range(passed..);
        later.filter(move |file| file.first < end).copied()
    }

    /// The same by their names.
    pub fn aside_within(&self, from: Offset, end: Offset) -> impl Iterator<Item = Offset> + '_ {
        self.files_within(from, end).map(|file| file.last)
    }

    /// In the order of their names.
    pub(crate) fn aside(&self) -> impl ExactSizeIterator<Item = &Aside> {
        self.aside.iter()
    }

    /// As a checkpoint has it.
    pub(crate) fn note_aside(&mut self, file: Aside) {
        self.aside.push_back(file);
    }

    /// Files up to this name can be removed. Told once.
    pub fn take_dropped(&mut self) -> Option<Offset> {
        self.dropped.take()
    }

    /// Those in memory with records in `from..end`, in the order of their first offsets.
    pub fn within(&self, from: Offset, end: Offset) -> Vec<Aborted> {
        let skip = self.entries.partition_point(|entry| entry.last < from);
        let later = self.entries.range(skip..);
        let within = later.filter(|entry| entry.is_within(from, end));
        let mut found: Vec<Aborted> = within.copied().collect();
        found.sort_unstable_by_key(|entry| entry.first);
        found
    }

    /// Forgets what ended before `start`, the new log start.
    pub fn trim(&mut self, start: Offset) {
        let gone = self.entries.partition_point(|entry| entry.last < start);
        self.entries.drain(..gone);
        while let Some(file) = self.aside.pop_front_if(|file| file.last < start) {
            self.dropped = Some(file.last);
        }
    }

    /// The files are not there, and what they tell is not needed.
    pub(crate) fn lose_aside(&mut self) {
        self.aside.clear();
    }

    /// The log ends at `end`: takes out those whose marker is lost.
    pub(crate) fn cut(&mut self, end: Offset) -> Vec<Aborted> {
        let left = self.entries.partition_point(|entry| entry.last < end);
        self.entries.drain(left..).collect()
    }

    /// How many are in memory.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Those in memory, in the order of their markers.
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

    fn filled() -> AbortedIndex {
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

    fn check(index: &AbortedIndex, from: i64, end: i64, expected: &[i64]) {
        let found = index.within(Offset(from), Offset(end));
        let firsts: Vec<i64> = found.iter().map(|a| a.first.0).collect();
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
    fn many_are_put_aside_and_none_is_missing() {
        let mut index = AbortedIndex::default();
        let mut files: Vec<(Offset, Vec<u8>)> = Vec::new();
        let all: Vec<Aborted> = (0..70_000)
            .map(|at| Aborted {
                producer: ProducerId(at % 7),
                // Now and then a long one.
                first: Offset(if at % 9_000 == 0 { at / 2 } else { 3 * at }),
                last: Offset(3 * at + 2),
            })
            .collect();
        for aborted in &all {
            index.note(*aborted);
            // What a crash may take stays.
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
            let (from, end) = (Offset(from), Offset(from + 3_000));
            let mut found = index.within(from, end);
            for name in index.aside_within(from, end) {
                let (_, bytes) = files.iter().find(|(known, _)| *known == name).unwrap();
                found.extend(Aborted::read(bytes, from, end));
            }
            found.sort_unstable_by_key(|aborted| aborted.last);
            let within = all.iter().filter(|a| a.is_within(from, end));
            assert!(found.iter().eq(within), "from {from}");
        }
        index.trim(Offset(files[1].0.0 + 1));
        assert_eq!(index.take_dropped(), Some(files[1].0));
        assert_eq!(index.take_dropped(), None);
        assert_eq!(index.aside().len(), files.len() - 2);
    }

    /// Notes what is told, and puts aside what may be.
    fn learn(index: &mut AbortedIndex, told: &[Aborted], files: &mut BTreeMap<Offset, Vec<u8>>) {
        for aborted in told {
            index.note(*aborted);
            if let Some((file, bytes)) = index.surplus(aborted.last) {
                index.put_aside(file);
                files.insert(file.last, bytes);
            }
        }
    }

    /// Its log begins among the transactions of a file. It has the records before if they were copied.
    #[test]
    fn a_copy_knows_of_each_once() {
        let all: Vec<Aborted> = (0..50_000)
            .map(|at| Aborted {
                producer: ProducerId(at % 7),
                first: Offset(3 * at),
                last: Offset(3 * at + 2),
            })
            .collect();
        let mut leader = Producers::default();
        let mut files = BTreeMap::new();
        learn(leader.aborted_mut(), &all, &mut files);
        let end = Offset(45_000);
        assert!(!files.contains_key(&Offset(end.0 - 1)));
        for start in [Offset(0), end] {
            let state = leader.checkpoint_at(start, end);
            let mut copy = Producers::restore(&state, TimestampMs(0)).unwrap();
            let mut files = if start < end {
                files.clone()
            } else {
                BTreeMap::new()
            };
            let told = all.partition_point(|aborted| aborted.last < end);
            learn(copy.aborted_mut(), &all[told..], &mut files);
            let from = start;
            let upto = Offset(i64::MAX);
            let mut found = Vec::new();
            for name in copy.aborted().aside_within(from, upto) {
                found.extend(Aborted::read(&files[&name], from, upto));
            }
            found.extend(copy.aborted().within(from, upto));
            let expected = all.iter().filter(|aborted| aborted.last >= start);
            assert!(found.iter().eq(expected), "from {start}");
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
