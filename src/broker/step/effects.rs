//! The outputs of a shard's step.

use std::sync::Arc;

use corelog_base::{CoreId, GroupId, NodeId};
use corelog_cluster::Node;
use corelog_consensus::{In, PeerMessage};

use crate::api::Leadership;
use crate::step::job::Job;
use crate::step::message::{MetadataUpdate, Reply, ReplyTo};

/// The actions that a shard's step requests. They are collected while the shard is borrowed, and
/// carried out afterwards.
#[derive(Default)]
pub(crate) struct Effects {
    pub(crate) replies: Vec<(ReplyTo, Reply)>,
    /// The Raft messages to send to other nodes.
    pub(crate) peers/*>raft_messages*/: Vec<(NodeId, PeerMessage)>,
    /// The nodes that are new or have new addresses.
    pub(crate) nodes/*>updated_nodes*/: Vec<Node>,
    /// The nodes that have left the cluster.
    pub(crate) removed/*>removed_nodes*/: Vec<NodeId>,
    /// The Raft groups of deleted topics.
    pub(crate) deleted/*>deleted_groups*/: Vec<GroupId>,
    /// The asynchronous work to spawn.
    pub(crate) jobs: Vec<Job>,
    /// The inputs for consensus, which processes them before anything else runs on this core.
    pub(crate) inputs/*>consensus_inputs*/: Vec<In>,
    /// The changes of leadership to broadcast to the other cores.
    pub(crate) leaders/*>leader_changes*/: Vec<(GroupId, Leadership)>,
    /// The groups that this node has stopped leading, and that have no new leader.
    pub(crate) resigned/*>resigned_groups*/: Vec<GroupId>,
    /// The metadata updates to broadcast to the other cores, in order. Only the metadata core emits
    /// them.
    pub(crate) metadata/*>metadata_updates*/: Vec<Arc<MetadataUpdate>>,
    /// The versions of the metadata updates that this core has applied, each with the core to
    /// notify.
    pub(crate) applied/*>applied_updates*/: Vec<(CoreId, u64)>,
    /// Whether proposals are queued in consensus, so that the flush task must run.
    pub(crate) flush/*>needs_flush*/: bool,
    /// The reason why the process must stop, if any.
    pub(crate) fatal/*>fatal_error*/: Option<String>,
}

impl Effects {
    /// Queues a reply, to be sent after the step.
    pub(crate) fn reply(&mut self, reply_to: ReplyTo, reply: Reply) {
        self.replies.push((reply_to, reply));
    }
}
