//! One partition's replica on this node, at the core that owns it.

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

/// What the metadata says of a replica.
#[derive(Clone, Debug)]
pub(crate) struct Assignment {
    pub(crate) group: GroupId,
    pub(crate) key: PartitionKey,
    /// This replica's id.
    pub(crate) me: u64,
    /// Of the partition, on all nodes.
    pub(crate) replica_count: u32,
    pub(crate) settings: TopicSettings,
}

impl Assignment {
    /// Agrees with nobody: no other replica can have taken over.
    pub(crate) fn is_lone(&self) -> bool {
        self.replica_count == 1
    }
}

/// The leadership that consensus last reported to a replica. Announcements don't change it.
pub(crate) fn elected(replica: &Replica) -> Leadership {
    replica.leadership
}

/// The last leadership with a leader that a replica has heard of.
pub(crate) fn followed(replica: &Replica) -> Leadership {
    replica.followed
}

/// Takes a leader that another node has announced. A replica that is no member any more learns of it only this way.
pub(crate) fn overhear(replica: &mut Replica, known: Leadership) {
    if known.leader.is_some() && known.epoch >= replica.followed.epoch {
        replica.followed = known;
    }
}

/// The replicas of one core.
pub(crate) type Replicas = IdMap<GroupId, Box<Replica>>;

pub(crate) struct Replica {
    pub(crate) assigned: Assignment,
    /// How its log finds it.
    pub(super) log: Key,
    pub(super) leadership: Leadership,
    /// The last one with a leader.
    pub(super) followed: Leadership,
    pub(super) partition: Partition,
    /// The last entry that `partition` holds.
    pub(super) applied: LogIndex,
    /// The last entry that the restored producer state holds.
    pub(super) checkpointed: LogIndex,
    pub(super) health: Health,
    pub(super) batches: Batches,
    pub(super) trims: Vec<TrimWait>,
    pub(super) readers: FetchWaiters,
    /// A leader transfer is under way: see `transfer.rs`.
    pub(super) is_transferring: bool,
    /// The instance of the coordinator that lives here.
    pub(super) coordinator: Option<u64>,
    /// What a mirror process has told this leader.
    pub(super) feed: Option<Box<Feed>>,
    pub(crate) upkeep: Upkeep,
    pub(crate) traffic: ReplicaTraffic,
    /// After the last committed batch that is no transaction marker. None if there was none since the start.
    pub(crate) records_end: Option<Offset>,
}

/// A DeleteRecords request that waits until the log start has moved.
pub(super) struct TrimWait {
    pub(super) start: Offset,
    pub(super) trim: ItemId,
}

/// Why a replica takes no appends.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Health {
    Sound,
    /// Failed or corrupt; the text says what.
    Failed(String),
}

impl Replica {
    pub(crate) fn new(assigned: Assignment, known: Restored, log: Key) -> Self {
        let mut upkeep = Upkeep::new(known.unended);
        upkeep.start_held = known.start_held;
        upkeep.compaction_bound = known.compaction_bound;
        Self {
            assigned,
            log,
            leadership: Leadership::UNKNOWN,
            followed: Leadership::UNKNOWN,
            partition: known.partition,
            applied: known.applied,
            checkpointed: known.checkpointed,
            health: known.failure.map_or(Health::Sound, Health::Failed),
            batches: Batches::default(),
            trims: Vec::new(),
            readers: FetchWaiters::default(),
            is_transferring: false,
            coordinator: None,
            feed: None,
            upkeep,
            traffic: ReplicaTraffic::default(),
            records_end: None,
        }
    }

    /// What is committed, and what of it is known of producers.
    pub(crate) fn partition(&self) -> &Partition {
        &self.partition
    }

    /// Fetches that wait for more of this partition, by the ids of their waits.
    pub(crate) fn readers(&mut self) -> &mut FetchWaiters {
        &mut self.readers
    }

    /// It leads, knows what is committed, and nothing is wrong with it.
    pub(crate) fn takes_appends(&self) -> bool {
        self.partition.is_ready() && self.check_health().is_ok()
    }

    pub(crate) fn check_health(&self) -> Result<()> {
        match &self.health {
            Health::Sound => Ok(()),
            Health::Failed(why) => Err(Error::Storage(why.clone())),
        }
    }
}

/// Another replica leads, as far as this one knows.
pub(super) fn follows(replica: &Replica) -> bool {
    replica.partition.leading().is_none() && replica.leadership.leader.is_some()
}

/// Whether requests come to the right replica. It may not know yet what is committed.
pub(super) fn check_leads(replica: &Replica, node: NodeId) -> Result<()> {
    match replica.partition.leading() {
        Some(_) => Ok(()),
        None => Err(replica.leadership.not_leader(node)),
    }
}
