//! A set of free address ranges, from which an arena allocates.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Disjoint ranges of addresses. Adjacent ones are merged.
#[derive(Default)]
pub(crate) struct FreeRanges {
    /// The end of each range, by its start.
    ends: BTreeMap<usize, usize>,
    /// The length and the start of each range.
    by_length: BTreeSet<(usize, usize)>,
    bytes: usize,
}

impl FreeRanges {
    /// Returns the total length of the ranges.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a range that overlaps no other, and returns it as merged with its neighbours.
    pub(crate) fn add(&mut self, mut range: Range<usize>) -> Range<usize> {
        if range.is_empty() {
            return range;
        }

        if let Some((&start, &end)) = self.ends.range(..range.end).next_back() {
            assert!(end <= range.start, "a range is freed once");
            if end == range.start {
                range.start = self.remove(start).start;
            }
        }
        if self.ends.contains_key(&range.end) {
            range.end = self.remove(range.end).end;
        }

        self.bytes += range.len();
        self.ends.insert(range.start, range.end);
        self.by_length.insert((range.len(), range.start));
        range
    }

    /// Takes exactly `bytes` from the shortest range that has them.
    pub(crate) fn take(&mut self, bytes: usize) -> Option<Range<usize>> {
        let &(_, start) = self.by_length.range((bytes, 0)..).next()?;
        Some(self.take_front(start, bytes))
    }

    /// Takes at most `bytes_max` from the shortest range, which is the least useful one.
    pub(crate) fn take_shortest(&mut self, bytes_max: usize) -> Option<Range<usize>> {
        let &(length, start) = self.by_length.first()?;
        Some(self.take_front(start, length.min(bytes_max)))
    }

    /// Takes the first `bytes` of the range that begins at `start`.
    fn take_front(&mut self, start: usize, bytes: usize) -> Range<usize> {
        let range = self.remove(start);
        self.add(start + bytes..range.end);
        start..start + bytes
    }

    fn remove(&mut self, start: usize) -> Range<usize> {
        let end = self.ends.remove(&start).expect("a range begins there");
        self.by_length.remove(&(end - start, start));
        self.bytes -= end - start;
        start..end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_merge_and_the_shortest_range_that_fits_is_taken() {
        let mut ranges = FreeRanges::default();
        for range in [0..10, 20..30, 10..20, 50..55, 60..62] {
            ranges.add(range);
        }

        assert_eq!(ranges.take(31), None);
        assert_eq!(ranges.take(4), Some(50..54));
        assert_eq!(ranges.take(25), Some(0..25));
        assert_eq!(ranges.take_shortest(100), Some(54..55));
        assert_eq!(ranges.take_shortest(1), Some(60..61));
        assert_eq!(ranges.bytes(), 6);
    }
}
