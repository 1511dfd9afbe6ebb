//! What changing members added to the records on disk. Frozen: a change is a new version beside it.

use rkyv::{Archive, Deserialize, Serialize};

use corelog_base::{Member, NodeId, PartitionIndex, TopicId};

use crate::record::{Admitted, MoveReason, Moving, Snapshot, TopicCreated};
use crate::v1::{ReplicaV1, members_in, members_out};
use crate::v2::SnapshotV2;
use crate::{Error, Kind};

/// `reason` 1: asked for; 2: a node is drained; 3: an internal topic's replicas; 4: balance.
#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct MovingV1 {
    topic: [u8; 16],
    partition: i32,
    target: Vec<ReplicaV1>,
    others: Vec<ReplicaV1>,
    reason: u8,
    epoch: u32,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct MovedV1 {
    topic: [u8; 16],
    partition: i32,
    replicas: Vec<ReplicaV1>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct AdmittedV1 {
    node: i32,
    name: String,
    incarnation: u64,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct NodeRemovedV1 {
    pub(crate) node: i32,
}

/// `before` has all topics, as if nothing moved.
#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct SnapshotV3 {
    before: SnapshotV2,
    moving: Vec<MovingV1>,
    learners: Vec<ReplicaV1>,
    admitted: Vec<AdmittedV1>,
    next_node: i32,
    changes: u32,
    members_epoch: u32,
}

impl MovingV1 {
    pub(crate) fn new(topic: TopicId, partition: PartitionIndex, moving: &Moving) -> Self {
        Self {
            topic: topic.0,
            partition: partition.0,
            target: members_out(&moving.target),
            others: members_out(&moving.others),
            reason: match moving.reason {
                MoveReason::Asked => 1,
                MoveReason::Drain => 2,
                MoveReason::Replicas => 3,
                MoveReason::Balance => 4,
            },
            epoch: moving.epoch,
        }
    }

    pub(crate) fn into_parts(self) -> Result<(TopicId, PartitionIndex, Moving), Error> {
        let reason = match self.reason {
            1 => MoveReason::Asked,
            2 => MoveReason::Drain,
            3 => MoveReason::Replicas,
            4 => MoveReason::Balance,
            other => return Err(malformed(format!("a move for an unknown reason {other}"))),
        };
        let moving = Moving {
            target: members_in(self.target),
            others: members_in(self.others),
            reason,
            epoch: self.epoch,
        };
        Ok((TopicId(self.topic), PartitionIndex(self.partition), moving))
    }
}

impl MovedV1 {
    pub(crate) fn new(topic: TopicId, partition: PartitionIndex, replicas: &[Member]) -> Self {
        Self {
            topic: topic.0,
            partition: partition.0,
            replicas: members_out(replicas),
        }
    }

    pub(crate) fn into_parts(self) -> (TopicId, PartitionIndex, Vec<Member>) {
        let topic = TopicId(self.topic);
        let partition = PartitionIndex(self.partition);
        (topic, partition, members_in(self.replicas))
    }
}

impl From<&Admitted> for AdmittedV1 {
    fn from(admitted: &Admitted) -> Self {
        Self {
            node: admitted.node.0,
            name: admitted.name.clone(),
            incarnation: admitted.incarnation,
        }
    }
}

impl From<AdmittedV1> for Admitted {
    fn from(admitted: AdmittedV1) -> Self {
        Self {
            node: NodeId(admitted.node),
            name: admitted.name,
            incarnation: admitted.incarnation,
        }
    }
}

impl From<&Snapshot> for SnapshotV3 {
    fn from(image: &Snapshot) -> Self {
        let moving = |topic: &TopicCreated| {
            let partitions = topic.partitions.iter();
            let moving = partitions.filter_map(|partition| {
                let moving = partition.moving.as_deref()?;
                Some(MovingV1::new(topic.id, partition.index, moving))
            });
            moving.collect::<Vec<_>>()
        };
        Self {
            before: SnapshotV2::from(image),
            moving: image.topics.iter().flat_map(moving).collect(),
            learners: members_out(&image.learners),
            admitted: image.admitted.iter().map(AdmittedV1::from).collect(),
            next_node: image.next_node,
            changes: image.changes,
            members_epoch: image.members_epoch,
        }
    }
}

impl TryFrom<SnapshotV3> for Snapshot {
    type Error = Error;

    fn try_from(image: SnapshotV3) -> Result<Self, Error> {
        let mut out = Self::try_from(image.before)?;
        // They are in the order of the topics.
        let mut topics = out.topics.iter_mut().peekable();
        for moving in image.moving {
            let (id, index, moving) = moving.into_parts()?;
            while topics.next_if(|topic| topic.id != id).is_some() {}
            let topic = topics.peek_mut();
            let partitions = topic.map(|topic| &mut topic.partitions);
            let at = usize::try_from(index.0).ok();
            let partition = partitions.zip(at).and_then(|(all, at)| all.get_mut(at));
            let partition = partition.ok_or_else(|| malformed("a move of no partition".into()))?;
            partition.moving = Some(Box::new(moving));
        }
        out.learners = members_in(image.learners);
        out.admitted = image.admitted.into_iter().map(Admitted::from).collect();
        out.next_node = image.next_node;
        (out.changes, out.members_epoch) = (image.changes, image.members_epoch);
        Ok(out)
    }
}

fn malformed(why: String) -> Error {
    Error::new(Kind::Malformed, why)
}
