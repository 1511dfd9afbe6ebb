//! What a shard wants done after a step: collected while its state is borrowed, carried out after.

use std::sync::Arc;

use corelog_base::{CoreId, GroupId, NodeId};
use corelog_cluster::Node;
use corelog_consensus::{In, PeerMessage};

use crate::api::Leadership;
use crate::step::job::Job;
use crate::step::message::{MetadataUpdate, Reply, ReplyTo};

#[derive(Default)]
pub(crate) struct Effects {
    pub(crate) replies: Vec<(ReplyTo, Reply)>,
    pub(crate) peers: Vec<(NodeId, PeerMessage)>,
    /// These nodes have new addresses.
    pub(crate) nodes: Vec<Node>,
    /// These have left the cluster.
    pub(crate) removed: Vec<NodeId>,
    /// Groups of topics that are deleted.
    pub(crate) deleted: Vec<GroupId>,
    pub(crate) jobs: Vec<Job>,
    /// For consensus, which takes them before anything else happens on this core.
    pub(crate) inputs: Vec<In>,
    /// To every other core.
    pub(crate) leaders: Vec<(GroupId, Leadership)>,
    /// Groups that this node led until now, and nobody leads.
    pub(crate) resigned: Vec<GroupId>,
    /// To every other core, in order. Only the metadata's core makes them.
    pub(crate) metadata: Vec<Arc<MetadataUpdate>>,
    /// To the metadata's core: this core is done with these updates.
    pub(crate) applied: Vec<(CoreId, u64)>,
    /// Proposals wait in the groups: run the flush task.
    pub(crate) flush: bool,
    /// Why this process must not go on.
    pub(crate) fatal: Option<String>,
}

impl Effects {
    pub(crate) fn reply(&mut self, to: ReplyTo, reply: Reply) {
        self.replies.push((to, reply));
    }
}
