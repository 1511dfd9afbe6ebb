//! What is known of topics.

use corelog_base::{ColdSort, CoreId, LeaderEpoch, NodeId, PartitionIndex, TopicId};
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::v1::ArchivedPartition;

use crate::error::check;
use crate::{Error, Kind};

/// A topic as the broker describes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Topic {
    pub name: String,
    pub id: TopicId,
    /// Ascending from 0.
    pub partitions: Vec<Partition>,
    error: i16,
}

/// Who has a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Partition {
    pub index: PartitionIndex,
    /// None while one is elected.
    pub leader: Option<NodeId>,
    pub epoch: LeaderEpoch,
    /// The core that owns it on the leader.
    pub core: CoreId,
}

/// The node and the core that lead a partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Leader {
    pub node: NodeId,
    pub core: CoreId,
}

impl Partition {
    pub(crate) fn led_by(&self) -> Result<Leader, Error> {
        let index = self.index;
        let core = self.core;
        let node = self.leader.ok_or_else(|| {
            let code = Kind::Broker(ErrorCode::LEADER_NOT_AVAILABLE);
            Error::new(code, format!("partition {index} is offline"))
        })?;
        Ok(Leader { node, core })
    }
}

impl Topic {
    pub(crate) fn of(name: &str, id: [u8; 16], error: i16, told: &[ArchivedPartition]) -> Self {
        let partitions = told.iter().map(|partition| Partition {
            index: PartitionIndex(partition.index.to_native()),
            leader: Some(NodeId(partition.leader.to_native())).filter(|node| node.0 >= 0),
            epoch: LeaderEpoch(partition.epoch.to_native()),
            core: CoreId(partition.core.to_native()),
        });
        let mut partitions: Vec<Partition> = partitions.collect();
        partitions.cold_sort_by_key(|partition| partition.index);
        Self {
            name: name.to_owned(),
            id: TopicId(id),
            error,
            partitions,
        }
    }

    pub(crate) fn has_error(&self) -> bool {
        self.error != 0
    }

    /// # Errors
    /// The broker's own about this topic; `Protocol` for one without partitions.
    pub(crate) fn check(&self) -> Result<(), Error> {
        check(self.error, "", || format!("topic '{}'", self.name))?;
        let numbered = (0..).zip(&self.partitions);
        let mut numbered = numbered.map(|(at, partition)| partition.index == PartitionIndex(at));
        if self.partitions.is_empty() || numbered.any(|right| !right) {
            let context = format!("topic '{}' has partitions that are not numbered", self.name);
            return Err(Error::new(Kind::Protocol, context));
        }
        Ok(())
    }

    pub(crate) fn partition(&self, index: PartitionIndex) -> Option<&Partition> {
        self.partitions.get(usize::try_from(index.0).ok()?)
    }

    /// # Errors
    /// `Invalid` if the topic has no such partition.
    pub(crate) fn existing(&self, index: PartitionIndex) -> Result<&Partition, Error> {
        self.partition(index).ok_or_else(|| {
            let name = &self.name;
            let count = self.partitions.len();
            let context = format!("topic '{name}' has no partition {index}: it has {count}");
            Error::new(Kind::Invalid, context)
        })
    }

    /// # Errors
    /// There is no such partition, or it has no leader.
    pub(crate) fn leader(&self, index: PartitionIndex) -> Result<Leader, Error> {
        self.existing(index)?.led_by()
    }
}
