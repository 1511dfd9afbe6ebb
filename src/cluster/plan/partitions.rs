//! A topic gets more partitions.

use corelog_base::NodeId;

use super::pins::pin;
use super::topics::{begin, check_assignments, check_count, check_reachable, why_there};
use crate::Observed;
use crate::placement::Placer;
use crate::record::Record;
use crate::{Error, Image, Kind, is_internal};

/// More partitions for a topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewPartitions {
    pub topic: String,
    /// How many there shall be in all.
    pub total: i32,
    /// The nodes of each new partition's replicas; empty lets the cluster place them.
    pub assignments: Vec<Vec<NodeId>>,
}

/// The records that add partitions; they have as many replicas as the topic's first one.
///
/// # Errors
/// `UnknownTopic`, `InvalidTopic` for one of the broker's own, `InvalidPartitions`,
/// `InvalidReplicaAssignment`, `InvalidReplicationFactor`, `PolicyViolation`.
pub fn plan_add_partitions(
    image: &Image,
    observed: &Observed,
    asked: &NewPartitions,
) -> Result<Vec<Record>, Error> {
    let name = &asked.topic;
    let Some(topic) = image.topic_named(name) else {
        return Err(Error::new(
            Kind::UnknownTopic,
            format!("there is no topic {name}"),
        ));
    };
    if is_internal(name) {
        let why = format!("what {name} holds is found by its number of partitions: it stays");
        return Err(Error::new(Kind::InvalidTopic, why));
    }
    let have = topic.partition_count();
    let total = u32::try_from(asked.total).unwrap_or(0);
    if total <= have {
        let why = format!(
            "topic {name} has {have} partitions: {} is no increase",
            asked.total
        );
        return Err(Error::new(Kind::InvalidPartitions, why));
    }
    check_count(image, name, have, total - have)?;
    let mut placer = Placer::new(image, observed, topic.partitions());
    let placed = if asked.assignments.is_empty() {
        placer.spread(total, total - have, topic.replication())?
    } else {
        let given = asked.assignments.len();
        if u32::try_from(given).ok() != Some(total - have) {
            let new = total - have;
            let why = format!("{new} new partitions need as many assignments, not {given}");
            return Err(Error::new(Kind::InvalidReplicaAssignment, why));
        }
        check_assignments(image, &asked.assignments, topic.replication())?;
        image.check_cordons(asked.assignments.iter().flatten())?;
        check_reachable(observed, &asked.assignments)?;
        let nodes = asked.assignments.iter();
        nodes.map(|nodes| placer.assign(nodes)).collect()
    };
    let (partitions, later) = begin(
        image,
        observed,
        (topic.id, have),
        placed,
        why_there(&asked.assignments),
    );
    let added = Record::PartitionsAdded {
        topic: topic.id,
        partitions,
    };
    let pinned = pin(image, topic).filter(|_| !asked.assignments.is_empty());
    Ok([added].into_iter().chain(later).chain(pinned).collect())
}
