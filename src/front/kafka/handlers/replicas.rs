//! A partition's leader and replicas, as Metadata and DescribeTopicPartitions report them.

use corelog_base::{Member, TopicId};
use corelog_broker::{Broker, PartitionKey, Route};
use corelog_cluster::Partition;

/// Returns the leader and replica status of each partition of a topic, in order. Returns nothing if
/// the topic doesn't exist.
pub(super) fn routes/*>topic_routes*/(broker: &Broker, topic: TopicId) -> Vec<Route> {
    let indexes: Vec<_> = broker.image(|image| {
        let partitions = image.topic(topic).into_iter().flat_map(|t| t.partitions());
        partitions.map(|partition| partition.index).collect()
    });
    let route = |partition| broker.route(PartitionKey { topic, partition });
    indexes.into_iter().map(route).collect()
}

/// Returns the leader's node id, or -1 if there is no leader.
pub fn leader_id(route: &Route) -> i32 {
    route.leadership.leader.map_or(-1, |node| node.0)
}

/// Returns the node ids of all replicas. During a reassignment, the target comes first and then the
/// replicas that are being removed, as in Kafka.
pub fn all/*>replica_nodes*/(partition: &Partition) -> Vec<i32> {
    let mut nodes = without(partition.target(), &[]);
    nodes.extend(removing(partition));
    nodes
}

/// Returns the node ids of the replicas that a reassignment is adding.
pub fn adding/*>adding_nodes*/(partition: &Partition) -> Vec<i32> {
    without(partition.target(), &partition.replicas)
}

/// Returns the node ids of the replicas that a reassignment is removing.
pub fn removing/*>removing_nodes*/(partition: &Partition) -> Vec<i32> {
    without(&partition.replicas, partition.target())
}

/// Returns the node ids that are in `members` but not in `excluded`.
fn without/*>nodes_except*/(members: &[Member], excluded: &[Member]) -> Vec<i32> {
    let nodes = members.iter().map(|member| member.node);
    let rest = nodes.filter(|node| excluded.iter().all(|other| other.node != *node));
    rest.map(|node| node.0).collect()
}

/// Returns the node ids of the in-sync replicas. A replica that is being added joins the ISR when
/// the reassignment ends.
pub fn in_sync/*>isr_nodes*/(partition: &Partition, route: &Route) -> Vec<i32> {
    let nodes = partition.replicas.iter().map(|replica| replica.node);
    let in_sync = nodes.filter(|node| !route.out_of_sync.contains(node));
    in_sync.map(|node| node.0).collect()
}

/// Returns the node ids of the offline replicas.
pub fn offline/*>offline_nodes*/(route: &Route) -> Vec<i32> {
    route.offline.iter().map(|node| node.0).collect()
}
