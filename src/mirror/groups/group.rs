//! Reads one group in both clusters, and applies the offset rule to each of its partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_client::{Error as ClientError, Isolation, OffsetAndMetadata, TopicPartition};
use corelog_wire::kafka::{ErrorCode, OffsetAuthor};
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use super::context::RoundContext;
use super::ends::ActivePartitions;
use super::history::OffsetHistory;
use super::note::OffsetNote;
use super::rule::{OffsetDecision, OffsetPair, OffsetState, ReceiverUse, ShareLag};
use super::side::ClusterSide;
use super::view::{GroupKind, GroupMembers, GroupView};
use crate::difference::SwitchDirection;

/// The timeout for reading or writing one group at one cluster. It also ends the retries of a
/// commit, which would write a stale offset.
pub(super) const GROUP_TIMEOUT: Duration = Duration::from_secs(5);

/// One consumer or share group, with its state in both clusters and this round's decisions.
#[derive(Default)]
pub(super) struct TrackedGroup {
    pub id: String,
    pub kind: GroupKind,
    /// The topics that it reads at the sender, and the round's topics that it has offsets for at
    /// the receiver. After a failure, also those of earlier rounds.
    pub topics: BTreeSet<String>,
    pub sender: GroupView,
    pub receiver: GroupView,
    /// The encoded [`OffsetNote`] of each partition. `None` until this round has read them.
    pub notes: Option<BTreeMap<TopicPartition, Vec<u8>>>,
    pub decisions: BTreeMap<TopicPartition, OffsetDecision>,
    pub failure: Option<GroupFailure>,
    /// The decisions of the previous round.
    pub earlier_decisions: BTreeMap<TopicPartition, OffsetDecision>,
    /// The sender's offsets in the previous round.
    earlier_commits: BTreeMap<TopicPartition, OffsetAndMetadata>,
    /// The state of the rule for offsets whose author is unknown.
    histories: BTreeMap<TopicPartition, OffsetHistory>,
}

/// The reason why a round could not read or write a group.
pub(super) struct GroupFailure {
    pub message: String,
    /// The cluster's name.
    pub side: &'static str,
    pub cause: FailureCause,
}

/// The category of a failure to read or write a group.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FailureCause {
    /// An ACL hides whether the group has anything to mirror.
    Unreadable,
    /// An ACL keeps the group's offsets from the receiver.
    Forbidden,
    /// The coordinator is unreachable, timed out, or is ambiguous.
    Unavailable,
    /// The cluster refused the request for another reason that is not retriable.
    Refused,
}

impl GroupFailure {
    /// Converts the result of an operation with a timeout, or returns `None` if it succeeded.
    /// `verb` is "read" or "updated".
    pub(super) fn from_result(
        result: Result<Result<(), ClientError>, Elapsed>,
        verb: &str,
        side: &ClusterSide,
    ) -> Option<Self> {
        let (cause, reason) = match result {
            Ok(Ok(())) => return None,
            Ok(Err(error)) if is_forbidden(&error) => (FailureCause::Forbidden, error.to_string()),
            Ok(Err(error)) if error.is_retriable() => {
                (FailureCause::Unavailable, error.to_string())
            }
            Ok(Err(error)) => (FailureCause::Refused, error.to_string()),
            Err(_) => (FailureCause::Unavailable, "its coordinator doesn't answer".to_owned()),
        };

        Some(Self {
            message: format!("it can't be {verb} at the {}: {reason}", side.name),
            side: side.name,
            cause,
        })
    }

    /// Changes the cause `Forbidden` to `Unreadable`, which only warns.
    fn unreadable_if_forbidden(mut self) -> Self {
        if self.cause == FailureCause::Forbidden {
            self.cause = FailureCause::Unreadable;
        }
        self
    }
}

impl TrackedGroup {
    pub(super) fn new(id: &str) -> Self {
        Self { id: id.to_owned(), ..Self::default() }
    }

    /// Clears the state of the last round, but keeps its commits and decisions for comparison.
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
        let sender = &round.sides.sender;
        let receiver = &round.sides.receiver;

        let mut notes_failure = None;
        if round.direction == SwitchDirection::ToSource {
            let result = timeout(GROUP_TIMEOUT, sender.client.authored_offsets(&self.id)).await;
            let result =
                result.map(|response| response.map(|authored| self.notes = Some(authored.notes)));
            notes_failure = GroupFailure::from_result(result, "read", sender);
        }

        let result = timeout(GROUP_TIMEOUT, self.read_receiver(round)).await;
        let receiver_failure = GroupFailure::from_result(result, "read", receiver);
        let receiver_topics =
            self.receiver.offsets.commits.keys().map(|partition| &partition.topic);
        let receiver_topics: BTreeSet<_> =
            receiver_topics.filter(|topic| round.topics.contains(*topic)).cloned().collect();
        self.topics.extend(receiver_topics.iter().cloned());

        if !self.sender.is_listed() && self.topics.is_empty() {
            self.failure = receiver_failure.map(GroupFailure::unreadable_if_forbidden);
            return;
        }

        let result = timeout(GROUP_TIMEOUT, self.read_sender(round)).await;
        if let Some(failure) = GroupFailure::from_result(result, "read", sender) {
            // Only a group that is not known to read these topics may be somebody else's.
            let is_reader = self.reads_round_topics(round);
            self.failure =
                Some(if is_reader { failure } else { failure.unreadable_if_forbidden() });
            return;
        }

        self.topics = self.sender.topics().cloned().chain(receiver_topics).collect();
        self.failure = if self.sender.has_rival_coordinator() {
            Some(GroupFailure {
                message: format!("two brokers of the {} answer as its coordinator", sender.name),
                side: sender.name,
                cause: FailureCause::Unavailable,
            })
        } else if self.reads_round_topics(round) {
            notes_failure.or(receiver_failure)
        } else {
            receiver_failure
                .filter(|_| self.receiver.is_listed())
                .map(GroupFailure::unreadable_if_forbidden)
        };
    }

    /// Reads the group's members and offsets at the receiver.
    async fn read_receiver(&mut self, round: &RoundContext) -> Result<(), ClientError> {
        if self.receiver.is_listed() && !self.receiver.is_listed_empty {
            self.receiver.members =
                GroupMembers::read(&round.sides.receiver.client, &self.id).await?;
        }
        self.read_receiver_offsets(round).await
    }

    /// Reads the receiver's offsets with their authors. The destination's response has the notes
    /// too.
    pub(super) async fn read_receiver_offsets(
        &mut self,
        round: &RoundContext,
    ) -> Result<(), ClientError> {
        let client = &round.sides.receiver.client;
        if round.targets.receiver_has_roles() {
            let authored = client.authored_offsets(&self.id).await?;
            if round.direction == SwitchDirection::ToDestination {
                self.notes = Some(authored.notes);
            }
            if self.kind != GroupKind::Share {
                let offsets = authored.offsets.into_iter();
                let (commits, authors) = offsets
                    .map(|(partition, (commit, author))| {
                        ((partition.clone(), commit), (partition, author))
                    })
                    .unzip();
                self.receiver.offsets.commits = commits;
                self.receiver.authors = Some(authors);
                return Ok(());
            }
        }

        self.receiver.offsets =
            self.kind.read_offsets(client, &self.id, None, Isolation::Uncommitted).await?;
        Ok(())
    }

    /// Reads the group at the sender: the members before the offsets, because a member commits once
    /// more when it leaves.
    async fn read_sender(&mut self, round: &RoundContext) -> Result<(), ClientError> {
        let client = &round.sides.sender.client;
        if !self.sender.is_listed_empty {
            self.sender.members = GroupMembers::read(client, &self.id).await?;
        }

        let mut offsets = self.kind.read_offsets(client, &self.id, None, round.isolation()).await?;

        // That response omits forbidden topics, so request missing partitions by name before they
        // count as deleted.
        let mut missing = Vec::new();
        for partition in self.receiver.offsets.commits.keys() {
            if round.topics.contains(&partition.topic) && !offsets.commits.contains_key(partition) {
                missing.push(partition.clone());
            }
        }
        if !missing.is_empty() {
            let named =
                self.kind.read_offsets(client, &self.id, Some(&missing), round.isolation()).await?;
            offsets.commits.extend(named.commits);
            offsets.unstable.extend(named.unstable);
            offsets.share_lags.extend(named.share_lags);
        }

        self.sender.offsets = offsets;
        Ok(())
    }

    /// Returns whether the group is known to read one of the round's topics.
    pub(super) fn reads_round_topics(&self, round: &RoundContext) -> bool {
        !self.topics.is_disjoint(&round.topics)
    }

    /// Returns whether an offset for these topics has changed at the sender since the last round.
    /// Consumers that assign their own partitions commit without being members.
    pub(super) fn is_committing(&self, topics: &BTreeSet<String>) -> bool {
        self.earlier_commits.iter().any(|(partition, before)| {
            topics.contains(&partition.topic)
                && self.sender.offsets.commits.get(partition).is_some_and(|now| now != before)
        })
    }

    /// Returns whether the group has members at the receiver, or offsets there that the mirror
    /// doesn't write.
    pub(super) fn uses_receiver(&self, round: &RoundContext) -> bool {
        let is_from_client = |partition: &TopicPartition| {
            round.targets.mirrored_topic(&partition.topic).is_none()
                || self.offset_pair(partition, round).author() == OffsetAuthor::Client
        };
        self.receiver.members.count() > 0
            || self.receiver.offsets.commits.keys().any(is_from_client)
    }

    /// Computes the decision for each of the group's partitions in the round's topics.
    pub(super) fn decide(&mut self, round: &RoundContext, active: &ActivePartitions) {
        let mut usages = BTreeMap::new();
        for partition in self.receiver.offsets.commits.keys() {
            if matches!(
                self.offset_pair(partition, round).author(),
                OffsetAuthor::Client | OffsetAuthor::Unknown
            ) {
                usages.insert(&partition.topic, ReceiverUse::Commits);
            }
        }
        usages.extend(self.receiver.members.topics().map(|topic| (topic, ReceiverUse::Members)));

        let other_usage =
            if self.uses_receiver(round) { ReceiverUse::OtherTopics } else { ReceiverUse::Unused };

        let mut partitions: BTreeSet<_> = self.sender.offsets.commits.keys().collect();
        partitions.extend(&self.sender.offsets.unstable);
        partitions.extend(self.receiver.offsets.commits.keys());
        let noted = self.notes.iter().flat_map(BTreeMap::keys);
        partitions.extend(noted.filter(|partition| active.contains_key(partition)));
        partitions.retain(|partition| round.topics.contains(&partition.topic));

        let mut histories = BTreeMap::new();
        self.decisions.clear();
        for partition in partitions {
            let pair = self.offset_pair(partition, round);
            let usage = usages.get(&partition.topic).copied().unwrap_or(other_usage);
            let mut history = self.histories.get(partition).copied().unwrap_or_default();

            let decision = match active.get(partition) {
                _ if self.sender.offsets.unstable.contains(partition) => {
                    OffsetDecision::deferred(OffsetState::Unstable)
                }
                Some(ends) => pair.decide(*ends, usage, &mut history),
                None if usage == ReceiverUse::Members => {
                    OffsetDecision::deferred(OffsetState::Moved)
                }
                None if !round.translates_offsets => {
                    OffsetDecision::deferred(OffsetState::NotMirrored)
                }
                None if pair.sender.is_none() => {
                    OffsetDecision::deferred(OffsetState::Unattributed)
                }
                None => continue,
            };

            histories.insert(partition.clone(), history);
            self.decisions.insert(partition.clone(), decision);
        }
        self.histories = histories;
    }

    /// Collects the input of the offset rule for one partition.
    fn offset_pair(&self, partition: &TopicPartition, round: &RoundContext) -> OffsetPair<'_> {
        let note = self.notes.as_ref().and_then(|notes| notes.get(partition));
        let share =
            self.sender.offsets.share_lags.get(partition).zip(round.ends_before.get(partition));

        OffsetPair {
            sender: self.sender.offsets.commits.get(partition),
            receiver: self.receiver.offsets.commits.get(partition),
            stored_author: self
                .receiver
                .authors
                .as_ref()
                .and_then(|authors| authors.get(partition).copied()),
            note: note.and_then(|note| OffsetNote::decode(note, round.direction)),
            share: share.map(|(&lag, &end_before)| ShareLag { lag, end_before }),
        }
    }

    /// Returns whether the group's members at the receiver block the mirror's commits. A
    /// coordinator that stores no authors accepts no outside commit while a group has members.
    pub(super) fn is_locked_by_members(&self) -> bool {
        self.receiver.authors.is_none() && self.receiver.members.count() > 0
    }
}

/// Returns whether the error is a failed authorization on a group, a topic or the cluster.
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
        let mut group = TrackedGroup::default();
        for (offset, is_committing) in [(1, false), (2, true), (2, false)] {
            group.begin_round();
            let partition = TopicPartition::new("t", PartitionIndex(0));
            group.sender.offsets.commits.insert(partition, (Offset(offset), String::new()));
            assert_eq!(group.is_committing(&["t".to_owned()].into()), is_committing);
        }
    }
}
