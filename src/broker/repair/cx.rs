//! What a step of repair works with and leaves, and what its tasks need of their core.

use std::time::Duration;

use corelog_base::{GroupId, HardState, NodeId, TopicId};
use corelog_consensus::StateLoss;
use corelog_log::{Log, RestoredGroup};
use corelog_rt::Gate;

use super::state::Repairs;
use crate::api::{Inspected, Inspection, PartitionKey};
use crate::status::findings::Findings;
use crate::step::effects::Effects;
use crate::step::job::InstallSnapshotJob;

use crate::remote::{PeerResponse, SegmentPart};
use crate::replication;
use crate::view::View;

pub(crate) struct Cx<'a> {
    pub(crate) view: View<'a>,
    pub(crate) log: &'a Log,
    pub(crate) state: &'a mut Repairs,
    pub(crate) findings: &'a mut Findings,

    pub(crate) news: &'a mut Vec<News>,
    pub(crate) fx: &'a mut Effects,
}

/// What the shard must do to a replica after the step, in this order.
pub(crate) enum News {
    /// The log starts inside a batch. The leader commits the start again, so that the rebuilt follower learns it.
    StartInsideBatch(GroupId),
    /// A snapshot is about to replace the replica's log: the replica takes nothing until then.
    Suspended(GroupId, StateLoss),
    /// The snapshot with this number is outdated. The replica goes on with its old log, and waits for another one.
    Postponed(GroupId, u64),
    /// The same, but the old log is given up already.
    Abandoned(Box<RestoredGroup>),
    /// The snapshot is installed: the replica starts with this log.
    Installed(Box<RestoredGroup>, StateLoss),
    /// The log that was corrupt at the start takes entries again: the replica starts with it, and with all of its state.
    Repaired(Box<RestoredGroup>),
    /// The files of a replica that has left are out of the way, so its partition may come back.
    Removed(GroupId, PartitionKey),
}

/// The core that runs a task. None of these calls may be made inside a step.
pub(crate) trait Driver: replication::Driver {
    /// Runs one step, and then its news and its effects.
    fn repair<O>(&self, step: impl FnOnce(&mut Cx<'_>) -> O) -> O;

    /// A stop waits for the work that holds a pass of this gate.
    fn gate(&self) -> &Gate;

    /// Whether the metadata remembers that this topic was deleted.
    fn is_deleted(&self, topic: TopicId) -> bool;

    /// Asks the replica on a node, which may be this one. None if the node can't say.
    async fn inspect(
        &self,
        node: NodeId,
        group: GroupId,
        inspection: Inspection,
    ) -> Option<Inspected>;

    /// Takes a group out of consensus, so that a snapshot can replace its log. Gives the hard state and the lost state
    /// that the new log must record. None if the snapshot is of no use any more.
    fn detach(&self, job: &InstallSnapshotJob) -> Option<(HardState, StateLoss)>;

    /// Asks another node's replica for a part of its files. None if no answer comes within `limit`.
    async fn fetch_part(
        &self,
        node: NodeId,
        group: GroupId,
        part: SegmentPart,
        limit: Duration,
    ) -> Option<PeerResponse>;
}
