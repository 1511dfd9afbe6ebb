//! The state of one partition's local replica, on the core that owns it.

use corelog_base::{GroupId, IdMap, Key, LogIndex, NodeId, Offset};
use corelog_cluster::TopicSettings;
use corelog_partition::{FetchWaiters, Partition};

use super::append::Batches;
use super::mirror::Feed;
use super::restore::Restored;
use super::upkeep::Upkeep;
use crate::api::{Leadership, PartitionKey, ReplicaTraffic};
use crate::step::visits::ItemId;
use crate::{Error, Result};

/// The identity and settings of a local replica, from the cluster metadata.
#[derive(Clone, Debug)]
pub(crate) struct Assignment/*>ReplicaAssignment*/ {
    /// The partition's Raft group.
    pub(crate) group: GroupId,
    pub(crate) key: PartitionKey,
    /// The local replica's member id in the Raft group.
    pub(crate) me/*>replica_id*/: u64,
    /// The number of the partition's replicas on all nodes.
    pub(crate) replica_count: u32,
    pub(crate) settings: TopicSettings,
}

impl Assignment {
    /// Returns whether this is the partition's only replica, so that no other can have become
    /// leader.
    pub(crate) fn is_lone/*>is_sole_replica*/(&self) -> bool {
        self.replica_count == 1
    }
}

/// Returns the leader and epoch that consensus last reported to a replica. Announcements of other
/// nodes don't change them.
pub(crate) fn elected/*>raft_leadership*/(replica: &Replica) -> Leadership {
    replica.leadership
}

/// Returns the last leader known to a replica, with its epoch, even if the partition has no leader
/// now.
pub(crate) fn followed/*>last_known_leadership*/(replica: &Replica) -> Leadership {
    replica.followed
}

/// Records a leader that another node has announced, unless its epoch is stale. A replica that has
/// left the Raft group learns of leaders only this way.
pub(crate) fn overhear/*>record_announced_leader*/(replica: &mut Replica, announced: Leadership) {
    if announced.leader.is_some() && announced.epoch >= replica.followed.epoch {
        replica.followed = announced;
    }
}

/// The replicas that one core owns, by Raft group.
pub(crate) type Replicas = IdMap<GroupId, Box<Replica>>;

/// The local replica of one partition: its offsets and producer state, its leadership, and the
/// requests that wait for it.
pub(crate) struct Replica {
    pub(crate) assigned/*>assignment*/: Assignment,
    /// The key of this partition in the core's log.
    pub(super) log/*>log_key*/: Key,
    /// The leader and epoch that consensus last reported.
    pub(super) leadership: Leadership,
    /// The last leadership that had a leader, from consensus or from an announcement.
    pub(super) followed/*>last_known_leadership*/: Leadership,
    /// The offsets, leader epochs and producer state.
    pub(super) partition: Partition,
    /// The index of the last entry that was applied to `partition`.
    pub(super) applied/*>applied_index*/: LogIndex,
    /// The index of the last entry that the restored producer state includes.
    pub(super) checkpointed/*>checkpoint_index*/: LogIndex,
    pub(super) health: Health,
    pub(super) batches: Batches,
    /// The DeleteRecords requests that wait for their commit.
    pub(super) trims/*>pending_trims*/: Vec<TrimWait>,
    /// The fetches that wait for new records.
    pub(super) readers/*>fetch_waiters*/: FetchWaiters,
    /// Whether a leader transfer is in progress, during which new batches are held.
    pub(super) is_transferring: bool,
    /// The instance number of the coordinator that this partition hosts, if any.
    pub(super) coordinator/*>coordinator_instance*/: Option<u64>,
    /// The state that a mirror process has reported to this leader.
    pub(super) feed/*>mirror_session*/: Option<Box<Feed>>,
    pub(crate) upkeep/*>maintenance*/: Upkeep,
    /// The counters of batches, records and bytes, for metrics.
    pub(crate) traffic: ReplicaTraffic,
    /// The offset after the last committed batch with records, ignoring transaction markers. `None`
    /// if there was none since the replica started.
    pub(crate) records_end: Option<Offset>,
}

/// A DeleteRecords request that waits until the log start has moved.
pub(super) struct TrimWait/*>PendingTrim*/ {
    /// The requested log start offset.
    pub(super) start: Offset,
    /// The part of the request that receives the outcome.
    pub(super) trim/*>item*/: ItemId,
}

/// Whether a replica's storage accepts appends.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Health/*>ReplicaHealth*/ {
    Sound/*>Healthy*/,
    /// The replica has failed or is corrupt, for the given reason.
    Failed(String),
}

impl Replica {
    pub(crate) fn new(assignment: Assignment, restored: Restored, log_key: Key) -> Self {
        let mut maintenance = Upkeep::new(restored.unended);
        maintenance.start_held = restored.start_held;
        maintenance.compaction_bound = restored.compaction_bound;
        Self {
            assigned: assignment,
            log: log_key,
            leadership: Leadership::UNKNOWN,
            followed: Leadership::UNKNOWN,
            partition: restored.partition,
            applied: restored.applied,
            checkpointed: restored.checkpointed,
            health: restored.failure.map_or(Health::Sound, Health::Failed),
            batches: Batches::default(),
            trims: Vec::new(),
            readers: FetchWaiters::default(),
            is_transferring: false,
            coordinator: None,
            feed: None,
            upkeep: maintenance,
            traffic: ReplicaTraffic::default(),
            records_end: None,
        }
    }

    /// Returns the partition's offsets, leader epochs and producer state.
    pub(crate) fn partition(&self) -> &Partition {
        &self.partition
    }

    /// Returns the fetches that wait for new records of this partition.
    pub(crate) fn readers/*>fetch_waiters_mut*/(&mut self) -> &mut FetchWaiters {
        &mut self.readers
    }

    /// Returns whether the replica is a healthy leader that has committed an entry of its term.
    pub(crate) fn takes_appends/*>accepts_appends*/(&self) -> bool {
        self.partition.is_ready() && self.check_health().is_ok()
    }

    /// Returns a `Storage` error if the replica has failed or is corrupt.
    pub(crate) fn check_health(&self) -> Result<()> {
        match &self.health {
            Health::Sound => Ok(()),
            Health::Failed(reason) => Err(Error::Storage(reason.clone())),
        }
    }
}

/// Returns whether the replica follows a known leader.
pub(super) fn follows/*>is_follower*/(replica: &Replica) -> bool {
    replica.partition.leading().is_none() && replica.leadership.leader.is_some()
}

/// Returns a `NotLeader` error unless the replica leads. The leader need not be ready yet.
pub(super) fn check_leads/*>check_is_leader*/(replica: &Replica, local_node: NodeId) -> Result<()> {
    match replica.partition.leading() {
        Some(_) => Ok(()),
        None => Err(replica.leadership.not_leader(local_node)),
    }
}
