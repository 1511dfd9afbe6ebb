//! A node that has no cluster yet may join this one.

use corelog_base::{Member, NodeId};

use super::cluster::check_level;
use crate::record::{Admitted, NodeState, Record};
use crate::{Error, Image, Kind, LEVEL_OF_SAFETY_RULES};

/// Of a cluster. A group's entries can't name many more, and the metadata's group has all nodes.
const MEMBERS_MAX: usize = 100;

/// A node that wants to join.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Admission {
    /// Where other nodes reach it: `HOST:PORT`.
    pub name: String,
    /// The random number of its data directory.
    pub incarnation: u64,
    /// The id that it wants; None lets the cluster choose.
    pub node: Option<NodeId>,
}

/// A node with a replica of the metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MetadataReplica {
    pub replica: Member,
    /// Where other nodes reach it: `HOST:PORT`. Empty for an initial member that has not registered yet.
    pub name: String,
    /// 0 for an initial member that has not registered yet.
    pub incarnation: u64,
}

/// The records that let a node join: it becomes a learner of the metadata's group. None if it is known already.
/// Afterwards [`Image::metadata_replicas`] has it.
///
/// # Errors
/// `InvalidRequest`: an upgrade is not finalized, or the id or the name belongs to another node.
pub fn plan_admit(image: &Image, asked: &Admission) -> Result<Vec<Record>, Error> {
    check_level(image)?;
    let refuse = |why: String| Err(Error::new(Kind::InvalidRequest, why));
    if asked.incarnation == 0 || asked.name.is_empty() || asked.node.is_some_and(|id| id.0 < 0) {
        return refuse(format!("{asked:?} is no node that could join"));
    }
    let members = image.metadata_replicas();
    if members
        .iter()
        .any(|member| member.incarnation == asked.incarnation)
    {
        return Ok(Vec::new());
    }
    // Its data directory was emptied before it had registered: nobody needs the earlier one.
    let mut waiting = image.admitted();
    let before = waiting.find(|admitted| admitted.name == asked.name);
    let before = before.map(|admitted| admitted.node);
    let is_before = |node: NodeId| Some(node) == before;
    let mut others = members.iter().filter(|k| !is_before(k.replica.node));
    // A node that leaves and has lost its directory doesn't come back: another one gets its name.
    let stays = |member: &&MetadataReplica| {
        let node = image.node(member.replica.node);
        node.is_none_or(|node| node.state != NodeState::Leaving)
    };
    let mut same = others.clone().filter(|member| member.name == asked.name);
    if let Some(other) = same.find(stays) {
        let node = other.replica.node;
        let name = &asked.name;
        return refuse(format!(
            "node {node} of this cluster has the name {name} and another data directory. If that one is lost, \
             `corelog cluster remove {node}` frees the name for a new node"
        ));
    }
    // Below that level each node deletes by its own file, and a new machine may have any. A replacement is let in, because
    // nothing can be finalized while a member is away.
    let is_replacement = members.iter().any(|member| member.name == asked.name);
    if image.level() < LEVEL_OF_SAFETY_RULES && !is_replacement {
        return refuse(format!(
            "the cluster has feature level {}, at which a new node would delete records by its own settings. Upgrade all \
             members, then run `corelog cluster upgrade finalize`",
            image.level()
        ));
    }
    if others.clone().count() >= MEMBERS_MAX {
        return refuse(format!("a cluster has at most {MEMBERS_MAX} nodes"));
    }
    let node = asked.node.unwrap_or(image.next_node());
    if image.node(node).is_some() || others.any(|member| member.replica.node == node) {
        return refuse(format!("this cluster has a node {node} already"));
    }
    let mut records: Vec<Record> = before.map(Record::NodeRemoved).into_iter().collect();
    let learners = image.learners().iter().copied();
    let mut learners: Vec<Member> = learners.filter(|l| !is_before(l.node)).collect();
    learners.push(Member {
        node,
        id: image.next_replica(),
    });
    records.push(Record::Learners(learners));
    records.push(Record::Admitted(Admitted {
        node,
        name: asked.name.clone(),
        incarnation: asked.incarnation,
    }));
    Ok(records)
}

impl Image {
    /// All nodes with a replica of the metadata, the voters first.
    pub fn metadata_replicas(&self) -> Vec<MetadataReplica> {
        let member = |replica: &Member| {
            let node = self.node(replica.node);
            let registered = node.map(|node| {
                let name = node.peers.as_ref().map(ToString::to_string);
                (name.unwrap_or_default(), node.incarnation)
            });
            let mut admitted = self.admitted().filter(|a| a.node == replica.node);
            let admitted = || Some(admitted.next()?).map(|a| (a.name.clone(), a.incarnation));
            let (name, incarnation) = registered.or_else(admitted).unwrap_or_default();
            MetadataReplica {
                replica: *replica,
                name,
                incarnation,
            }
        };
        let all = self.voters().iter().chain(self.learners());
        all.map(member).collect()
    }
}

#[cfg(test)]
#[path = "admission_test.rs"]
mod tests;
