//! Plans the addition of partitions to a topic (CreatePartitions).

use corelog_base::NodeId;

use super::pins::plan_pin;
use super::topics::{
    build_partitions, check_assignments, check_partition_limits, check_reachable,
    initial_move_reason,
};
use crate::ObservedState;
use crate::placement::PartitionPlacer;
use crate::record::MetadataRecord;
use crate::{Error, ErrorKind, MetadataImage, is_internal};

/// A request to add partitions to a topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewPartitions {
    pub topic: String,
    /// The topic's number of partitions afterwards, including the existing ones.
    pub total: i32,
    /// The replica nodes of each new partition. If empty, the cluster chooses them.
    pub assignments: Vec<Vec<NodeId>>,
}

/// Returns the records that add partitions to a topic. Each gets as many replicas as the topic's
/// first partition.
///
/// # Errors
/// `UnknownTopic`, `InvalidTopic` for an internal topic, `InvalidPartitions`,
/// `InvalidReplicaAssignment`, `InvalidReplicationFactor`, `PolicyViolation`.
pub fn plan_add_partitions(
    image: &MetadataImage,
    observed: &ObservedState,
    request: &NewPartitions,
) -> Result<Vec<MetadataRecord>, Error> {
    let name = &request.topic;
    let Some(topic) = image.topic_named(name) else {
        return Err(Error::new(ErrorKind::UnknownTopic, format!("there is no topic {name}")));
    };
    if image.topic_named(name).is_some_and(|topic| image.is_owned_by_registry(topic)) {
        let message = "the schema registry's topic must have one partition";
        return Err(Error::new(ErrorKind::PolicyViolation, message));
    }
    if is_internal(name) {
        let message = format!(
            "internal topic {name} can't grow: its keys are located by its number of partitions"
        );
        return Err(Error::new(ErrorKind::InvalidTopic, message));
    }

    let current = topic.partition_count();
    let total = u32::try_from(request.total).unwrap_or(0);
    if total <= current {
        let message =
            format!("topic {name} has {current} partitions: {} is no increase", request.total);
        return Err(Error::new(ErrorKind::InvalidPartitions, message));
    }
    check_partition_limits(image, name, current, total - current)?;

    let mut placer = PartitionPlacer::new(image, observed, name, topic.partitions());
    let placed = if request.assignments.is_empty() {
        placer.place_partitions(
            total,
            total - current,
            topic.replication_factor(),
            topic.configs(),
        )?
    } else {
        let given = request.assignments.len();
        if u32::try_from(given).ok() != Some(total - current) {
            let new = total - current;
            let message = format!("{new} new partitions need as many assignments, not {given}");
            return Err(Error::new(ErrorKind::InvalidReplicaAssignment, message));
        }

        check_assignments(image, &request.assignments, topic.replication_factor())?;
        image.check_cordons(request.assignments.iter().flatten())?;
        check_reachable(observed, &request.assignments)?;

        request.assignments.iter().map(|nodes| placer.assign(nodes)).collect()
    };

    let (partitions, moves) = build_partitions(
        image,
        observed,
        topic.id,
        current,
        placed,
        initial_move_reason(&request.assignments),
    );
    let added = MetadataRecord::PartitionsAdded { topic: topic.id, partitions };
    let pinned = plan_pin(topic).filter(|_| !request.assignments.is_empty());
    Ok([added].into_iter().chain(moves).chain(pinned).collect())
}
