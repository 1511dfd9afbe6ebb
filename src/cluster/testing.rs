//! Test helpers that build images with nodes and topics, using only planned records.

use corelog_base::{Member, NodeId, TopicId};

use crate::{
    Change, ClusterId, ConfigChange, ConfigOperation, Image, Node, Observed, Record, TopicSpec,
    plan_bootstrap, plan_create_topic, plan_level, plan_register_node,
};

pub(crate) fn id(n: u8) -> TopicId {
    TopicId([n; 16])
}

/// Returns the registration of an active node with two cores.
pub(crate) fn node(id: i32) -> Node {
    Node {
        id: NodeId(id),
        host: format!("b{id}"),
        port: 9092,
        cores: 2,
        ..Node::default()
    }
}

/// Returns the metadata group's replica on the node `id`.
pub(crate) fn voter(id: i32) -> Member {
    Member {
        node: NodeId(id),
        id: u64::from(id.unsigned_abs()) + 1,
    }
}

/// Returns the request for a topic with the default replication factor.
pub(crate) fn spec(name: &str, partitions: i32) -> TopicSpec {
    TopicSpec {
        name: name.into(),
        partitions,
        replication: -1,
        ..TopicSpec::default()
    }
}

pub(crate) fn set(name: &str, value: &str) -> ConfigChange {
    ConfigChange {
        name: name.into(),
        operation: ConfigOperation::Set,
        value: Some(value.into()),
    }
}

/// Applies the records, and returns the change of the last one.
pub(crate) fn apply(image: &mut Image, records: &[Record]) -> Change {
    let changes = records.iter().map(|record| image.apply(record));
    changes.last().unwrap_or(Change::Nothing)
}

/// Returns a cluster with the node ids `0..nodes`.
pub(crate) fn cluster(nodes: i32) -> Image {
    let mut image = Image::default();
    let records = plan_bootstrap(&image, ClusterId([5; 16]), &[voter(0)]);
    let _ = apply(&mut image, &records);
    for n in 0..nodes {
        let records = plan_register_node(&image, &node(n)).unwrap();
        let _ = apply(&mut image, &records);
    }
    let records = plan_level(&image);
    let _ = apply(&mut image, &records);
    image
}

/// Plans and applies the creation of a topic.
pub(crate) fn create(image: &mut Image, topic: TopicId, spec: &TopicSpec) -> Change {
    let records = plan_create_topic(image, &Observed::default(), spec, topic).unwrap();
    apply(image, &records)
}
