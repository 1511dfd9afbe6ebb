//! The effect of one record on the image.

use corelog_base::{GroupId, PartitionIndex, TopicId};

/// A summary of what a record has changed, for the code that manages Raft groups, logs and
/// connections.
#[must_use]
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MetadataChange {
    /// A snapshot has replaced the image, so anything may have changed.
    Everything,
    TopicCreated {
        topic: TopicId,
    },
    PartitionsAdded {
        topic: TopicId,
    },
    /// A partition's move has started, has got a new target, or has completed.
    PartitionMoved {
        topic: TopicId,
        partition: PartitionIndex,
    },
    TopicDeleted {
        topic: TopicId,
        /// The deleted partitions with their Raft groups.
        groups: Vec<(PartitionIndex, GroupId)>,
    },
    /// A recovery has changed a partition's offset floor.
    PartitionRecovered {
        topic: TopicId,
        partition: PartitionIndex,
    },
    /// A topic's configs, its mirror role or its source's settings have changed.
    TopicConfigured {
        topic: TopicId,
    },
    /// Broker configs have changed, which may affect the settings of every topic.
    BrokersConfigured,
    /// The record has changed nothing that a partition depends on.
    Nothing,
}
