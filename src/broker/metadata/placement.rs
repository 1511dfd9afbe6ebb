//! Creates the replicas that the image assigns to this core. Startup and topic creation use the
//! same path.

use corelog_base::{
    GroupId, GroupTableKey, HardState, LogIndex, LogStart, Offset, ProducerId, RaftMember, Term,
    TimestampMs, TopicId,
};
use corelog_cluster::{
    CleanupPolicy, Durability, MetadataImage, PartitionRegistration, TopicSettings,
};
use corelog_consensus::{
    Configuration, ConsensusInput, GroupSpec, RestoredRaftState, StateLoss, TargetConfiguration,
};
use corelog_log::{
    CompactionConfig, GroupConfig, JournalId, LogPosition, RECOVERY_TERM_MIN, RestoredGroup,
};

use super::BootState;
use super::{DeletedTopics, remote_voter_count, replica_count_in_log};
use crate::api::PartitionKey;
use crate::replica::core_env::CoreEnv;
use crate::replica::{AckedDurability, Replica, ReplicaAssignment, RestoredPartition};
use crate::step::effects::Effects;

/// The metadata's description of a partition replica that is assigned to this core.
pub(crate) struct ReplicaPlacement {
    pub(crate) group: GroupId,
    pub(crate) key: PartitionKey,
    /// The member of the Raft group that is on this node.
    pub(crate) local_member: RaftMember,
    /// The partition's replicas, with the preferred leader first. During a move, the local replica
    /// may not be among them.
    pub(crate) replicas: Vec<RaftMember>,
    /// The target configuration, while the partition is being reassigned.
    pub(crate) target: Option<TargetConfiguration>,
    /// All replicas on other nodes that may be members now.
    pub(crate) remote_members: Vec<RaftMember>,
    /// The id that this replica had before a forced reconfiguration made it the only voter: see
    /// [`PartitionRegistration::forced_successor`].
    id_before_recovery: Option<u64>,
}

impl ReplicaPlacement {
    /// Returns the placement of a partition's local replica, or `None` if the partition has no
    /// replica on this core.
    pub(crate) fn new(
        topic: TopicId,
        partition: &PartitionRegistration,
        env: &CoreEnv,
    ) -> Option<Self> {
        let local_member = partition.members().find(|member| member.node == env.node)?;
        if !env.owns(partition.group) {
            return None;
        }

        let target = partition.moving.as_ref().map(|moving| TargetConfiguration {
            voters: moving.target.clone(),
            learners: Vec::new(),
            epoch: moving.epoch,
        });
        let id_before_recovery = if partition.forced_successor(env.node).is_some() {
            partition.replicas.iter().find(|member| member.node == env.node).map(|member| member.id)
        } else {
            None
        };

        Some(Self {
            group: partition.group,
            key: PartitionKey { topic, partition: partition.index },
            local_member: *local_member,
            replicas: partition.replicas.clone(),
            target,
            remote_members: partition
                .members()
                .filter(|member| *member != local_member)
                .copied()
                .collect(),
            id_before_recovery,
        })
    }

    /// Whether a log found on disk belongs to another replica. Either the partition has left this
    /// node and come back, or a fork has used its group id.
    pub(crate) fn is_foreign_log(&self, restored: &RestoredGroup) -> bool {
        let is_same_partition =
            restored.topic == self.key.topic && restored.partition == self.key.partition;
        // Replica id 0 means that the log has no id, and matches any replica.
        let is_same_replica = restored.replica == 0
            || restored.replica == self.local_member.id
            || Some(restored.replica) == self.id_before_recovery;

        !is_same_partition || !is_same_replica
    }

    /// Whether a forced reconfiguration has chosen this replica to continue as the only voter,
    /// under a new id.
    pub(crate) fn is_survivor(&self) -> bool {
        self.id_before_recovery.is_some()
    }

    /// Returns the reassignment target, if `replica_id` is the local replica according to the
    /// metadata.
    ///
    /// Any other replica has been given up by its group. With a target, it would send its log to
    /// the members that have continued without it.
    pub(crate) fn target_for(&self, replica_id: u64) -> Option<TargetConfiguration> {
        if replica_id != self.local_member.id {
            return None;
        }

        self.target.clone()
    }

    /// Returns the members with which consensus creates the partition's Raft group.
    pub(crate) fn group_spec(&self) -> GroupSpec {
        GroupSpec {
            group: self.group,
            replica_id: self.local_member.id,
            voters: self.replicas.clone(),
            learners: Vec::new(),
        }
    }

    /// Returns the number of replicas according to the log or the metadata, whichever is larger.
    /// Returns 1 for a corrupt replica that is the only voter, because no leader would ever send it
    /// the lost records.
    pub(crate) fn replica_count(&self, restored: Option<&RestoredGroup>) -> usize {
        if restored.is_some_and(|restored| self.is_corrupt_sole_voter(restored)) {
            return 1;
        }

        let count_in_log = restored.and_then(replica_count_in_log);
        count_in_log.unwrap_or(0).max(1 + self.remote_members.len())
    }

    /// Whether this replica's log is corrupt, and no other replica is a voter.
    fn is_corrupt_sole_voter(&self, restored: &RestoredGroup) -> bool {
        if restored.corruption.is_empty() || !self.is_sole_replica() {
            return false;
        }

        // A lost entry after the settled end may have made others voters. In that case they have
        // every record, and need this replica's vote to lead.
        let is_settled = restored.corruption.iter().all(|lost| lost.last <= restored.settled.index);
        // The log may end before a membership change that has finished by now.
        self.remote_members.is_empty()
            || is_settled && remote_voter_count(restored, self.local_member.node) == 0
    }

    /// Whether the metadata lists only the local replica, not counting replicas that are being
    /// added.
    pub(crate) fn is_sole_replica(&self) -> bool {
        matches!(self.replicas[..], [only] if only.node == self.local_member.node)
    }
}

/// Returns the placements of a topic's replicas on this core.
pub(crate) fn local_placements(
    image: &MetadataImage,
    topic: TopicId,
    env: &CoreEnv,
) -> Vec<ReplicaPlacement> {
    image
        .topic(topic)
        .into_iter()
        .flat_map(|topic| topic.partitions())
        .filter_map(|partition| ReplicaPlacement::new(topic, partition, env))
        .collect()
}

/// Builds a replica from its restored log, or creates an empty log for it. The replica may have
/// failed already: see [`Replica::check_health`].
pub(crate) fn open_replica(
    placement: &ReplicaPlacement,
    restored: Option<&RestoredGroup>,
    state_loss: StateLoss,
    image: &MetadataImage,
    deleted: &DeletedTopics,
    env: &CoreEnv,
) -> Replica {
    let ReplicaPlacement { group, key, local_member, .. } = placement;
    let assignment = ReplicaAssignment {
        group: *group,
        key: *key,
        replica_id: local_member.id,
        replica_count: u32::try_from(placement.replica_count(restored))
            .expect("a group has few members"),
        settings: image.topic_settings(key.topic),
        offset_floor: image.offset_floor(key.topic, key.partition),
    };

    let config = log_config(&assignment);
    let log = &env.log;
    let state = match restored {
        Some(restored) => {
            log.configure(*group, config);
            // The caller reports a tail that an only replica may have lost.
            let durability = if assignment.is_sole_replica() {
                AckedDurability::Local
            } else {
                AckedDurability::OnOtherReplicas
            };
            RestoredPartition::from_log(restored, durability, log.timestamp_now())
        }
        None => {
            let is_lost = state_loss == StateLoss::Everything;
            let created = if is_lost {
                log.create_corrupt_group(*group, key.topic, key.partition)
            } else {
                log.create_group(*group, key.topic, key.partition, config)
            };
            let failure = match created {
                Err(error) => Some(error.to_string()),
                Ok(_) if is_lost => {
                    Some("its journal is corrupt and no longer names it".to_owned())
                }
                Ok(_) => None,
            };

            let name = image.topic(key.topic).map_or("", |topic| &topic.name);
            RestoredPartition::without_files(deleted.new_partition(name), failure)
        }
    };

    if let Some(topic) = image.topic(key.topic) {
        log.set_name(*group, format!("{}-{}", topic.name, key.partition));
    }

    // A log without an id matches any replica, even a later one to which a recovery has given
    // another history. So record the id. The log of a survivor gets its new id with the forced
    // configuration instead.
    if restored.is_none() || !placement.is_survivor() {
        log.set_replica(*group, local_member.id);
    }
    if state_loss == StateLoss::Votes {
        log.set_lost_state(*group, true);
    }

    let log_key = log.slot(*group).map_or(GroupTableKey::Id(*group), GroupTableKey::Slot);
    let mut replica = Replica::new(assignment, state, log_key);
    replica.limit_forgotten_producers(ProducerId(image.next_producer()));
    replica
}

/// Derives a term from the wall clock that is above any term that a group has reached, whatever is
/// left of the group.
///
/// This works because a group uses less than one term per second. It may not hold soon after the
/// group's last recovery, because candidates skip terms. Seconds count from 2024, so that they fit
/// a leader epoch. Version 0.1.0 counted the minutes since 1970, which are fewer by now.
fn term_from_clock(now: TimestampMs) -> Term {
    /// The Unix time of 2024-01-01T00:00:00Z.
    const SECONDS_UNTIL_2024: i64 = 1_704_067_200;
    /// The highest term that a clock can yield. It leaves terms for later elections, even if the
    /// clock is decades ahead.
    const TERM_MAX: i64 = i32::MAX as i64 - (1 << 24);

    let seconds_since_2024 = now.0 / 1_000 - SECONDS_UNTIL_2024;
    let minutes_since_1970 = now.0 / 60_000;
    let term = seconds_since_2024.max(minutes_since_1970);
    Term(term.clamp(0, TERM_MAX).unsigned_abs())
}

/// Returns the term in which a group continues without its lost replicas. It allows for the terms
/// that those replicas may have skipped since `last_known`. Whatever the clock shows, it is high
/// enough to mark the log as recovered, which protects the kept logs of those replicas.
pub(crate) fn recovery_term(now: TimestampMs, last_known: Term) -> Term {
    let after_skips = Term(last_known.0 + corelog_consensus::SKIPPED_TERMS_MAX);
    term_from_clock(now).max(after_skips).max(RECOVERY_TERM_MIN)
}

/// Returns the term in which a partition's only replica leads while it is read only.
///
/// Other nodes ignore a leader whose term is older than one that they remember. A log that has lost
/// its end may have lost later terms with it, so it takes a term from the clock. Any other replica
/// keeps its term, because it may take writes in that term again: after it has given up its corrupt
/// batches, or after a restart if its log could not be created.
pub(crate) fn read_only_term(
    now: TimestampMs,
    restored: Option<&RestoredGroup>,
    state_loss: StateLoss,
) -> Term {
    let stored = restored.map_or(Term(0), |restored| restored.hard_state.term);
    let has_lost_end = match restored {
        Some(restored) => restored.corruption.iter().any(|range| range.last == LogIndex(u64::MAX)),
        None => state_loss == StateLoss::Everything,
    };

    if has_lost_end { recovery_term(now, stored) } else { stored }
}

/// Returns the restored state of a log that has a term and no entries.
pub(crate) fn empty_log(group: GroupId, key: PartitionKey, term: Term) -> RestoredGroup {
    RestoredGroup {
        group,
        topic: key.topic,
        partition: key.partition,
        journal: JournalId(0),
        hard_state: HardState { term, ..HardState::default() },
        start: LogStart::default(),
        settled: LogPosition::default(),
        entries: Vec::new(),
        terms: Vec::new(),
        checkpoint: None,
        corruption: Vec::new(),
        has_lost_state: false,
        replica: 0,
        members: None,
        settled_log_start: Offset(0),
        settled_compaction_bound: Offset(0),
    }
}

/// Queues the consensus inputs that start a group's Raft engine.
///
/// An only member campaigns at once, and so does the preferred leader of a new group. A restored
/// replica waits, because its group may have a leader already.
pub(crate) fn create_raft_group(
    spec: GroupSpec,
    target: Option<TargetConfiguration>,
    restored_log: Option<&RestoredGroup>,
    state_loss: StateLoss,
    image: &MetadataImage,
    boot: &mut BootState,
    effects: &mut Effects,
) {
    let group = spec.group;
    let replica_id = spec.replica_id;

    let stored_state = match restored_log {
        None => RestoredRaftState::default(),
        // The log's entries are unusable. Keep only the hard state and the members.
        Some(log) if state_loss == StateLoss::Everything => RestoredRaftState {
            hard_state: log.hard_state,
            configuration_entry: log.members.clone(),
            ..RestoredRaftState::default()
        },
        Some(log) => raft_state_of(log),
    };
    let mut restored = RestoredRaftState {
        state_loss,
        is_forked: boot.forked.remove(&group),
        may_be_outdated: restored_log.is_some(),
        ..stored_state
    };

    let preferred = spec.voters.iter().min_by_key(|voter| image.is_in_maintenance(voter.node));
    let is_preferred = preferred.is_some_and(|first| first.id == replica_id);
    let configuration = restored
        .configuration_entry
        .as_ref()
        .and_then(|(_, encoded)| Configuration::from_entry_data(encoded));
    let (members, voters) = match configuration {
        Some(configuration) => (
            configuration.members(),
            [configuration.voters, configuration.outgoing_voters].concat(),
        ),
        None => (spec.voters.clone(), spec.voters.clone()),
    };
    let is_only_member = members.len() == 1 && members[0].id == replica_id;
    let is_only_voter = matches!(voters[..], [only] if only.id == replica_id);
    let is_new = restored_log.is_none() && state_loss == StateLoss::Nothing;

    // A consumer finds that its offset was given again only if the leader epoch is higher than any
    // that it has seen. Groups with several voters skip terms in their elections.
    if is_only_voter && restored_log.is_some() && group != GroupId::METADATA {
        restored.hard_state.term.0 += boot.skipped_terms();
    }

    let inputs = &mut effects.consensus_inputs;
    inputs.push(ConsensusInput::Create { spec, restored });
    if is_only_member || (is_preferred && is_new) {
        inputs.push(ConsensusInput::Campaign { group });
    }
    if let Some(target) = target {
        inputs.push(ConsensusInput::TargetConfiguration { group, target });
    }
}

/// Converts a restored log into the state from which consensus starts.
fn raft_state_of(restored: &RestoredGroup) -> RestoredRaftState {
    RestoredRaftState {
        hard_state: restored.hard_state,
        start: restored.start,
        settled_index: restored.settled.index,
        settled_term: restored.settled.term,
        settled_offset: restored.settled.next_offset,
        entries: restored.entries.clone(),
        term_starts: restored.terms.iter().map(|start| (start.index, start.term)).collect(),
        configuration_entry: restored.members.clone(),
        ..RestoredRaftState::default()
    }
}

/// Creates the empty metadata log in a new data directory.
///
/// # Panics
/// If the log can't be created.
pub(crate) fn create_metadata_log(env: &CoreEnv) {
    let config = GroupConfig { retention_age: None, ..GroupConfig::default() };

    let log = &env.log;
    let created =
        log.create_group(GroupId::METADATA, TopicId::METADATA, Default::default(), config);
    created.unwrap_or_else(|error| panic!("cannot create the metadata log: {error}"));
}

/// Returns the log configuration for a replica.
///
/// If the partition has other replicas, the durability `memory` is raised to `written`. They rely
/// on this replica to keep what it has acknowledged when its process is killed.
pub(crate) fn log_config(assignment: &ReplicaAssignment) -> GroupConfig {
    let mut config = group_config(&assignment.settings);
    if !assignment.is_sole_replica() && config.durability == corelog_log::Durability::Memory {
        config.durability = corelog_log::Durability::Written;
    }
    config
}

/// Converts a topic's settings into the configuration of its logs.
fn group_config(settings: &TopicSettings) -> GroupConfig {
    let CleanupPolicy { delete, compact } = settings.cleanup;
    let mut config = GroupConfig {
        durability: match settings.durability {
            Durability::Disk => corelog_log::Durability::Disk,
            Durability::Written => corelog_log::Durability::Written,
            Durability::Memory => corelog_log::Durability::Memory,
        },
        segment_bytes_max: settings.segment_bytes,
        segment_age_max: settings.segment_age,
        retention_bytes: None,
        retention_age: None,
        compaction: None,
    };

    // Without the `delete` policy, records are kept whatever their age and size.
    if delete {
        config.retention_bytes = settings.retention_bytes;
        config.retention_age = settings.retention_age;
    }

    if compact {
        let compaction = settings.compaction;
        config.compaction = Some(CompactionConfig {
            lag_min: compaction.lag_min,
            lag_max: compaction.lag_max,
            dirty_ppm_min: compaction.dirty_ppm_min,
            delete_retention: compaction.delete_retention,
        });

        // Only sealed segments are compacted, so a segment must roll within the maximum lag.
        if let Some(lag_max) = compaction.lag_max {
            config.segment_age_max = settings.segment_age.min(lag_max);
        }
    }

    config
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_recovery_is_recognized_by_its_term_although_the_clock_was_reset() {
        assert_eq!(recovery_term(TimestampMs(0), Term(5)), RECOVERY_TERM_MIN);
    }
    use corelog_base::{NodeId, PartitionIndex};
    use corelog_cluster::MetadataImage;
    use corelog_log::CorruptRange;

    #[test]
    fn a_replica_that_was_given_up_gets_no_target() {
        let member = |id| RaftMember { node: NodeId(1), id };
        let target =
            TargetConfiguration { voters: vec![member(101)], ..TargetConfiguration::default() };
        let placement = ReplicaPlacement {
            group: GroupId(7),
            key: PartitionKey { topic: TopicId([1; 16]), partition: PartitionIndex(0) },
            local_member: member(101),
            replicas: Vec::new(),
            target: Some(target.clone()),
            remote_members: Vec::new(),
            id_before_recovery: None,
        };

        assert_eq!(placement.target_for(1), None);
        assert_eq!(placement.target_for(101), Some(target));
    }

    /// The replicas that are being added wait for records that no replica has. The intact records
    /// must stay readable.
    #[test]
    fn a_corrupt_replica_is_alone_until_others_have_a_vote() {
        let member = |id: i32| RaftMember { node: NodeId(id), id: u64::from(id.unsigned_abs()) };
        let key = PartitionKey { topic: TopicId([1; 16]), partition: PartitionIndex(0) };
        let mut placement = ReplicaPlacement {
            group: GroupId(7),
            key,
            local_member: member(1),
            replicas: vec![member(1)],
            target: None,
            remote_members: vec![member(2), member(3)],
            id_before_recovery: None,
        };

        let mut restored = empty_log(GroupId(7), key, Term(1));
        restored.settled.index = LogIndex(2);
        let set_members = |restored: &mut RestoredGroup, voters: &[i32], before: &[i32]| {
            let members = |nodes: &[i32]| nodes.iter().copied().map(member).collect();
            let configuration = Configuration {
                voters: members(voters),
                outgoing_voters: members(before),
                learners: vec![member(3)],
                ..Configuration::default()
            };
            restored.members = Some((LogIndex(1), configuration.encode()));
        };

        set_members(&mut restored, &[1], &[]);
        assert_eq!(placement.replica_count(Some(&restored)), 3);

        restored.corruption.push(CorruptRange {
            first: LogIndex(2),
            last: LogIndex(2),
            base_offset: Offset(0),
            next_offset: Offset(1),
        });
        assert_eq!(placement.replica_count(Some(&restored)), 1);

        // Another replica is a voter, or was one before a change that may be unfinished.
        for (voters, before) in [(&[1, 2][..], &[][..]), (&[2], &[1]), (&[2], &[]), (&[1], &[2])] {
            set_members(&mut restored, voters, before);
            assert_eq!(placement.replica_count(Some(&restored)), 3, "{voters:?} {before:?}");
        }

        // The entry that gave others their vote may be lost.
        set_members(&mut restored, &[1], &[]);
        restored.corruption[0].last = LogIndex(u64::MAX);
        assert_eq!(placement.replica_count(Some(&restored)), 3);

        let others = std::mem::take(&mut placement.remote_members);
        assert_eq!(placement.replica_count(Some(&restored)), 1);

        placement.replicas = (1..=3).map(member).collect();
        placement.remote_members = others;
        restored.corruption[0].last = LogIndex(2);
        assert_eq!(placement.replica_count(Some(&restored)), 3);
    }

    #[test]
    fn what_is_only_compacted_is_not_deleted_by_age_or_size() {
        let mut settings = MetadataImage::default().topic_settings(TopicId::ZERO);
        settings.retention_bytes = Some(1);
        let kept = |delete, compact| {
            let cleanup = CleanupPolicy { delete, compact };
            let config = group_config(&TopicSettings { cleanup, ..settings.clone() });
            config.retention_age.is_none() && config.retention_bytes.is_none()
        };

        assert!(kept(false, true));
        assert!(!kept(true, true) && !kept(true, false));
    }

    #[test]
    fn only_a_compacted_topic_is_compacted_and_rolls_by_its_lag() {
        let mut settings = MetadataImage::default().topic_settings(TopicId::ZERO);
        let lag = Duration::from_secs(5);
        settings.compaction.lag_max = Some(lag);

        let config = group_config(&settings);
        assert!(config.compaction.is_none() && config.segment_age_max == settings.segment_age);

        settings.cleanup.compact = true;
        let config = group_config(&settings);
        assert_eq!(config.segment_age_max, lag);
        let compaction = config.compaction.expect("it is compacted");
        assert_eq!(compaction.dirty_ppm_min, 500_000);
        assert_eq!(compaction.delete_retention, Duration::from_secs(86_400));
        assert_eq!((compaction.lag_min, compaction.lag_max), (Duration::ZERO, Some(lag)));
    }
}
