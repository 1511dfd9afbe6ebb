//! Nodes in maintenance. They keep their replicas and their votes, but lead only the Raft groups
//! that no other node can lead.

use corelog_base::NodeId;

use super::MetadataImage;
use crate::config::MAINTENANCE_ENABLE;

impl MetadataImage {
    pub fn is_in_maintenance(&self, node: NodeId) -> bool {
        let configs = self.broker_configs(node);
        configs
            .and_then(|configs| configs.get(MAINTENANCE_ENABLE))
            .is_some_and(|value| value == "true")
    }

    /// Returns whether a replica on `node` would have to lead despite maintenance, because no node
    /// of the partition's `other_replicas` is in service.
    pub(crate) fn would_lead_in_maintenance(
        &self,
        node: NodeId,
        other_replicas: &[NodeId],
    ) -> bool {
        other_replicas.iter().chain([&node]).all(|node| self.is_in_maintenance(*node))
    }

    /// Returns the nodes in maintenance, in ascending order.
    pub fn nodes_in_maintenance(&self) -> Vec<NodeId> {
        self.nodes().map(|node| node.id).filter(|node| self.is_in_maintenance(*node)).collect()
    }
}
