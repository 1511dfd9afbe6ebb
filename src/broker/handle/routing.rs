//! The leaders and nodes as they are reported to clients. Where this node has lost a link, the
//! reports of witnesses fill the gap.

use corelog_base::{CoreId, NodeId, TopicId};

use crate::api::{Leadership, PartitionKey, PartitionRoute};
use crate::core::{route, witness};
use crate::{Broker, RouteChanges};

impl Broker {
    /// Returns a partition's leader and ISR, for clients. A partition that does not exist has no
    /// leader.
    pub fn route(&self, key: PartitionKey) -> PartitionRoute {
        self.0.view(|view| view.partition_route(key))
    }

    /// Returns the core of this node that serves a partition's requests, if the partition exists.
    pub fn local_owner(&self, key: PartitionKey) -> Option<CoreId> {
        route(&self.0, key).ok().map(|(_, owner)| owner)
    }

    /// Returns the leader of each partition of a topic, in partition order, as [`Broker::route`]
    /// would. The list is empty if the topic does not exist.
    pub fn topic_leaders(&self, topic: TopicId) -> Vec<Leadership> {
        self.0.view(|view| {
            let Some(topic) = view.image.topic(topic) else {
                return Vec::new();
            };

            topic
                .partitions()
                .iter()
                .map(|partition| view.advertised_leadership(partition.group))
                .collect()
        })
    }

    /// Returns a handle that signals when leaders, reachable nodes or the image may have changed.
    pub fn route_changes(&self) -> RouteChanges {
        self.0.view(|view| view.leaders.route_changes().clone())
    }

    /// Returns whether `node` is running: this node or a witness can reach it.
    pub fn is_node_up(&self, node: NodeId) -> bool {
        self.0.view(|view| view.is_up(node))
    }

    /// Returns the node to which admin clients should send changes. That is this node, unless it
    /// cannot reach the controller.
    pub fn admin_node(&self) -> NodeId {
        self.0.view(|view| view.advertised_controller())
    }

    /// Returns whether this node cannot reach the controller or its quorum, so that other nodes may
    /// have newer metadata.
    pub fn is_cut_off(&self) -> bool {
        self.0.view(|view| view.is_cut_off())
    }

    /// Returns the end offset (exclusive) of the metadata log on each node that responds within a
    /// second.
    pub async fn metadata_log_ends(&self) -> Vec<(NodeId, i64)> {
        let mut reports = witness::query_witnesses(&self.0, &[]).await;
        if let Some(report) = witness::local_report(&self.0).await {
            reports.push((self.node(), report));
        }

        reports.into_iter().map(|(node, report)| (node, report.metadata_end)).collect()
    }
}
