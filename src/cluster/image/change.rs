//! The effect of one record on the image.

use corelog_base::{GroupId, PartitionIndex, TopicId};

/// What a record changed, for whoever keeps groups, logs and connections.
#[must_use]
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// A snapshot: look at everything again.
    Everything,
    TopicCreated {
        topic: TopicId,
    },
    PartitionsAdded {
        topic: TopicId,
    },
    /// A partition's members shall be others, or are.
    PartitionMoved {
        topic: TopicId,
        partition: PartitionIndex,
    },
    /// The groups that went with it.
    TopicDeleted {
        topic: TopicId,
        groups: Vec<(PartitionIndex, GroupId)>,
    },
    /// Its configurations, or the target of its role.
    TopicConfigured {
        topic: TopicId,
    },
    /// Configurations of brokers: every topic's settings may be others now.
    BrokersConfigured,
    /// Nothing that a group depends on.
    Nothing,
}
