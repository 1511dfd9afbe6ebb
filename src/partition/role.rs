//! A partition's role in mirroring, as its own log has it, and the steps towards the topic's target.

use corelog_base::{MirrorTarget, Offset, Role};

/// A role entry has all of this, so its meaning doesn't depend on what a replica knew before.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct RoleState {
    pub role: Role,
    /// Of the target that led here. 0 until the first role entry.
    pub generation: u32,
    /// The log's end when it took this role.
    pub offset: Offset,
    /// The log's end when it last ceased to be a mirror.
    pub promotion_offset: Option<Offset>,
    /// The log's end when its last promotion was complete. Producers that wrote below are forgotten.
    pub producers_from: Option<Offset>,
}

impl RoleState {
    /// Whether producer ids and leader epochs of another cluster are in use.
    pub fn is_foreign(&self) -> bool {
        matches!(self.role, Role::Mirror | Role::Promoting)
    }

    /// The next entry of a log that ends at `end`. None if the target is reached, or older than the log.
    pub(crate) fn towards(&self, target: &MirrorTarget, end: Offset) -> Option<Self> {
        let steps = target.generation.checked_sub(self.generation)?;
        let mut next = Self {
            role: target.role,
            generation: target.generation,
            offset: end,
            ..*self
        };
        let is_promoted = match (self.role, target.role) {
            (Role::Promoting, _) => {
                next.producers_from = Some(end);
                false
            }
            _ if steps == 0 => return None,
            // Abort markers would take offsets that belong to the source.
            (_, Role::Mirror) => false,
            (Role::Mirror, _) => true,
            // The partition had no leader while the topic was a mirror, or did not exist yet.
            (Role::Fenced, wanted) => wanted == Role::Writable && steps == 2,
            (Role::Writable, _) => self.generation == 0 && steps > 1 && end == Offset(0),
        };
        if is_promoted {
            (next.role, next.promotion_offset) = (Role::Promoting, Some(end));
        }
        Some(next)
    }

    /// For a log that ends at `end`. Later role entries usually come again. If they are lost, the generation must still
    /// not go back, and the source's producers must be forgotten once more.
    pub(crate) fn cut(mut self, end: Offset) -> Self {
        self.offset = self.offset.min(end);
        self.promotion_offset = self.promotion_offset.map(|offset| offset.min(end));
        if self.producers_from.take_if(|from| *from > end).is_some() && self.role != Role::Mirror {
            self.role = Role::Promoting;
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::Role::{Fenced, Mirror, Promoting, Writable};
    use corelog_base::TopicId;

    use super::*;

    #[track_caller]
    fn check((role, generation): (Role, u32), to: (Role, u32), end: i64, expected: &[Role]) {
        let target = MirrorTarget {
            revision: 1,
            role: to.0,
            generation: to.1,
            source: TopicId::ZERO,
            reverse: false,
            note: bytes::Bytes::new(),
        };
        let first = RoleState {
            role,
            generation,
            ..RoleState::default()
        };
        let steps = std::iter::successors(Some(first), |last| last.towards(&target, Offset(end)));
        let roles: Vec<Role> = steps.skip(1).take(5).map(|step| step.role).collect();
        assert_eq!(roles, expected);
    }

    #[test]
    fn a_log_that_missed_a_generation_is_still_promoted() {
        check((Mirror, 1), (Fenced, 3), 9, &[Promoting, Fenced]);
        check((Fenced, 1), (Writable, 3), 9, &[Promoting, Writable]);
        check((Writable, 0), (Writable, 2), 0, &[Promoting, Writable]);
    }

    #[test]
    fn no_transaction_is_aborted_without_a_promotion() {
        check((Writable, 0), (Writable, 2), 9, &[Writable]);
        check((Fenced, 1), (Writable, 2), 9, &[Writable]);
        check((Mirror, 1), (Mirror, 4), 9, &[Mirror]);
    }

    #[test]
    fn old_metadata_changes_nothing() {
        check((Writable, 2), (Mirror, 1), 9, &[]);
        check((Promoting, 2), (Mirror, 1), 9, &[]);
    }
}
