//! The state of one partition's local replica, on the core that owns it.

use corelog_base::{GroupId, GroupTableKey, IdMap, LogIndex, Monotonic, NodeId, Offset};
use corelog_cluster::TopicSettings;
use corelog_partition::Partition;

use super::cx::ReplicaContext;
use super::maintenance::MaintenanceState;
use super::mirror::ReplicaMirroring;
use super::read::PartitionWatches;
use super::recovery::RestoredPartition;
use super::tier::ReplicaTiering;
use super::write::PendingBatches;
use crate::api::{Leadership, PartitionKey, ReplicaTraffic};
use crate::step::open_requests::RequestItemId;
use crate::{Error, Result};

/// The identity and settings of a local replica, from the cluster metadata.
#[derive(Clone, Debug)]
pub(crate) struct ReplicaAssignment {
    /// The partition's Raft group.
    pub(crate) group: GroupId,
    pub(crate) key: PartitionKey,
    /// The local replica's member id in the Raft group.
    pub(crate) replica_id: u64,
    /// The number of the partition's replicas on all nodes.
    pub(crate) replica_count: u32,
    pub(crate) settings: TopicSettings,
    /// The lowest offset that a new record may get. It is 0 unless the partition was recovered.
    pub(crate) offset_floor: Offset,
}

impl ReplicaAssignment {
    /// Returns whether this is the partition's only replica, so that no other can have become
    /// leader.
    pub(crate) fn is_sole_replica(&self) -> bool {
        self.replica_count == 1
    }
}

/// The replicas that one core owns, by Raft group.
pub(crate) type Replicas = IdMap<GroupId, Box<Replica>>;

/// The local replica of one partition: its offsets and producer state, its leadership, and the
/// requests that wait for it.
pub(crate) struct Replica {
    pub(crate) assignment: ReplicaAssignment,
    /// The key of this partition in the core's log.
    pub(super) log_key: GroupTableKey,
    /// The leader and epoch that consensus last reported.
    pub(super) leadership: Leadership,
    /// The last leadership that had a leader, from consensus or from an announcement.
    pub(super) last_known_leadership: Leadership,
    /// The offsets, leader epochs and producer state.
    pub(super) partition: Partition,
    /// The index of the last entry that was applied to `partition`.
    pub(super) applied_index: LogIndex,
    /// The index of the last entry that the restored producer state includes.
    pub(super) checkpoint_index: LogIndex,
    pub(super) health: ReplicaHealth,
    pub(super) batches: PendingBatches,
    /// The DeleteRecords requests that wait for their commit.
    pub(super) pending_trims: Vec<PendingTrim>,
    /// The watches of the consumers that have read to the end. `None` before the first.
    pub(super) watches: Option<Box<PartitionWatches>>,
    /// The time of the last fetch that this replica served as a follower, while that is recent.
    pub(super) last_follower_read: Option<Monotonic>,
    /// The size of all batches that have committed since the replica was opened.
    pub(super) committed_bytes: u64,
    /// Whether a leader transfer is in progress, during which new batches are held.
    pub(super) is_transferring: bool,
    /// The instance number of the coordinator that this partition hosts, if any.
    pub(super) coordinator_instance: Option<u64>,
    pub(super) mirroring: ReplicaMirroring,
    pub(super) tiering: ReplicaTiering,
    pub(crate) maintenance: MaintenanceState,
    /// The counters of batches, records and bytes, for metrics.
    pub(crate) traffic: ReplicaTraffic,
    /// The offset after the last committed batch with records, ignoring transaction markers. `None`
    /// if there was none since the replica started.
    pub(crate) records_end: Option<Offset>,
}

/// A DeleteRecords request that waits until the log start has moved.
pub(super) struct PendingTrim {
    /// The requested log start offset.
    pub(super) start: Offset,
    /// The part of the request that receives the outcome.
    pub(super) item: RequestItemId,
}

/// Whether a replica's storage accepts appends.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ReplicaHealth {
    Healthy,
    /// The replica has failed or is corrupt, for the given reason.
    Failed(String),
}

impl Replica {
    pub(crate) fn new(
        assignment: ReplicaAssignment,
        restored: RestoredPartition,
        log_key: GroupTableKey,
    ) -> Self {
        let mut maintenance = MaintenanceState::new(restored.lost_aborts);
        maintenance.is_log_start_pending = restored.is_log_start_pending;
        maintenance.compaction_bound = restored.compaction_bound;

        Self {
            assignment,
            log_key,
            leadership: Leadership::UNKNOWN,
            last_known_leadership: Leadership::UNKNOWN,
            partition: restored.partition,
            applied_index: restored.applied_index,
            checkpoint_index: restored.checkpoint_index,
            health: restored.failure.map_or(ReplicaHealth::Healthy, ReplicaHealth::Failed),
            batches: PendingBatches::default(),
            pending_trims: Vec::new(),
            watches: None,
            last_follower_read: None,
            committed_bytes: 0,
            is_transferring: false,
            coordinator_instance: None,
            mirroring: ReplicaMirroring::default(),
            tiering: ReplicaTiering::default(),
            maintenance,
            traffic: ReplicaTraffic::default(),
            records_end: None,
        }
    }

    /// Returns the partition's offsets, leader epochs and producer state.
    pub(crate) fn partition(&self) -> &Partition {
        &self.partition
    }

    /// Returns `topic-partition` for log lines, with the topic's id if its name is unknown.
    pub(super) fn partition_label(&self, cx: &ReplicaContext<'_>) -> String {
        let key = self.assignment.key;
        match cx.image.topic(key.topic) {
            Some(topic) => format!("{}-{}", topic.name, key.partition),
            None => format!("{}-{}", key.topic, key.partition),
        }
    }

    /// Returns whether the replica is a healthy leader that has committed an entry of its term.
    pub(crate) fn accepts_appends(&self) -> bool {
        self.partition.is_ready() && self.check_health().is_ok()
    }

    /// Returns whether the replica is a ready leader outside a leader transfer. A transfer waits
    /// until no proposal is in flight.
    pub(super) fn may_propose(&self) -> bool {
        self.accepts_appends() && !self.is_transferring
    }

    /// Returns a `Storage` error if the replica has failed or is corrupt.
    pub(crate) fn check_health(&self) -> Result<()> {
        match &self.health {
            ReplicaHealth::Healthy => Ok(()),
            ReplicaHealth::Failed(reason) => Err(Error::Storage(reason.clone())),
        }
    }

    /// Returns the leader and epoch that consensus last reported. Announcements of other nodes
    /// don't change them.
    pub(crate) fn raft_leadership(&self) -> Leadership {
        self.leadership
    }

    /// Returns the last known leader, with its epoch, even if the partition has no leader now.
    pub(crate) fn last_known_leadership(&self) -> Leadership {
        self.last_known_leadership
    }

    /// Records a leader that another node has announced, unless its epoch is stale. A replica that
    /// has left the Raft group learns of leaders only this way.
    pub(crate) fn record_announced_leader(&mut self, announced: Leadership) {
        if announced.leader.is_some() && announced.epoch >= self.last_known_leadership.epoch {
            self.last_known_leadership = announced;
        }
    }

    /// Returns whether the replica follows a known leader.
    pub(crate) fn is_follower(&self) -> bool {
        self.partition.leading_epoch().is_none() && self.leadership.leader.is_some()
    }

    /// Returns a `NotLeader` error unless the replica leads. The leader need not be ready yet.
    pub(super) fn check_is_leader(&self, local_node: NodeId) -> Result<()> {
        match self.partition.leading_epoch() {
            Some(_) => Ok(()),
            None => Err(self.leadership.not_leader_error(local_node)),
        }
    }
}
