//! Lag is what a group's members have yet to read of the records that exist. Metrics, the page and commands share this rule.

use std::collections::BTreeSet;
use std::ops::Range;

/// The lag in a partition whose `log` goes from the log start offset to the high watermark. Deleted records don't count.
/// Without a commit, all others do.
pub fn lag_records(committed: Option<i64>, log: Range<i64>) -> u64 {
    let first = committed.unwrap_or(log.start).max(log.start);
    u64::try_from(log.end.saturating_sub(first)).unwrap_or(0)
}

/// Whether a group has no lag in `topic`, because its members only read other topics now. `read` has the topics of all
/// members. It is empty for a group that is stopped, which may come back to any of its offsets.
pub fn has_left_topic(topic: &str, read: &BTreeSet<&str>) -> bool {
    !read.is_empty() && !read.contains(topic)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_records_count_that_exist_and_will_be_read() {
        let committed = [None, Some(10), Some(70), Some(200)];
        assert_eq!(
            committed.map(|at| lag_records(at, 40..100)),
            [60, 60, 30, 0]
        );
        let read: [BTreeSet<&str>; 3] = [[].into(), ["new", "old"].into(), ["new"].into()];
        assert_eq!(
            read.map(|read| has_left_topic("old", &read)),
            [false, false, true]
        );
    }
}
