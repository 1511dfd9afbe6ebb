//! The rule for an offset whose author is unknown: it increases, and decreases only with a reset
//! that this process has seen.

use std::cmp::Ordering;

use corelog_base::Offset;
use corelog_client::OffsetAndMetadata;

/// The log ends of a partition in both clusters. Both were read after the group's offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct LogEnds {
    /// The sender's high watermark.
    pub source: Offset,
    /// The receiver's log end offset.
    pub mirrored: Offset,
}

/// Tracks one group's offset in one partition of the source, to recognize a reset.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct OffsetHistory {
    /// The highest offset that the mirror can have written at the destination. A higher one was
    /// committed by the group itself.
    highest: Option<Offset>,
}

impl OffsetHistory {
    /// Returns the commit that the destination needs, if any, given its `current` one. That commit
    /// may fail or get no response.
    pub(super) fn next_commit(
        &mut self,
        source: &OffsetAndMetadata,
        current: Option<&OffsetAndMetadata>,
        ends: LogEnds,
    ) -> Option<OffsetAndMetadata> {
        let desired = ends.capped(source);
        let current_offset = current.map(|current| current.0);
        if current_offset > Some(source.0) {
            return (current_offset <= self.highest).then_some(desired);
        }

        self.highest = Some(source.0);
        let has_other_metadata = desired == *source && current != Some(source);
        (current_offset < Some(desired.0) || has_other_metadata).then_some(desired)
    }
}

impl LogEnds {
    /// Returns the source's commit, or the mirrored end if that is lower.
    pub(super) fn capped(self, source: &OffsetAndMetadata) -> OffsetAndMetadata {
        if source.0 <= self.mirrored {
            return source.clone();
        }
        // The metadata describes another offset.
        (self.mirrored, String::new())
    }

    /// Orders the destination's `current` offset relative to the source's. An offset beyond the
    /// source's log end counts as that end.
    pub(super) fn compare(self, source: Offset, current: Option<Offset>) -> Ordering {
        match current {
            Some(current) if current > source => Ordering::Greater,
            Some(current) if current >= source.min(self.source) && current <= self.mirrored => {
                Ordering::Equal
            }
            _ => Ordering::Less,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENDS: LogEnds = LogEnds { source: Offset(200), mirrored: Offset(100) };

    fn commit(offset: i64, metadata: &str) -> OffsetAndMetadata {
        (Offset(offset), metadata.to_owned())
    }

    /// Each round has the source's offset, the destination's, and the expected commit.
    #[track_caller]
    fn check(rounds: &[(i64, Option<i64>, Option<i64>)]) {
        let mut history = OffsetHistory::default();
        for (source, current, expected) in rounds {
            let current = current.map(|current| commit(current, ""));
            let next = history.next_commit(&commit(*source, ""), current.as_ref(), ENDS);
            assert_eq!(next.map(|next| next.0.0), *expected, "{source} {current:?}");
        }
    }

    #[test]
    fn offsets_rise_up_to_the_copied_end() {
        check(&[(0, None, Some(0)), (7, Some(0), Some(7)), (7, Some(7), None)]);
        check(&[(150, Some(7), Some(100)), (150, Some(100), None), (150, Some(120), None)]);
    }

    #[test]
    fn a_reset_is_followed_until_it_has_arrived_and_no_longer() {
        let reset = (10, Some(50), Some(10));
        check(&[(50, Some(50), None), reset, reset, (10, Some(10), None), (10, Some(30), None)]);
    }

    #[test]
    fn a_group_that_has_moved_is_not_set_back() {
        check(&[(10, Some(50), None), (10, Some(50), None)]);
        check(&[(50, None, Some(50)), (50, Some(60), None), (10, Some(60), None)]);
    }

    #[test]
    fn metadata_goes_only_with_its_own_offset() {
        let current = commit(5, "old");
        let next = |offset| {
            OffsetHistory::default().next_commit(&commit(offset, "new"), Some(&current), ENDS)
        };
        assert_eq!(next(5), Some(commit(5, "new")));
        assert_eq!(next(150), Some(commit(100, "")));
    }

    #[test]
    fn a_capped_offset_is_equal_only_at_the_end_of_the_source() {
        let current = Some(Offset(100));
        assert_eq!(ENDS.compare(Offset(150), current), Ordering::Less);
        assert_eq!(ENDS.compare(Offset(0), None), Ordering::Less);
        assert_eq!(ENDS.compare(Offset(99), current), Ordering::Greater);

        let caught_up = LogEnds { source: Offset(100), ..ENDS };
        assert_eq!(caught_up.compare(Offset(150), current), Ordering::Equal);
    }
}
