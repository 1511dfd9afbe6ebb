//! What is wrong with a replica, if anything. This is the one owner of that state: health, figures and the guards of
//! the log read it here.

use std::collections::BTreeMap;

use corelog_base::GroupId;
use corelog_consensus::StateLoss;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Condition {
    /// It holds all that it has acknowledged. A group that is not on this core counts as this, too.
    Serving,
    /// Its log works, and may lack what it has acknowledged, until a leader has sent that again.
    Recovering(StateLoss),
    /// Its log is corrupt and takes nothing, not even a vote, until a leader's snapshot replaces it.
    Corrupt,
    /// It is the only replica, and corrupt: it serves the sound records, without consensus.
    ReadOnly,
    /// Its log or its engine has failed, and takes nothing until a new log or the next start.
    Failed { was_recovering: bool },
    /// It has left this node, and its files go. The partition's next replica here waits for that.
    Removing,
}

/// What happens to a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Event {
    /// It starts with this log: at a start of the node, as a new replica, or from a snapshot.
    Started(StateLoss),
    StartedReadOnly,
    /// Consensus has found that something is missing.
    Lost(StateLoss),
    /// It holds again all that it has acknowledged, or an operator has given that up.
    Repaired,
    Failed,
    Left,
    Removed,
}

impl Condition {
    /// The legal transitions. Any other event is late, and changes nothing.
    #[must_use]
    fn after(self, event: Event) -> Self {
        match (self, event) {
            (_, Event::Left) => Self::Removing,
            (Self::Removing, Event::Removed) => Self::Serving,
            (Self::Removing, _) => self,
            (_, Event::Started(StateLoss::Nothing)) => Self::Serving,
            (_, Event::Started(StateLoss::Everything)) => Self::Corrupt,
            (_, Event::Started(forgot)) => Self::Recovering(forgot),
            (_, Event::StartedReadOnly) => Self::ReadOnly,
            (Self::Serving | Self::Recovering(_), Event::Lost(forgot)) => Self::Recovering(forgot),
            (Self::Recovering(_), Event::Repaired) => Self::Serving,
            (Self::Serving | Self::Recovering(_) | Self::Corrupt, Event::Failed) => Self::Failed {
                was_recovering: self.is_recovering(),
            },
            _ => self,
        }
    }

    /// It may lack what it has acknowledged, and only other replicas can give that back.
    pub(crate) fn is_recovering(self) -> bool {
        match self {
            Self::Recovering(_) | Self::Corrupt => true,
            Self::Failed { was_recovering } => was_recovering,
            Self::Serving | Self::ReadOnly | Self::Removing => false,
        }
    }

    /// It has lost its votes too: it never campaigns, and its vote doesn't count.
    pub(crate) fn has_lost_state(self) -> bool {
        match self {
            Self::Recovering(forgot) => forgot.is_state(),
            _ => self == Self::Corrupt,
        }
    }

    pub(crate) fn has_failed(self) -> bool {
        matches!(self, Self::Failed { .. })
    }
}

/// Of all groups of a core. Those that serve take no room.
#[derive(Default)]
pub(crate) struct Conditions(BTreeMap<GroupId, Condition>);

impl Conditions {
    pub(crate) fn of(&self, group: GroupId) -> Condition {
        self.0.get(&group).copied().unwrap_or(Condition::Serving)
    }

    pub(crate) fn note(&mut self, group: GroupId, event: Event) {
        match self.of(group).after(event) {
            Condition::Serving => self.0.remove(&group),
            next => self.0.insert(group, next),
        };
    }

    /// The groups that don't simply serve.
    pub(crate) fn all(&self) -> impl Iterator<Item = (GroupId, Condition)> {
        self.0.iter().map(|(group, condition)| (*group, *condition))
    }

    /// The groups that may lack what they have acknowledged.
    pub(crate) fn recovering(&self) -> impl Iterator<Item = GroupId> {
        let recovering = self
            .all()
            .filter(|(_, condition)| condition.is_recovering());
        recovering.map(|(group, _)| group)
    }
}

#[cfg(test)]
mod tests {
    use super::Event::*;
    use super::*;

    #[track_caller]
    fn check(events: &[Event], expected: Condition) {
        let mut conditions = Conditions::default();
        for event in events {
            conditions.note(GroupId(7), *event);
        }
        assert_eq!(conditions.of(GroupId(7)), expected);
        let kept = usize::from(expected != Condition::Serving);
        assert_eq!(conditions.all().count(), kept);
    }

    #[test]
    fn only_a_new_log_ends_corruption_and_failure() {
        let corrupt = Started(StateLoss::Everything);
        let lost = StateLoss::Votes;
        check(&[corrupt, Lost(lost), Repaired], Condition::Corrupt);
        check(&[corrupt, Started(lost)], Condition::Recovering(lost));
        check(&[corrupt, Started(lost), Repaired], Condition::Serving);
        let was_recovering = true;
        let failed = Condition::Failed { was_recovering };
        check(&[Lost(lost), Failed, Repaired, Failed], failed);
        check(&[Failed, Started(StateLoss::Nothing)], Condition::Serving);
        check(&[StartedReadOnly, Failed, Repaired], Condition::ReadOnly);
    }

    #[test]
    fn a_replica_that_has_left_leaves_nothing_to_the_next_one() {
        for before in [Failed, StartedReadOnly, Started(StateLoss::Everything)] {
            check(&[before, Left, Lost(StateLoss::Votes)], Condition::Removing);
            check(&[before, Left, Failed, Removed], Condition::Serving);
        }
    }
}
