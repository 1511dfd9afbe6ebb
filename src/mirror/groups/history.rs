//! The rule for an offset whose author is unknown: it rises, and goes down only with a reset that
//! this process has seen. Version 0.3.0 had no other rule.

use std::cmp::Ordering;

use corelog_base::Offset;
use corelog_client::Commit;

/// The log ends of a partition. Both were read after the group's offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Ends {
    pub source: Offset,
    pub copied: Offset,
}

/// What a process remembers of one group's offset in one partition of the source.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct OffsetHistory {
    /// The highest offset that the destination can have from the mirror. A higher one is the group's own.
    highest: Option<Offset>,
}

impl OffsetHistory {
    /// The commit that the destination needs, given the one that it holds. The commit may fail or stay unanswered.
    pub(super) fn next(
        &mut self,
        source: &Commit,
        held: Option<&Commit>,
        ends: Ends,
    ) -> Option<Commit> {
        let wanted = ends.capped(source);
        let held_offset = held.map(|held| held.0);
        if held_offset > Some(source.0) {
            return (held_offset <= self.highest).then_some(wanted);
        }
        self.highest = Some(source.0);
        let has_other_metadata = wanted == *source && held != Some(source);
        (held_offset < Some(wanted.0) || has_other_metadata).then_some(wanted)
    }
}

impl Ends {
    /// The source's commit, or the mirrored end if that is lower.
    pub(super) fn capped(self, source: &Commit) -> Commit {
        if source.0 <= self.copied {
            return source.clone();
        }
        // The metadata describes another offset.
        (self.copied, String::new())
    }

    /// Where the destination's offset stands against the source's. One beyond the source's end counts as that end.
    pub(super) fn compare(self, source: Offset, held: Option<Offset>) -> Ordering {
        match held {
            Some(held) if held > source => Ordering::Greater,
            Some(held) if held >= source.min(self.source) && held <= self.copied => Ordering::Equal,
            _ => Ordering::Less,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENDS: Ends = Ends {
        source: Offset(200),
        copied: Offset(100),
    };

    fn commit(offset: i64, metadata: &str) -> Commit {
        (Offset(offset), metadata.to_owned())
    }

    /// Each round has the source's offset, the destination's, and the expected commit.
    #[track_caller]
    fn check(rounds: &[(i64, Option<i64>, Option<i64>)]) {
        let mut history = OffsetHistory::default();
        for (source, held, expected) in rounds {
            let held = held.map(|held| commit(held, ""));
            let next = history.next(&commit(*source, ""), held.as_ref(), ENDS);
            assert_eq!(next.map(|next| next.0.0), *expected, "{source} {held:?}");
        }
    }

    #[test]
    fn offsets_rise_up_to_the_copied_end() {
        check(&[
            (0, None, Some(0)),
            (7, Some(0), Some(7)),
            (7, Some(7), None),
        ]);
        check(&[
            (150, Some(7), Some(100)),
            (150, Some(100), None),
            (150, Some(120), None),
        ]);
    }

    #[test]
    fn a_reset_is_followed_until_it_has_arrived_and_no_longer() {
        let reset = (10, Some(50), Some(10));
        check(&[
            (50, Some(50), None),
            reset,
            reset,
            (10, Some(10), None),
            (10, Some(30), None),
        ]);
    }

    #[test]
    fn a_group_that_has_moved_is_not_set_back() {
        check(&[(10, Some(50), None), (10, Some(50), None)]);
        check(&[
            (50, None, Some(50)),
            (50, Some(60), None),
            (10, Some(60), None),
        ]);
    }

    #[test]
    fn metadata_goes_only_with_its_own_offset() {
        let held = commit(5, "old");
        let next =
            |offset| OffsetHistory::default().next(&commit(offset, "new"), Some(&held), ENDS);
        assert_eq!(next(5), Some(commit(5, "new")));
        assert_eq!(next(150), Some(commit(100, "")));
    }

    #[test]
    fn a_capped_offset_is_equal_only_at_the_end_of_the_source() {
        let held = Some(Offset(100));
        assert_eq!(ENDS.compare(Offset(150), held), Ordering::Less);
        assert_eq!(ENDS.compare(Offset(0), None), Ordering::Less);
        assert_eq!(ENDS.compare(Offset(99), held), Ordering::Greater);
        let level = Ends {
            source: Offset(100),
            ..ENDS
        };
        assert_eq!(level.compare(Offset(150), held), Ordering::Equal);
    }
}
