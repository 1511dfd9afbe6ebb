//! What clients are told of leaders and nodes. It includes what other nodes know, where this one has lost a link.

use corelog_base::{NodeId, TopicId};

use crate::api::{Leadership, PartitionKey, Route};
use crate::core::witness;
use crate::view::routing;
use crate::{Broker, RouteChanges};

impl Broker {
    /// A partition's leader and ISR. It has no leader if the partition doesn't exist.
    pub fn route(&self, key: PartitionKey) -> Route {
        self.0.view(|view| routing::route(view, key))
    }

    /// The leaders of [`Broker::route`] for all partitions of a topic, in their order. Empty if there is no such topic.
    pub fn leaders_of(&self, topic: TopicId) -> Vec<Leadership> {
        self.0.view(|view| {
            let partitions = view.image.topic(topic).map(|topic| topic.partitions());
            let partitions = partitions.unwrap_or_default().iter();
            partitions
                .map(|partition| routing::leadership(view, partition.group))
                .collect()
        })
    }

    /// Tells when the answers of this file, or the image, may have changed.
    pub fn route_changes(&self) -> RouteChanges {
        self.0.view(|view| view.leaders.changes().clone())
    }

    /// Whether a node runs: this one reaches it, or another one says so.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.0.view(|view| routing::is_up(view, node))
    }

    /// The node to which admin clients should send changes. That is this one, unless it can't reach the controller.
    pub fn admin_node(&self) -> NodeId {
        self.0.view(routing::controller)
    }

    /// Whether this node has lost the controller or its quorum, so that other nodes may know more.
    pub fn is_cut_off(&self) -> bool {
        self.0.view(routing::is_cut_off)
    }

    /// Where the metadata log ends on each node that answers within a second, as the offset after its last entry.
    pub async fn metadata_ends(&self) -> Vec<(NodeId, i64)> {
        let others = witness::ask_all(&self.0, &[]).await.into_iter();
        let others = others.map(|(node, testimony)| (node, testimony.metadata_end));
        let own = witness::ask_self(&self.0).await;
        let own = own.map(|testimony| (self.node(), testimony.metadata_end));
        others.chain(own).collect()
    }
}
