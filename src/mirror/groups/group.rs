//! One group in both clusters: reads it, and applies the rule to each of its partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_client::{Commit, Error as ClientError, Isolation, TopicPartition};
use corelog_wire::kafka::{ErrorCode, OffsetAuthor};
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use super::context::RoundContext;
use super::ends::Open;
use super::history::OffsetHistory;
use super::note::OffsetNote;
use super::rule::{Decision, OffsetPair, OffsetState, ReceiverUse, ShareLag};
use super::side::Side;
use super::view::{GroupKind, GroupView, Members};
use crate::difference::SwitchDirection;

/// For one group at one cluster. It also ends the retries of a commit, which would write an old
/// offset.
pub(super) const GROUP_WAIT_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Group {
    pub id: String,
    pub kind: GroupKind,
    /// The topics that it reads at the sender, and the round's topics that it has offsets for at
    /// the receiver. After a failure, also those of earlier rounds.
    pub topics: BTreeSet<String>,
    pub sender: GroupView,
    pub receiver: GroupView,
    /// None if the destination stores no notes.
    pub notes: Option<BTreeMap<TopicPartition, Vec<u8>>>,
    pub decisions: BTreeMap<TopicPartition, Decision>,
    pub failure: Option<GroupFailure>,
    /// The decisions of the round before.
    pub earlier_decisions: BTreeMap<TopicPartition, Decision>,
    /// The sender's offsets in the round before.
    earlier_commits: BTreeMap<TopicPartition, Commit>,
    histories: BTreeMap<TopicPartition, OffsetHistory>,
}

/// The reason why a round could not read or write a group.
pub(super) struct GroupFailure {
    pub message: String,
    /// The cluster's name.
    pub side: &'static str,
    pub cause: FailureCause,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FailureCause {
    /// An ACL hides whether the group has anything to carry over.
    Unreadable,
    /// An ACL keeps the group's offsets from the receiver.
    Forbidden,
    Unavailable,
    Refused,
}

impl GroupFailure {
    /// `verb` is what was done to the group.
    pub(super) fn of(
        done: Result<Result<(), ClientError>, Elapsed>,
        verb: &str,
        side: &Side,
    ) -> Option<Self> {
        let (cause, why) = match done {
            Ok(Ok(())) => return None,
            Ok(Err(error)) if is_forbidden(&error) => (FailureCause::Forbidden, error.to_string()),
            Ok(Err(error)) if error.is_retriable() => {
                (FailureCause::Unavailable, error.to_string())
            }
            Ok(Err(error)) => (FailureCause::Refused, error.to_string()),
            Err(_) => (
                FailureCause::Unavailable,
                "its coordinator doesn't answer".to_owned(),
            ),
        };
        Some(Self {
            message: format!("it can't be {verb} at the {}: {why}", side.name),
            side: side.name,
            cause,
        })
    }

    fn unreadable_if_forbidden(mut self) -> Self {
        if self.cause == FailureCause::Forbidden {
            self.cause = FailureCause::Unreadable;
        }
        self
    }
}

impl Group {
    pub(super) fn new(id: &str) -> Self {
        Self {
            id: id.to_owned(),
            ..Self::default()
        }
    }

    pub(super) fn begin_round(&mut self) {
        self.earlier_commits = std::mem::take(&mut self.sender).offsets.commits;
        self.earlier_decisions = std::mem::take(&mut self.decisions);
        self.receiver = GroupView::default();
        self.notes = None;
        self.failure = None;
    }

    /// Reads the notes, then the receiver, then the sender. Writes are conditional on the first
    /// two, so a slow process can't replace an offset that another one has read later.
    pub(super) async fn read(&mut self, round: &RoundContext) {
        let from = &round.sides.from;
        let to = &round.sides.to;
        let mut at_notes = None;
        if round.direction == SwitchDirection::ToSource {
            let done = timeout(GROUP_WAIT_MAX, from.client.authored_offsets(&self.id)).await;
            let done =
                done.map(|found| found.map(|found| self.notes = found.map(|found| found.notes)));
            at_notes = GroupFailure::of(done, "read", from);
        }
        let done = timeout(GROUP_WAIT_MAX, self.read_receiver(round)).await;
        let at_receiver = GroupFailure::of(done, "read", to);
        let held = self.receiver.offsets.commits.keys().map(|at| &at.topic);
        let held: BTreeSet<_> = held
            .filter(|topic| round.topics.contains(*topic))
            .cloned()
            .collect();
        self.topics.extend(held.iter().cloned());
        if !self.sender.is_listed() && self.topics.is_empty() {
            self.failure = at_receiver.map(GroupFailure::unreadable_if_forbidden);
            return;
        }
        let done = timeout(GROUP_WAIT_MAX, self.read_sender(round)).await;
        if let Some(failure) = GroupFailure::of(done, "read", from) {
            self.failure = Some(failure.unreadable_if_forbidden());
            return;
        }
        self.topics = self.sender.topics().cloned().chain(held).collect();
        self.failure = if self.sender.has_rival_coordinator() {
            Some(GroupFailure {
                message: format!("two brokers of the {} answer as its coordinator", from.name),
                side: from.name,
                cause: FailureCause::Unavailable,
            })
        } else if self.is_concerned(round) {
            at_notes.or(at_receiver)
        } else {
            at_receiver
                .filter(|_| self.receiver.is_listed())
                .map(GroupFailure::unreadable_if_forbidden)
        };
    }

    async fn read_receiver(&mut self, round: &RoundContext) -> Result<(), ClientError> {
        if self.receiver.is_listed() && !self.receiver.is_listed_empty {
            self.receiver.members = Members::read(&round.sides.to.client, &self.id).await?;
        }
        self.read_held_offsets(round).await
    }

    /// Reads the receiver's offsets with their authors. The destination's answer has the notes too.
    pub(super) async fn read_held_offsets(
        &mut self,
        round: &RoundContext,
    ) -> Result<(), ClientError> {
        let client = &round.sides.to.client;
        if round.roles.receiver_has_roles()
            && let Some(found) = client.authored_offsets(&self.id).await?
        {
            if round.direction == SwitchDirection::ToDestination {
                self.notes = Some(found.notes);
            }
            if self.kind != GroupKind::Share {
                let offsets = found.offsets.into_iter();
                let (commits, authors) = offsets
                    .map(|(at, (commit, author))| ((at.clone(), commit), (at, author)))
                    .unzip();
                self.receiver.offsets.commits = commits;
                self.receiver.authors = Some(authors);
                return Ok(());
            }
        }
        self.receiver.offsets = self
            .kind
            .read_offsets(client, &self.id, None, Isolation::Uncommitted)
            .await?;
        Ok(())
    }

    /// Reads the members before the offsets, because a member commits once more when it leaves.
    async fn read_sender(&mut self, round: &RoundContext) -> Result<(), ClientError> {
        let client = &round.sides.from.client;
        if !self.sender.is_listed_empty {
            self.sender.members = Members::read(client, &self.id).await?;
        }
        let mut found = self
            .kind
            .read_offsets(client, &self.id, None, round.isolation())
            .await?;
        // That answer omits forbidden topics, so it proves no deletion.
        let mut missing = Vec::new();
        for at in self.receiver.offsets.commits.keys() {
            if round.topics.contains(&at.topic) && !found.commits.contains_key(at) {
                missing.push(at.clone());
            }
        }
        if !missing.is_empty() {
            let named = self
                .kind
                .read_offsets(client, &self.id, Some(&missing), round.isolation())
                .await?;
            found.commits.extend(named.commits);
            found.unstable.extend(named.unstable);
            found.share_lags.extend(named.share_lags);
        }
        self.sender.offsets = found;
        Ok(())
    }

    /// Whether the group is known to read one of the round's topics.
    pub(super) fn is_concerned(&self, round: &RoundContext) -> bool {
        !self.topics.is_disjoint(&round.topics)
    }

    /// Consumers that assign their own partitions commit without being members.
    pub(super) fn is_committing(&self, topics: &BTreeSet<String>) -> bool {
        self.earlier_commits.iter().any(|(at, before)| {
            topics.contains(&at.topic)
                && self
                    .sender
                    .offsets
                    .commits
                    .get(at)
                    .is_some_and(|now| now != before)
        })
    }

    /// Whether the group has members at the receiver, or offsets there that the mirror doesn't write.
    pub(super) fn uses_receiver(&self, round: &RoundContext) -> bool {
        let is_own = |at: &TopicPartition| {
            round.roles.flowing(&at.topic).is_none()
                || self.pair(at, round).author() == OffsetAuthor::Client
        };
        self.receiver.members.count() > 0 || self.receiver.offsets.commits.keys().any(is_own)
    }

    pub(super) fn decide(&mut self, round: &RoundContext, open: &Open) {
        let mut usages = BTreeMap::new();
        for at in self.receiver.offsets.commits.keys() {
            if matches!(
                self.pair(at, round).author(),
                OffsetAuthor::Client | OffsetAuthor::Unknown
            ) {
                usages.insert(&at.topic, ReceiverUse::Commits);
            }
        }
        usages.extend(
            self.receiver
                .members
                .topics()
                .map(|topic| (topic, ReceiverUse::Members)),
        );
        let other_usage = if self.uses_receiver(round) {
            ReceiverUse::OtherTopics
        } else {
            ReceiverUse::Unused
        };

        let mut partitions: BTreeSet<_> = self.sender.offsets.commits.keys().collect();
        partitions.extend(&self.sender.offsets.unstable);
        partitions.extend(self.receiver.offsets.commits.keys());
        let noted = self.notes.iter().flat_map(BTreeMap::keys);
        partitions.extend(noted.filter(|at| open.contains_key(at)));
        partitions.retain(|at| round.topics.contains(&at.topic));

        let mut histories = BTreeMap::new();
        self.decisions.clear();
        for at in partitions {
            let pair = self.pair(at, round);
            let usage = usages.get(&at.topic).copied().unwrap_or(other_usage);
            let mut history = self.histories.get(at).copied().unwrap_or_default();
            let decision = match open.get(at) {
                _ if self.sender.offsets.unstable.contains(at) => {
                    Decision::deferred(OffsetState::Unstable)
                }
                Some(ends) => pair.decide(*ends, usage, &mut history),
                None if usage == ReceiverUse::Members => Decision::deferred(OffsetState::Moved),
                None if !round.translates_offsets => Decision::deferred(OffsetState::Closed),
                None if pair.sent.is_none() => Decision::deferred(OffsetState::Unattributed),
                None => continue,
            };
            histories.insert(at.clone(), history);
            self.decisions.insert(at.clone(), decision);
        }
        self.histories = histories;
    }

    fn pair(&self, at: &TopicPartition, round: &RoundContext) -> OffsetPair<'_> {
        let note = self.notes.as_ref().and_then(|notes| notes.get(at));
        let share = self
            .sender
            .offsets
            .share_lags
            .get(at)
            .zip(round.ends_before.get(at));
        OffsetPair {
            sent: self.sender.offsets.commits.get(at),
            held: self.receiver.offsets.commits.get(at),
            stored_author: self
                .receiver
                .authors
                .as_ref()
                .and_then(|authors| authors.get(at).copied()),
            note: note.and_then(|note| OffsetNote::decode(note, round.direction)),
            share: share.map(|(&lag, &end_before)| ShareLag { lag, end_before }),
        }
    }

    /// Without stored authors, a coordinator takes no offset from outside of a group with members.
    pub(super) fn is_locked_by_members(&self) -> bool {
        self.receiver.authors.is_none() && self.receiver.members.count() > 0
    }
}

pub(super) fn is_forbidden(error: &ClientError) -> bool {
    matches!(
        error.code(),
        Some(
            ErrorCode::GROUP_AUTHORIZATION_FAILED
                | ErrorCode::TOPIC_AUTHORIZATION_FAILED
                | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
        )
    )
}

#[cfg(test)]
mod tests {
    use corelog_base::{Offset, PartitionIndex};

    use super::*;

    #[test]
    fn a_consumer_without_membership_shows_by_its_commits() {
        let mut group = Group::default();
        for (offset, is_committing) in [(1, false), (2, true), (2, false)] {
            group.begin_round();
            let at = TopicPartition::new("t", PartitionIndex(0));
            group
                .sender
                .offsets
                .commits
                .insert(at, (Offset(offset), String::new()));
            assert_eq!(group.is_committing(&["t".to_owned()].into()), is_committing);
        }
    }
}
