//! A partition's leader and replicas, as Metadata and DescribeTopicPartitions tell them.

use corelog_base::{Member, TopicId};
use corelog_broker::{Broker, PartitionKey, Route};
use corelog_cluster::Partition;

/// The routes of all partitions of a topic, in order. There are none if the topic is gone.
pub(super) fn routes(broker: &Broker, topic: TopicId) -> Vec<Route> {
    let indexes: Vec<_> = broker.image(|image| {
        let partitions = image.topic(topic).into_iter().flat_map(|t| t.partitions());
        partitions.map(|partition| partition.index).collect()
    });
    let route = |partition| broker.route(PartitionKey { topic, partition });
    indexes.into_iter().map(route).collect()
}

pub fn leader_id(route: &Route) -> i32 {
    route.leadership.leader.map_or(-1, |node| node.0)
}

/// During a reassignment, the target comes first and then the replicas that are being removed, as in Kafka.
pub fn all(partition: &Partition) -> Vec<i32> {
    let mut all = without(partition.target(), &[]);
    all.extend(removing(partition));
    all
}

pub fn adding(partition: &Partition) -> Vec<i32> {
    without(partition.target(), &partition.replicas)
}

pub fn removing(partition: &Partition) -> Vec<i32> {
    without(&partition.replicas, partition.target())
}

fn without(members: &[Member], others: &[Member]) -> Vec<i32> {
    let nodes = members.iter().map(|member| member.node);
    let rest = nodes.filter(|node| others.iter().all(|other| other.node != *node));
    rest.map(|node| node.0).collect()
}

/// A replica that is being added joins the ISR when the reassignment ends.
pub fn in_sync(partition: &Partition, route: &Route) -> Vec<i32> {
    let nodes = partition.replicas.iter().map(|replica| replica.node);
    let in_sync = nodes.filter(|node| !route.out_of_sync.contains(node));
    in_sync.map(|node| node.0).collect()
}

pub fn offline(route: &Route) -> Vec<i32> {
    route.offline.iter().map(|node| node.0).collect()
}
