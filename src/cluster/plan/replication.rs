//! Plans changes of a topic's replication factor.

use corelog_base::NodeId;

use super::cluster::check_moves_supported;
use super::layout::{MoveBlocked, PlanOrigin, PlannedLayout, ReplicaRole};
use super::moves::require_topic;
use crate::record::{MetadataRecord, MoveReason, PartitionRegistration};
use crate::topic_names::{INTERNAL_TOPICS, TRANSACTION_STATE};
use crate::{Error, ErrorKind, MetadataImage, ObservedState};

/// The fewest replicas that keep a quorum while one node is stopped.
const FAULT_TOLERANT_FACTOR: usize = 3;
/// The replication factor whose quorum needs both replicas, and which is thus less available than a
/// single replica.
const FRAGILE_FACTOR: usize = 2;

/// Returns the moves that give each partition of a topic `factor` replicas. In-sync replicas stay
/// where they are.
///
/// # Errors
/// `UnknownTopic`, `InvalidReplicationFactor`, `InvalidRequest` while the cluster is forming.
pub fn plan_replication_factor(
    image: &MetadataImage,
    observed: &ObservedState,
    name: &str,
    factor: u16,
) -> Result<Vec<MetadataRecord>, Error> {
    check_moves_supported(image)?;
    let topic = require_topic(image, name)?;

    let refuse = |message: String| Err(Error::new(ErrorKind::InvalidReplicationFactor, message));
    let factor = usize::from(factor);
    let nodes = image.replicas_max();
    if factor == 0 || factor > nodes {
        return refuse(format!("{factor} replicas need as many brokers, and there are {nodes}"));
    }

    let mut layout = PlannedLayout::new(image, observed, PlanOrigin::Request);
    let mut blocked = Vec::new();
    for partition in topic.partitions() {
        let mut nodes = shrunk_target(&layout, partition, factor);
        let planned = add_best_nodes(&layout, partition, &mut nodes, factor)
            .and_then(|()| layout.move_to(topic.id, partition, &nodes, MoveReason::Requested));
        blocked.extend(planned.err());
    }

    let Some(first) = blocked.first() else {
        return Ok(layout.into_records());
    };

    let count = blocked.iter().filter(|other| *other == first).count();
    refuse(match first {
        MoveBlocked::TooFewNodes => {
            format!("too few brokers can be reached for {count} of its partitions")
        }
        MoveBlocked::DisksFull => format!(
            "no broker has disk space for another replica of {count} of its partitions: free space or add a node"
        ),
        MoveBlocked::NoQuorum => format!(
            "{count} of its partitions would have no quorum, because too few replicas are in sync and can be \
             reached: see `corelog cluster health`"
        ),
    })
}

impl MetadataImage {
    /// Returns the replication factor with which the internal topic `name` would be created now.
    ///
    /// It is capped at the number of nodes, because no consumer group works without such a topic.
    pub fn internal_topic_replication(&self, name: &str) -> usize {
        let nodes = self.replicas_max();
        avoid_fragile_factor(configured_factor(self, name)).min(nodes).max(1)
    }
}

/// Returns the replication factor that the broker settings specify for an internal topic.
fn configured_factor(image: &MetadataImage, internal_topic: &str) -> usize {
    let settings = image.broker_settings();
    usize::from(match internal_topic {
        TRANSACTION_STATE => settings.transactions.state_replication,
        _ => settings.groups.offsets_replication,
    })
}

/// Raises a replication factor of two to three, because all groups and transactions depend on the
/// internal topics.
fn avoid_fragile_factor(factor: usize) -> usize {
    match factor {
        FRAGILE_FACTOR => FAULT_TOLERANT_FACTOR,
        _ => factor,
    }
}

/// Plans moves that raise internal topics to their configured replication factor, once there are
/// enough nodes. They also get as many replicas as new topics do, up to three.
pub(super) fn grow_internal_topics(layout: &mut PlannedLayout<'_>) {
    let image = layout.image();
    let default = usize::from(image.broker_settings().replication_default);

    for topic in INTERNAL_TOPICS.iter().filter_map(|name| image.topic_named(name)) {
        let requested =
            configured_factor(image, &topic.name).max(default.min(FAULT_TOLERANT_FACTOR));
        let factor = avoid_fragile_factor(requested);
        for partition in topic.partitions() {
            if !layout.has_free_slot() || partition.target().len() >= factor {
                continue;
            }

            let mut nodes = partition.target_nodes();
            // A drain comes first. The added node may be the only one that could take the drained
            // replica, whose node could then never leave.
            if nodes.iter().any(|node| image.is_drained(*node)) {
                continue;
            }

            let is_short = add_best_nodes(layout, partition, &mut nodes, factor).is_err();
            // Adding only some replicas is better than adding none, unless the result is two.
            if !is_short || nodes.len() != FRAGILE_FACTOR || requested == FRAGILE_FACTOR {
                layout.try_move(topic.id, partition, &nodes, MoveReason::MissingReplicas);
            }
        }
    }
}

/// Adds the best nodes to `nodes` until it has `factor`. After an error, it keeps the nodes added
/// so far.
fn add_best_nodes(
    layout: &PlannedLayout<'_>,
    partition: &PartitionRegistration,
    nodes: &mut Vec<NodeId>,
    factor: usize,
) -> Result<(), MoveBlocked> {
    while nodes.len() < factor {
        nodes.push(layout.best_node(partition, nodes, ReplicaRole::Follower)?);
    }
    Ok(())
}

/// Returns the partition's target, cut to at most `factor` nodes. The replicas that are worst by
/// the planner's goals are dropped first.
///
/// Replicas that are unreachable or out of sync are the worst.
fn shrunk_target(
    layout: &PlannedLayout<'_>,
    partition: &PartitionRegistration,
    factor: usize,
) -> Vec<NodeId> {
    let image = layout.image();
    let observed = layout.observed();

    let mut nodes = partition.target_nodes();
    while nodes.len() > factor {
        let ranked = nodes.iter().enumerate().map(|(position, node)| {
            let is_new = !partition.has_replica_on(*node);
            let is_out_of_sync = !is_new && !observed.is_in_sync(partition.group, *node);
            let is_unfit = (!observed.is_reachable(*node), is_out_of_sync);
            let fill = layout.space().fill_after_moves(*node);
            let neighbours = image.neighbours(*node, &nodes);
            // On a tie the last replica is dropped, so the preferred leader stays.
            (is_unfit, image.is_drained(*node), neighbours, is_new, fill, position)
        });

        let (.., position) = ranked.max().expect("there are more nodes than the factor");
        nodes.remove(position);
    }

    nodes
}
