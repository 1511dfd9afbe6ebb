//! Puts the state of one group into words, with a severity and a remedy.

use std::collections::BTreeMap;
use std::ops::Range;

use corelog_base::Offset;
use corelog_client::TopicPartition;

use super::context::RoundContext;
use super::group::{FailureCause, Group, GroupFailure};
use super::rule::OffsetState;
use super::view::{GroupKind, GroupView};
use crate::{Difference, DifferenceKind, Severity};

/// The offsets at the start of the sender's logs that the receiver lacks.
pub(super) type LostRanges = BTreeMap<TopicPartition, Range<Offset>>;

/// A difference in one group.
pub(super) struct Finding {
    pub severity: Severity,
    /// Calls the group "it".
    pub why: String,
    remedy: String,
    topic: Option<String>,
    /// The group may be safe to move all the same.
    pub is_remark: bool,
}

impl Finding {
    pub(super) fn new(severity: Severity, why: String, remedy: String) -> Self {
        Self {
            severity,
            why,
            remedy,
            topic: None,
            is_remark: false,
        }
    }

    pub(super) fn remark(why: String, remedy: String) -> Self {
        Self {
            is_remark: true,
            ..Self::new(Severity::Warning, why, remedy)
        }
    }

    pub(super) fn at(mut self, at: &TopicPartition) -> Self {
        self.topic = Some(at.topic.clone());
        self
    }

    pub(super) fn into_difference(self, group: &str) -> Difference {
        let message = format!("group '{group}': {}", self.why);
        let difference = Difference::new(DifferenceKind::Groups, self.severity, message);
        Difference {
            topic: self.topic,
            ..difference.with_group(group).with_remedy(self.remedy)
        }
    }
}

/// The findings of one group in a round.
pub(super) fn of_group(group: &Group, round: &RoundContext, lost: &LostRanges) -> Vec<Finding> {
    let from = round.sides.from.name;
    let mut found: Vec<_> = group.failure.iter().map(of_failure).collect();
    if !group.is_concerned(round) {
        if group.sender.members.are_hidden {
            found.push(Finding::remark(
                format!("it has no offsets for these topics, and its members at the {from} read a topic that the mirror's user may not describe"),
                "If they also read these topics, stop them before a switch.".to_owned(),
            ));
        }
        return found;
    }
    let readers = group.sender.members.reader_count(&round.topics);
    if readers > 0 {
        let why = members_obstacle(group, readers, round);
        found.push(Finding::new(
            Severity::Blocking,
            why,
            "Move or stop its consumers first.".to_owned(),
        ));
    }
    // One finding per state and topic, with the first such partition as its example.
    let mut examples = BTreeMap::new();
    for (at, decision) in &group.decisions {
        examples.entry((decision.state, &at.topic)).or_insert(at);
    }
    let examples = examples.into_iter().rev();
    found.extend(examples.filter_map(|((state, _), at)| of_state(group, at, state, round)));
    found.extend(of_lost_records(group, round, lost));
    if let Some(at) = find_lost_metadata(group) {
        let to = round.sides.to.name;
        let why =
            format!("a client has committed its offset of {at} at the {to} with other metadata");
        found.push(Finding::remark(why, advise_choice(group, round)).at(at));
    }
    if readers == 0 {
        found.extend(of_acknowledgements(group, round));
        if group.is_committing(&round.topics) {
            let why = format!("it has just committed at the {from}");
            found.push(Finding::new(
                Severity::Blocking,
                why,
                "Stop its consumers there.".to_owned(),
            ));
        }
    }
    found
}

/// Describes a group with `count` members at the sender.
pub(super) fn members_obstacle(group: &Group, count: usize, round: &RoundContext) -> String {
    let from = round.sides.from.name;
    match count {
        _ if group.receiver.members.count() > 0 => "it has members in both clusters".to_owned(),
        _ if round.is_switch || group.sender.members.are_hidden => {
            format!("it has members at the {from}")
        }
        1 => format!("it has 1 member at the {from}"),
        _ => format!("it has {count} members at the {from}"),
    }
}

fn of_failure(failure: &GroupFailure) -> Finding {
    let side = failure.side;
    let (severity, remedy) = match failure.cause {
        FailureCause::Unreadable => (
            Severity::Warning,
            format!(
                "It is neither mirrored nor waited for. If it reads these topics, allow the mirror's user Read on the group at the {side}."
            ),
        ),
        FailureCause::Forbidden => (
            Severity::Blocking,
            format!(
                "At the {side}, allow the mirror's user Read on the group and its topics, and Delete on the group if its offsets were deleted."
            ),
        ),
        FailureCause::Unavailable => (
            Severity::Blocking,
            format!("Check the brokers of the {side}, and try again."),
        ),
        FailureCause::Refused => (
            Severity::Blocking,
            format!(
                "Check the group's type and members at the {side} with 'corelog group describe'."
            ),
        ),
    };
    Finding::new(severity, failure.message.clone(), remedy)
}

fn of_state(
    group: &Group,
    at: &TopicPartition,
    state: OffsetState,
    round: &RoundContext,
) -> Option<Finding> {
    let from = round.sides.from.name;
    let to = round.sides.to.name;
    let (both, order) = describe_offsets(group, at, round);
    let choose = advise_choice(group, round);
    let topic = &at.topic;
    let has_readers = group.receiver.members.topics().any(|read| *read == *topic);
    let (severity, why, remedy) = match state {
        OffsetState::Equal => return None,
        OffsetState::Pending => return of_pending_offset(group, at, round),
        OffsetState::Moved if has_readers => (
            Severity::Warning,
            format!("it has moved: it has members at the {to} that read '{topic}'"),
            "It keeps its offsets there.".to_owned(),
        ),
        OffsetState::Moved => (
            Severity::Warning,
            format!("it has moved, and its offsets are {order} at the {to}: {both}"),
            choose,
        ),
        OffsetState::Unattributed => (
            Severity::Warning,
            format!(
                "its offsets are {order} at the {to}, and their author is unknown: it has moved, or was reset at the {from}. {both}"
            ),
            choose,
        ),
        OffsetState::Unstable => (
            Severity::Pending,
            format!("an open transaction at the {from} commits its offset of {at}"),
            "Wait until the transaction has ended or timed out.".to_owned(),
        ),
        OffsetState::Closed => (
            Severity::Pending,
            format!("{at} is not being mirrored now"),
            "See the topic's state in 'corelog mirror status'.".to_owned(),
        ),
        OffsetState::Orphaned => (
            Severity::Blocking,
            format!(
                "it is in use at the {to}, and its offsets at the {from} were deleted or have expired: {both}"
            ),
            choose,
        ),
        OffsetState::Conflict => (
            Severity::Blocking,
            format!(
                "clients have committed in both clusters, and its offsets are {order} at the {to}: {both}"
            ),
            choose,
        ),
    };
    Some(Finding::new(severity, why, remedy).at(at))
}

/// The finding for an offset that the mirror has yet to write.
fn of_pending_offset(group: &Group, at: &TopicPartition, round: &RoundContext) -> Option<Finding> {
    // The failure is the finding. If that is accepted, nothing is left to wait for.
    if group.failure.is_some() {
        return None;
    }
    let to = round.sides.to.name;
    let (both, _) = describe_offsets(group, at, round);
    let finding = if group.is_locked_by_members() {
        Finding::new(
            Severity::Blocking,
            format!("the {to} takes no offsets while the group has members there: {both}"),
            format!("Stop its consumers at the {to} until the offsets have arrived."),
        )
    } else {
        Finding::new(
            Severity::Pending,
            format!("its offsets have not reached the {to} yet: {both}"),
            "'corelog mirror run' and a planned switch carry them over.".to_owned(),
        )
    };
    Some(finding.at(at))
}

/// Both offsets of a partition in words, and whether the receiver's is "higher" or "lower".
fn describe_offsets(
    group: &Group,
    at: &TopicPartition,
    round: &RoundContext,
) -> (String, &'static str) {
    let from = round.sides.from.name;
    let to = round.sides.to.name;
    let offset = |view: &GroupView| view.offsets.commits.get(at).map(|(offset, _)| offset.0);
    let text = |view| offset(view).map_or("no offset".to_owned(), |offset| offset.to_string());
    let both = format!(
        "{at} has {} at the {from} and {} at the {to}",
        text(&group.sender),
        text(&group.receiver)
    );
    let order = if offset(&group.receiver) > offset(&group.sender) {
        "higher"
    } else {
        "lower"
    };
    (both, order)
}

/// The remedy for a group whose offsets the mirror leaves alone.
fn advise_choice(group: &Group, round: &RoundContext) -> String {
    let from = round.sides.from.name;
    let to = round.sides.to.name;
    let delete = if group.kind == GroupKind::Share {
        "delete"
    } else {
        "offset-delete"
    };
    format!(
        "It keeps its offsets at the {to}. If those of the {from} are right, run 'corelog group {delete}' at the {to}: the mirror then follows the {from} again."
    )
}

/// The first partition whose offsets are equal, while the sender's metadata stays behind.
fn find_lost_metadata(group: &Group) -> Option<&TopicPartition> {
    group.decisions.iter().find_map(|(at, decision)| {
        let (offset, metadata) = group.sender.offsets.commits.get(at)?;
        let (held_offset, held_metadata) = group.receiver.offsets.commits.get(at)?;
        let is_lost = offset == held_offset && !metadata.is_empty() && metadata != held_metadata;
        (is_lost && decision.state == OffsetState::Equal).then_some(at)
    })
}

fn of_lost_records(group: &Group, round: &RoundContext, lost: &LostRanges) -> Option<Finding> {
    let from = round.sides.from.name;
    let to = round.sides.to.name;
    group.decisions.iter().find_map(|(at, decision)| {
        let range = lost
            .get(at)
            .filter(|_| decision.state != OffsetState::Moved)?;
        let next = decision.position?.max(range.start);
        (next < range.end).then(|| {
            let why = format!(
                "it would skip offsets {} to {} of {at}, which lie below the log start at the {to}",
                next.0,
                range.end.0 - 1
            );
            Finding::new(
                Severity::Blocking,
                why,
                format!("Let it read them at the {from} first."),
            )
            .at(at)
        })
    })
}

fn of_acknowledgements(group: &Group, round: &RoundContext) -> Option<Finding> {
    let from = round.sides.from.name;
    let to = round.sides.to.name;
    let remedy = format!("Stop the producers, and let the group finish all records at the {from}.");
    let mut unmoved = group
        .decisions
        .iter()
        .filter(|(_, one)| one.position.is_some() && one.state != OffsetState::Moved);
    if let Some((at, decision)) = unmoved.clone().find(|(_, one)| one.acknowledged_count > 0) {
        let why = format!(
            "it has acknowledged {} offsets of {at} above its start offset, and the {to} would deliver their records again",
            decision.acknowledged_count
        );
        return Some(Finding::new(Severity::Blocking, why, remedy).at(at));
    }
    let is_reported =
        |at| group.sender.offsets.share_lags.contains_key(at) && round.ends_before.contains_key(at);
    let (at, _) = unmoved.find(|(at, _)| group.kind == GroupKind::Share && !is_reported(*at))?;
    let why = format!(
        "the {from} doesn't report what it has acknowledged above its start offset in {at}"
    );
    Some(
        Finding::remark(
            why,
            format!("Expect the {to} to deliver such records again."),
        )
        .at(at),
    )
}

#[cfg(test)]
mod tests {
    use corelog_base::PartitionIndex;

    use super::*;
    use crate::groups::rule::Decision;

    #[test]
    fn other_metadata_at_an_equal_offset_is_named_unless_the_mirror_replaces_it() {
        let at = TopicPartition::new("t", PartitionIndex(0));
        for (held, state, is_named) in [
            ("old", OffsetState::Equal, true),
            ("new", OffsetState::Equal, false),
            ("old", OffsetState::Pending, false),
        ] {
            let mut group = Group::new("g");
            for (view, metadata) in [(&mut group.sender, "new"), (&mut group.receiver, held)] {
                let commit = (Offset(5), metadata.to_owned());
                view.offsets.commits.insert(at.clone(), commit);
            }
            group
                .decisions
                .insert(at.clone(), Decision::deferred(state));
            assert_eq!(find_lost_metadata(&group), is_named.then_some(&at));
        }
    }
}
