//! The startup state of a core: the logs found on disk, what the data directory may have lost, and
//! the groups that metadata updates wait for.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use corelog_base::{
    EntryKind, GroupId, LogIndex, Monotonic, NodeId, RaftMember, TimestampMs, TopicId,
};
use corelog_cluster::{Durability, MetadataImage};
use corelog_consensus::Configuration;
use corelog_log::{Checkpoint, RestoredGroup};
use corelog_rt::Notify;

use super::start_case::{DirectoryState, ScannedLog, StartCase, StartFacts};
use crate::api::PartitionKey;
use crate::replica::{AckedDurability, RestoredPartition};
use crate::step::job::RemoveReplicaJob;

/// A log that the startup scan has found, and that no replica has taken yet.
struct StashedLog {
    restored: RestoredGroup,
    /// The log's producer state, computed when it is first requested.
    checkpoint: Option<Checkpoint>,
}

/// The groups that must start before a metadata update counts as applied on this core.
struct PendingStarts {
    groups: BTreeSet<GroupId>,
    /// The time at which the update stops waiting. `None` waits indefinitely.
    deadline: Option<Monotonic>,
}

/// The kinds of data that the data directory may have lost before this start.
#[derive(Clone, Copy, Default)]
pub(crate) struct DirectoryLoss {
    /// The scan lost journal frames that may have named groups. So a group that it did not find
    /// can't be treated as new.
    pub(crate) group_names: bool,
    /// The directory replaces a lost one (see `BrokerSetup`) or is a restored backup, so all its
    /// replicas have lost their state.
    pub(crate) all_state: bool,
    /// The directory is a restored backup, so any core may have forked logs.
    pub(crate) is_restored: bool,
    /// The power has failed, so unflushed records may be lost. See `BrokerSetup`.
    pub(crate) unflushed_records: bool,
    /// The process has crashed, so records that were only in memory may be lost.
    pub(crate) unwritten_records: bool,
    /// The number of terms that an only replica skips, because the directory is a copy and its
    /// original may have used them. 0 in an original.
    pub(crate) skipped_terms: u64,
}

/// Tracks the startup of a core. It holds the logs found on disk until the metadata is current,
/// decides how each replica starts, and records which groups each metadata update still waits for.
pub(crate) struct BootState {
    /// The voters of the metadata group, as known when this node started.
    pub(crate) metadata_voters: Vec<RaftMember>,
    /// The non-voting replicas of the metadata group, as known when this node started.
    pub(crate) metadata_learners: Vec<RaftMember>,
    directory_loss: DirectoryLoss,
    /// The logs that the startup scan has found for this core, until the metadata assigns them to
    /// replicas.
    stashed: BTreeMap<GroupId, StashedLog>,
    /// The logs that have lost their state and are marked as forked, until they are started or set
    /// aside.
    pub(crate) forked: BTreeSet<GroupId>,
    /// Whether the metadata log shows that the cluster has other nodes.
    pub(crate) has_peers_by_log: bool,
    /// The topics that acknowledged before flushing in any version of the metadata that this start
    /// has read. Only filled after a power loss.
    unflushed_topics: BTreeSet<TopicId>,
    /// The first replica id that was unassigned when startup completed. Replicas from this id on
    /// are not affected by what the directory has lost.
    ///
    /// `None` until the metadata is known up to an entry of its current leader, and the replicas
    /// are started.
    first_new_replica_id: Option<u64>,
    /// The groups that each metadata update still waits for, by the update's version.
    pending_starts: BTreeMap<u64, PendingStarts>,
    /// Notified when startup is complete and no metadata update waits for a group.
    pub(crate) became_ready: Notify,
}

impl BootState {
    pub(crate) fn new(
        metadata_voters: Vec<RaftMember>,
        metadata_learners: Vec<RaftMember>,
        directory_loss: DirectoryLoss,
    ) -> Self {
        Self {
            metadata_voters,
            metadata_learners,
            directory_loss,
            stashed: BTreeMap::new(),
            forked: BTreeSet::new(),
            has_peers_by_log: false,
            unflushed_topics: BTreeSet::new(),
            first_new_replica_id: None,
            pending_starts: BTreeMap::new(),
            became_ready: Notify::new(),
        }
    }

    /// Returns the number of terms that a partition's only replica skips at this start.
    pub(crate) fn skipped_terms(&self) -> u64 {
        self.directory_loss.skipped_terms
    }

    /// Holds the partition logs that the startup scan has found, until the metadata assigns them to
    /// replicas.
    pub(crate) fn stash(&mut self, logs: Vec<RestoredGroup>) {
        for restored in logs {
            self.stashed.insert(restored.group, StashedLog { restored, checkpoint: None });
        }
        self.stashed.remove(&GroupId::METADATA);
    }

    /// Returns the logs found at startup that no replica has taken yet.
    pub(crate) fn stashed_logs(&self) -> impl Iterator<Item = &RestoredGroup> {
        self.stashed.values().map(|stashed| &stashed.restored)
    }

    /// Whether a log has lost its state, at this start or at an earlier one.
    pub(crate) fn has_lost_state(&self, restored: &RestoredGroup) -> bool {
        self.directory_loss.all_state || restored.has_lost_state
    }

    /// Removes and returns the log that the startup scan has found for a group.
    pub(crate) fn take_stashed(&mut self, group: GroupId) -> Option<RestoredGroup> {
        self.stashed.remove(&group).map(|stashed| stashed.restored)
    }

    /// Returns the producer state of a group whose replica has not started yet. The log needs it
    /// because it may already settle the group's committed entries, and the next start doesn't read
    /// settled entries.
    pub(crate) fn stashed_checkpoint(
        &mut self,
        group: GroupId,
        now: TimestampMs,
    ) -> Option<Checkpoint> {
        let StashedLog { restored, checkpoint } = self.stashed.get_mut(&group)?;

        // If unflushed records were lost, the next start detects that by itself.
        let durability = match replica_count_in_log(restored) {
            Some(2..) => AckedDurability::OnOtherReplicas,
            _ => AckedDurability::Local,
        };

        let checkpoint = checkpoint.get_or_insert_with(|| {
            RestoredPartition::from_log(restored, durability, now).checkpoint()
        });
        Some(checkpoint.clone())
    }

    /// Records that the data directory is a restored backup, which may lack this node's latest
    /// votes and acknowledgements.
    pub(crate) fn mark_restored_backup(&mut self) {
        self.directory_loss.all_state = true;
        self.directory_loss.is_restored = true;
    }

    /// Whether forked logs may still occupy the partition directories that other replicas need.
    /// This is possible only while a restored backup starts.
    pub(crate) fn may_have_stray_forks(&self) -> bool {
        self.directory_loss.is_restored && !self.is_complete()
    }

    /// Returns the groups whose forked logs no replica has taken.
    pub(crate) fn stray_forks(&self) -> impl Iterator<Item = GroupId> {
        self.forked.iter().copied().filter(|group| self.stashed.contains_key(group))
    }

    /// Whether other nodes had replicas of the metadata when this node started.
    pub(crate) fn has_peers(&self) -> bool {
        self.has_peers_by_log || self.metadata_voters.len() + self.metadata_learners.len() > 1
    }

    /// Whether this core has caught up with the metadata and started its replicas.
    pub(crate) fn is_complete(&self) -> bool {
        self.first_new_replica_id.is_some()
    }

    /// Records which of `topics` acknowledge before flushing, according to `image`. Called while
    /// the metadata is replayed. Does nothing unless the power has failed.
    pub(crate) fn record_unflushed_topics(
        &mut self,
        image: &MetadataImage,
        topics: impl Iterator<Item = TopicId>,
    ) {
        if !self.directory_loss.unflushed_records {
            return;
        }

        for topic in topics {
            if image.topic_settings(topic).durability != Durability::Disk {
                self.unflushed_topics.insert(topic);
            }
        }
    }

    /// Returns a log to the stash because it belongs to another replica. [`BootState::complete`]
    /// then has its files removed.
    pub(crate) fn restash(&mut self, restored: RestoredGroup) {
        self.stash(vec![restored]);
    }

    /// Returns what the data directory may have lost while it held this replica of `topic`.
    pub(crate) fn directory_state(&self, replica_id: u64, topic: TopicId) -> DirectoryState {
        // A replica that was assigned after startup had nothing to lose.
        if let Some(first_new) = self.first_new_replica_id
            && replica_id >= first_new
        {
            return DirectoryState::Intact;
        }
        if self.directory_loss.all_state {
            return DirectoryState::LostState;
        }

        let has_lost_names = self.directory_loss.group_names;
        let is_unflushed = self.unflushed_topics.contains(&topic);
        match (has_lost_names, is_unflushed) {
            (true, true) => DirectoryState::UnflushedAndLostNames,
            (true, false) => DirectoryState::LostNames,
            (false, true) => DirectoryState::Unflushed,
            (false, false) => DirectoryState::Intact,
        }
    }

    /// Whether the end of the previous process may have lost records that an only replica has
    /// acknowledged with this durability.
    pub(crate) fn may_have_lost_tail(&self, durability: Durability) -> bool {
        #[cfg(debug_assertions)]
        if corelog_log::planted::is_enabled(corelog_log::planted::PlantedBug::AssumesLostTail) {
            return durability != Durability::Disk;
        }

        match durability {
            Durability::Disk => false,
            Durability::Written => self.directory_loss.unflushed_records,
            Durability::Memory => self.directory_loss.unwritten_records,
        }
    }

    /// Decides how a replica starts, from its log and the state of the data directory.
    /// `replica_count` counts all replicas of the partition.
    pub(crate) fn start_case(
        &self,
        replica_id: u64,
        topic: TopicId,
        restored: Option<&RestoredGroup>,
        replica_count: usize,
    ) -> StartCase {
        let facts = StartFacts {
            log: match restored {
                None => ScannedLog::Missing,
                Some(restored) if !restored.corruption.is_empty() => ScannedLog::Corrupt,
                Some(restored) if restored.has_lost_state => ScannedLog::Recovering,
                Some(_) => ScannedLog::Valid,
            },
            directory: self.directory_state(replica_id, topic),
            is_only_replica: replica_count == 1,
        };
        facts.start_case()
    }

    /// Whether startup is complete, and no metadata update waits for a group to start.
    pub(crate) fn is_ready(&self) -> bool {
        self.is_complete() && self.pending_starts.is_empty()
    }

    /// Notifies `became_ready` if the core is ready.
    pub(crate) fn notify_if_ready(&self) {
        if self.is_ready() {
            self.became_ready.notify();
        }
    }

    /// Completes startup now that the metadata is current. Returns the jobs that remove leftover
    /// logs.
    ///
    /// Group ids are never reused. So a stashed group whose id has been assigned was deleted or has
    /// left this node, and its files are removed. A log whose id the metadata has never assigned is
    /// kept and reported.
    pub(crate) fn complete(&mut self, image: &MetadataImage) -> Vec<RemoveReplicaJob> {
        self.first_new_replica_id.get_or_insert(image.next_replica());

        let mut removals = Vec::new();
        for (group, stashed) in std::mem::take(&mut self.stashed) {
            let RestoredGroup { topic, partition, .. } = stashed.restored;

            // Forked logs are removed too, because the cluster will assign their ids again.
            if group < image.next_group() || self.forked.contains(&group) {
                let key = PartitionKey { topic, partition };
                removals.push(RemoveReplicaJob::new(group, key));
            } else {
                tracing::warn!(
                    topic_id = %topic,
                    %partition,
                    "this partition is not in the metadata: its files are kept"
                );
                self.stashed.insert(group, stashed);
            }
        }

        removals
    }

    /// Makes the metadata update `version` wait until `groups` have started, or until `deadline`.
    /// During startup the deadline is ignored, because those groups don't depend on other nodes.
    pub(crate) fn wait_for_groups(
        &mut self,
        version: u64,
        groups: BTreeSet<GroupId>,
        deadline: Monotonic,
    ) {
        let deadline = self.is_complete().then_some(deadline);
        self.pending_starts.insert(version, PendingStarts { groups, deadline });
    }

    /// Removes the metadata updates whose deadline has passed before all their groups started, and
    /// returns their versions.
    pub(crate) fn take_overdue_updates(&mut self, now: Monotonic) -> Vec<u64> {
        let overdue: Vec<u64> = self
            .pending_starts
            .iter()
            .filter(|(_, pending)| pending.deadline.is_some_and(|deadline| deadline <= now))
            .map(|(version, _)| *version)
            .collect();

        self.pending_starts.retain(|version, _| !overdue.contains(version));
        overdue
    }

    /// Records that a group has started. Returns the versions of the metadata updates that now wait
    /// for no group.
    pub(crate) fn mark_group_started(&mut self, group: GroupId) -> Vec<u64> {
        let mut finished_versions = Vec::new();
        self.pending_starts.retain(|version, pending| {
            pending.groups.remove(&group);
            if pending.groups.is_empty() {
                finished_versions.push(*version);
            }
            !pending.groups.is_empty()
        });
        finished_versions
    }
}

/// Returns the latest Raft configuration of a log, ignoring entries after the index `through`.
/// Returns `None` if the members have never changed.
pub(crate) fn configuration_in_log(
    restored: &RestoredGroup,
    through: LogIndex,
) -> Option<Configuration> {
    let changes = restored
        .entries
        .iter()
        .filter(|entry| entry.kind == EntryKind::Members && entry.index <= through);
    let stored = restored.members.iter().map(|(index, data)| (*index, data));

    let (_, last) = changes
        .map(|entry| (entry.index, &entry.data))
        .chain(stored)
        .max_by_key(|(index, _)| *index)?;
    Configuration::from_entry_data(last)
}

/// Returns the number of a group's members according to its log, or `None` if the log has no
/// configuration. Any uncommitted change may take effect, so the largest count is returned.
pub(crate) fn replica_count_in_log(restored: &RestoredGroup) -> Option<usize> {
    max_over_configurations(restored, |configuration| configuration.members().len())
}

/// Returns how many replicas on nodes other than `node` may be voters according to a log, or 0 if
/// the log has no configuration.
pub(crate) fn remote_voter_count(restored: &RestoredGroup, node: NodeId) -> usize {
    let count = max_over_configurations(restored, |configuration| {
        let voters = configuration.voters.iter().chain(&configuration.outgoing_voters);
        voters.filter(|voter| voter.node != node).count()
    });
    count.unwrap_or(0)
}

/// Returns the maximum of `count` over a log's last committed configuration and all uncommitted
/// ones.
fn max_over_configurations(
    restored: &RestoredGroup,
    count: impl Fn(&Configuration) -> usize,
) -> Option<usize> {
    let count_in = |members: &Bytes| {
        Configuration::from_entry_data(members).map(|configuration| count(&configuration))
    };

    let mut count_max = restored.members.as_ref().and_then(|(_, encoded)| count_in(encoded));
    let changes = restored.entries.iter().filter(|entry| entry.kind == EntryKind::Members);
    for change in changes {
        count_max = if change.index <= restored.hard_state.commit {
            count_in(&change.data)
        } else {
            count_max.max(count_in(&change.data))
        };
    }

    count_max
}

#[cfg(test)]
mod tests {
    use corelog_base::{LogEntry, LogIndex, Offset, PartitionIndex, Term};

    use super::*;
    use crate::metadata::empty_log;

    /// A core must not serve without a log, even if reading that log takes minutes.
    #[test]
    fn a_start_waits_for_its_groups_and_a_change_only_for_a_while() {
        let mut boot = BootState::new(Vec::new(), Vec::new(), DirectoryLoss::default());
        let soon = Monotonic(10);
        let late = Monotonic(u64::MAX);
        let wait = |boot: &mut BootState, version, group| {
            boot.wait_for_groups(version, BTreeSet::from([GroupId(group)]), soon);
        };

        wait(&mut boot, 1, 7);
        boot.complete(&MetadataImage::default());
        wait(&mut boot, 2, 8);

        assert_eq!(boot.take_overdue_updates(late), [2]);
        assert!(!boot.is_ready());

        assert_eq!(boot.mark_group_started(GroupId(7)), [1]);
        assert!(boot.is_ready());
    }

    /// A partition with one replica may have gained others just before this node was killed.
    #[test]
    fn a_log_shows_how_many_replicas_there_may_be() {
        let member = |id| RaftMember { node: NodeId(1), id };
        let change = |index, count| LogEntry {
            index: LogIndex(index),
            kind: EntryKind::Members,
            data: Configuration {
                voters: (1..=count).map(member).collect(),
                ..Configuration::default()
            }
            .encode(),
            term: Term(1),
            base_offset: Offset(0),
            next_offset: Offset(0),
        };

        let check = |commit, settled: Option<u64>, changes: &[LogEntry], expected| {
            let key = PartitionKey { topic: TopicId([7; 16]), partition: PartitionIndex(0) };
            let mut restored = empty_log(GroupId(7), key, Term(1));
            restored.members = settled.map(|count| (LogIndex(1), change(1, count).data));
            restored.entries = changes.to_vec();
            restored.hard_state.commit = LogIndex(commit);
            assert_eq!(replica_count_in_log(&restored), expected);
        };

        check(0, None, &[], None);
        check(0, Some(2), &[], Some(2));
        check(3, None, &[change(5, 3)], Some(3));
        check(3, Some(1), &[change(5, 3), change(6, 2)], Some(3));
        check(6, Some(3), &[change(5, 3), change(6, 1)], Some(1));
        check(5, Some(3), &[change(5, 1), change(6, 2)], Some(2));
    }
}
