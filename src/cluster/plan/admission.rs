//! Plans the admission of a blank node to the cluster.

use corelog_base::{NodeId, RaftMember};

use super::cluster::check_moves_supported;
use crate::record::{AdmittedNode, MetadataRecord, NodeState};
use crate::{Error, ErrorKind, MetadataImage};

/// The most nodes that a cluster may have. Every node is a member of the metadata's Raft group,
/// whose configuration can't list many more.
const MEMBERS_MAX: usize = 100;

/// The request of a blank node to join the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AdmissionRequest {
    /// The `HOST:PORT` under which other nodes reach the node.
    pub name: String,
    /// The random number that identifies the node's data directory.
    pub incarnation: u64,
    /// The requested node id. With `None`, the cluster chooses one.
    pub node: Option<NodeId>,
}

/// A node with a replica of the metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MetadataReplica {
    /// The node's id, and the id of its replica in the metadata's Raft group.
    pub replica: RaftMember,
    /// The `HOST:PORT` under which other nodes reach the node. Empty for an initial member that has
    /// not registered yet.
    pub name: String,
    /// The random number that identifies the node's data directory. 0 for an initial member that
    /// has not registered yet.
    pub incarnation: u64,
}

/// Returns the records that admit a node as a learner of the metadata's group, or none if its data
/// directory is already a member.
///
/// Once they are applied, [`MetadataImage::metadata_replicas`] lists the node.
///
/// # Errors
/// `InvalidRequest`: the cluster is forming, or the id or the name belongs to another node.
pub fn plan_admit(
    image: &MetadataImage,
    request: &AdmissionRequest,
) -> Result<Vec<MetadataRecord>, Error> {
    check_moves_supported(image)?;
    let refuse = |message: String| Err(Error::new(ErrorKind::InvalidRequest, message));
    if request.incarnation == 0
        || request.name.is_empty()
        || request.node.is_some_and(|id| id.0 < 0)
    {
        return refuse(format!("{request:?} is not a valid request to join"));
    }

    let members = image.metadata_replicas();
    if members.iter().any(|member| member.incarnation == request.incarnation) {
        return Ok(Vec::new());
    }

    // An earlier admission under this name has never registered, and its directory was emptied. The
    // new admission replaces it.
    let mut unregistered = image.admitted();
    let superseded = unregistered.find(|admitted| admitted.name == request.name);
    let superseded = superseded.map(|admitted| admitted.node);
    let is_superseded = |node: NodeId| Some(node) == superseded;
    let mut others = members.iter().filter(|m| !is_superseded(m.replica.node));

    // A leaving node that has lost its directory never returns, so a new node may take its name.
    let stays = |member: &&MetadataReplica| {
        let node = image.node(member.replica.node);
        node.is_none_or(|node| node.state != NodeState::Leaving)
    };
    let mut same_name = others.clone().filter(|member| member.name == request.name);
    if let Some(other) = same_name.find(stays) {
        let node = other.replica.node;
        let name = &request.name;
        return refuse(format!(
            "node {node} of this cluster has the name {name} and another data directory. If that one is lost, \
             `corelog cluster remove {node}` frees the name for a new node"
        ));
    }

    if others.clone().count() >= MEMBERS_MAX {
        return refuse(format!("a cluster has at most {MEMBERS_MAX} nodes"));
    }

    let node = request.node.unwrap_or(image.next_node());
    if image.node(node).is_some() || others.any(|member| member.replica.node == node) {
        return refuse(format!("this cluster has a node {node} already"));
    }

    let mut records: Vec<MetadataRecord> =
        superseded.map(MetadataRecord::NodeRemoved).into_iter().collect();
    let mut learners: Vec<RaftMember> =
        image.learners().iter().copied().filter(|l| !is_superseded(l.node)).collect();
    learners.push(RaftMember { node, id: image.next_replica() });
    records.push(MetadataRecord::Learners(learners));
    records.push(MetadataRecord::NodeAdmitted(AdmittedNode {
        node,
        name: request.name.clone(),
        incarnation: request.incarnation,
    }));
    Ok(records)
}

impl MetadataImage {
    /// Returns all nodes with a replica of the metadata, the voters first.
    pub fn metadata_replicas(&self) -> Vec<MetadataReplica> {
        let member = |replica: &RaftMember| {
            let node = self.node(replica.node);
            let registered = node.map(|node| {
                let name = node.peers.as_ref().map(ToString::to_string);
                (name.unwrap_or_default(), node.incarnation)
            });
            let mut admitted = self.admitted().filter(|a| a.node == replica.node);
            let admitted = || Some(admitted.next()?).map(|a| (a.name.clone(), a.incarnation));
            let (name, incarnation) = registered.or_else(admitted).unwrap_or_default();
            MetadataReplica { replica: *replica, name, incarnation }
        };

        self.voters().iter().chain(self.learners()).map(member).collect()
    }
}

#[cfg(test)]
#[path = "admission_test.rs"]
mod tests;
