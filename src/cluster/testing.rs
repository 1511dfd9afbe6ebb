//! Test helpers that build images with nodes and topics, using only planned records.

use corelog_base::{NodeId, RaftMember, TopicId};

use crate::{
    ClusterId, ConfigChange, ConfigOperation, MetadataChange, MetadataImage, MetadataRecord,
    NodeRegistration, ObservedState, TopicSpec, plan_bootstrap, plan_create_topic,
};

pub(crate) fn id(n: u8) -> TopicId {
    TopicId([n; 16])
}

/// Returns the registration of an active node with two cores.
pub(crate) fn node(id: i32) -> NodeRegistration {
    NodeRegistration {
        id: NodeId(id),
        host: format!("b{id}"),
        port: 9092,
        cores: 2,
        ..NodeRegistration::default()
    }
}

/// Returns the metadata group's replica on the node `id`.
pub(crate) fn voter(id: i32) -> RaftMember {
    RaftMember { node: NodeId(id), id: u64::from(id.unsigned_abs()) + 1 }
}

/// Returns the request for a topic with the default replication factor.
pub(crate) fn spec(name: &str, partitions: i32) -> TopicSpec {
    TopicSpec { name: name.into(), partitions, replication: -1, ..TopicSpec::default() }
}

pub(crate) fn set(name: &str, value: &str) -> ConfigChange {
    ConfigChange { name: name.into(), operation: ConfigOperation::Set, value: Some(value.into()) }
}

/// Applies the records, and returns the change of the last one.
pub(crate) fn apply(image: &mut MetadataImage, records: &[MetadataRecord]) -> MetadataChange {
    let changes = records.iter().map(|record| image.apply(record));
    changes.last().unwrap_or(MetadataChange::Nothing)
}

/// Returns a cluster with the node ids `0..nodes`.
pub(crate) fn cluster(nodes: i32) -> MetadataImage {
    let mut image = MetadataImage::default();
    let records = plan_bootstrap(&image, ClusterId([5; 16]), &[voter(0)]);
    let _ = apply(&mut image, &records);
    for n in 0..nodes {
        let _ = image.apply(&MetadataRecord::Node(node(n)));
    }
    image
}

/// Returns a new cluster of two voters, of which only node 0 has started.
pub(crate) fn forming_cluster() -> MetadataImage {
    let mut image = MetadataImage::default();
    let records = plan_bootstrap(&image, ClusterId([5; 16]), &[voter(0), voter(1)]);
    let _ = apply(&mut image, &records);
    let _ = image.apply(&MetadataRecord::Node(node(0)));
    image
}

/// Plans and applies the creation of a topic.
pub(crate) fn create(
    image: &mut MetadataImage,
    topic: TopicId,
    spec: &TopicSpec,
) -> MetadataChange {
    let records = plan_create_topic(image, &ObservedState::default(), spec, topic).unwrap();
    apply(image, &records)
}
