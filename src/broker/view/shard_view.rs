//! A read-only view of one core's shard, for the parts that decide by its state and must not change it.

use corelog_base::{CoreId, GroupId, Monotonic, NodeId};
use corelog_cluster::{Image, core_of};
use corelog_consensus::Consensus;

use crate::api::{Leadership, PartitionKey};
use crate::coordinators::label;
use crate::metadata::Boot;
use crate::replica::condition::Conditions;
use crate::replica::{Outside, Replicas};
use crate::status::cluster::{Behind, ClusterHealth, ClusterStatus};
use crate::status::leaders::Leaders;
use crate::{Error, Result};

/// It lives for one step, and names no runtime.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) node: NodeId,
    pub(crate) core: CoreId,
    /// How many cores this node has.
    pub(crate) cores: u16,
    pub(crate) outside: &'a dyn Outside,
    pub(crate) image: &'a Image,
    pub(crate) boot: &'a Boot,
    pub(crate) consensus: &'a Consensus,
    pub(crate) replicas: &'a Replicas,
    pub(crate) conditions: &'a Conditions,
    pub(crate) leaders: &'a Leaders,
    pub(crate) status: &'a ClusterStatus,
    /// This core has the node's replica of the metadata.
    pub(crate) has_controller: bool,
}

impl View<'_> {
    pub(crate) fn now(&self) -> Monotonic {
        self.outside.now()
    }

    /// Whether a group belongs to this core, if it is on this node.
    pub(crate) fn owns(&self, group: GroupId) -> bool {
        core_of(group, self.cores) == self.core
    }

    pub(crate) fn leadership(&self, group: GroupId) -> Leadership {
        self.leaders.of(group)
    }

    /// Whether this node leads a group.
    pub(crate) fn leads(&self, group: GroupId) -> bool {
        self.leadership(group).leader == Some(self.node)
    }

    /// Whether this core runs the active controller.
    pub(crate) fn leads_metadata(&self) -> bool {
        self.has_controller && self.leads(GroupId::METADATA)
    }

    /// Other nodes have the metadata too: since the start of this one, or since they have joined.
    pub(crate) fn has_peers(&self) -> bool {
        let known = self.image.voters().len() + self.image.learners().len();
        self.boot.has_peers() || known > 1
    }

    /// The registered nodes without this one.
    pub(crate) fn other_nodes(&self) -> Vec<NodeId> {
        let nodes = self.image.nodes().map(|node| node.id);
        nodes.filter(|node| *node != self.node).collect()
    }

    /// A node that was never heard of counts as reachable.
    pub(crate) fn can_reach(&self, node: NodeId) -> bool {
        self.status.lost_since(node).is_none()
    }

    pub(crate) fn group_of(&self, key: PartitionKey) -> Result<GroupId> {
        let topic = self.image.topic(key.topic).ok_or(Error::UnknownTopicId)?;
        let partition = topic.partition(key.partition);
        partition.map(|p| p.group).ok_or(Error::UnknownPartition)
    }

    /// The name of a partition of this core, for log lines.
    pub(crate) fn label(&self, group: GroupId) -> String {
        let key = self
            .replicas
            .get(&group)
            .map(|replica| replica.assigned.key);
        match key {
            Some(key) => label(self.image, key),
            None if group == GroupId::METADATA => "metadata".to_owned(),
            None => self
                .key_in_image(group)
                .map_or_else(|| "deleted".to_owned(), |key| label(self.image, key)),
        }
    }

    /// Slow, and rare: the replica has left this core.
    pub(crate) fn key_in_image(&self, group: GroupId) -> Option<PartitionKey> {
        self.image.topics().find_map(|topic| {
            let partition = topic.partitions().iter().find(|p| p.group == group)?.index;
            Some(PartitionKey {
                topic: topic.id,
                partition,
            })
        })
    }

    pub(crate) fn cluster_health(&self) -> ClusterHealth {
        self.status
            .report(self.image, |group| self.leadership(group))
    }

    /// A partition's leader, if it and a quorum of the replicas can be reached.
    pub(crate) fn led_by(&self, key: PartitionKey) -> Option<NodeId> {
        let (group, nodes) = self.replica_nodes(key)?;
        self.status.led_by(self.leadership(group), &nodes)
    }

    /// The replicas of a partition that are out of sync or cannot be reached.
    pub(crate) fn missing(&self, key: PartitionKey) -> Vec<Behind> {
        if self.status.misses_nothing() {
            return Vec::new();
        }
        let found = self.replica_nodes(key);
        found.map_or_else(Vec::new, |(group, nodes)| {
            self.status.missing(group, &nodes)
        })
    }

    fn replica_nodes(&self, key: PartitionKey) -> Option<(GroupId, Vec<NodeId>)> {
        let partition = self.image.topic(key.topic)?.partition(key.partition)?;
        let nodes = partition.replicas.iter().map(|replica| replica.node);
        Some((partition.group, nodes.collect()))
    }
}
