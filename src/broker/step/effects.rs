//! The outputs of a shard's step.

use std::sync::Arc;

use corelog_base::{CoreId, GroupId, NodeId};
use corelog_cluster::NodeRegistration;
use corelog_consensus::{ConsensusInput, PeerMessage};

use crate::api::Leadership;
use crate::step::job::Job;
use crate::step::message::{MetadataUpdate, ReplyTo, ShardReply};
use crate::step::watch::{NoticeToFill, WatchNotice};

/// The actions that a shard's step requests. They are collected while the shard is borrowed, and
/// carried out afterwards.
#[derive(Default)]
pub(crate) struct Effects {
    pub(crate) replies: Vec<(ReplyTo, ShardReply)>,
    /// The notices for consumers whose partitions have changed.
    pub(crate) watch_notices: Vec<WatchNotice>,
    /// The notices that may carry records. The shard reads those at the end of its step, and moves
    /// the notices to `watch_notices`.
    pub(crate) notices_to_fill: Vec<NoticeToFill>,
    /// The Raft messages to send to other nodes.
    pub(crate) raft_messages: Vec<(NodeId, PeerMessage)>,
    /// The nodes that are new or have new addresses.
    pub(crate) updated_nodes: Vec<NodeRegistration>,
    /// The nodes that have left the cluster.
    pub(crate) removed_nodes: Vec<NodeId>,
    /// The Raft groups of deleted topics.
    pub(crate) deleted_groups: Vec<GroupId>,
    /// The asynchronous work to spawn.
    pub(crate) jobs: Vec<Job>,
    /// The inputs for consensus, which processes them before anything else runs on this core.
    pub(crate) consensus_inputs: Vec<ConsensusInput>,
    /// The changes of leadership to broadcast to the other cores.
    pub(crate) leader_changes: Vec<(GroupId, Leadership)>,
    /// The groups that this node has stopped leading, and that have no new leader.
    pub(crate) resigned_groups: Vec<GroupId>,
    /// The metadata updates to broadcast to the other cores, in order. Only the metadata core emits
    /// them.
    pub(crate) metadata_updates: Vec<Arc<MetadataUpdate>>,
    /// The versions of the metadata updates that this core has applied, each with the core to
    /// notify.
    pub(crate) applied_updates: Vec<(CoreId, u64)>,
    /// Whether proposals are queued in consensus, so that the flush task must run.
    pub(crate) needs_flush: bool,
    /// The reason why the process must stop, if any.
    pub(crate) fatal_error: Option<String>,
}

impl Effects {
    /// Queues a reply, to be sent after the step.
    pub(crate) fn reply(&mut self, reply_to: ReplyTo, reply: ShardReply) {
        self.replies.push((reply_to, reply));
    }
}
