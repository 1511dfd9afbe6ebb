//! Partitions get more or fewer replicas.

use corelog_base::NodeId;

use super::cluster::check_level;
use super::layout::{Blocked, Layout, Origin, Role};
use super::moves::named;
use crate::names::{INTERNAL, TRANSACTION_STATE};
use crate::record::{MoveReason, Partition, Record};
use crate::{Error, Image, Kind, Observed};

/// The fewest replicas that keep a quorum while one node is stopped.
const TOLERANT: usize = 3;
/// A quorum of two needs both, so this factor is available less often than a single replica.
const FRAGILE: usize = 2;

/// The records that give each partition of a topic so many replicas. The replicas in sync stay where they are.
///
/// # Errors
/// `UnknownTopic`, `InvalidReplicationFactor`, `InvalidRequest` while some node runs an older version.
pub fn plan_replication_factor(
    image: &Image,
    observed: &Observed,
    name: &str,
    factor: u16,
) -> Result<Vec<Record>, Error> {
    check_level(image)?;
    let topic = named(image, name)?;
    let refuse = |why: String| Err(Error::new(Kind::InvalidReplicationFactor, why));
    let factor = usize::from(factor);
    let nodes = image.replicas_max();
    if factor == 0 || factor > nodes {
        return refuse(format!(
            "{factor} replicas need as many brokers, and there are {nodes}"
        ));
    }
    let mut layout = Layout::new(image, observed, Origin::Request);
    let mut blocked = Vec::new();
    for partition in topic.partitions() {
        let mut nodes = shrunk(&layout, partition, factor);
        let planned = grow(&layout, partition, &mut nodes, factor)
            .and_then(|()| layout.move_to(topic.id, partition, &nodes, MoveReason::Asked));
        blocked.extend(planned.err());
    }
    let Some(first) = blocked.first() else {
        return Ok(layout.into_records());
    };
    let count = blocked.iter().filter(|other| *other == first).count();
    refuse(match first {
        Blocked::TooFewNodes => {
            format!("too few brokers can be reached for {count} of its partitions")
        }
        Blocked::DisksFull => format!(
            "no broker has disk space for another replica of {count} of its partitions: free space or add a node"
        ),
        Blocked::NoQuorum => format!(
            "{count} of its partitions would have no quorum, because too few replicas are in sync and can be \
             reached: see `corelog cluster health`"
        ),
    })
}

impl Image {
    /// The replication factor with which an internal topic is created now. No group works without such a topic, so a
    /// setting that asks for more replicas than there are nodes gets as many as there are.
    pub fn internal_replication(&self, name: &str) -> usize {
        let nodes = self.replicas_max();
        tolerant(configured(self, name)).min(nodes).max(1)
    }
}

fn configured(image: &Image, internal_topic: &str) -> usize {
    let settings = image.broker_settings();
    usize::from(match internal_topic {
        TRANSACTION_STATE => settings.transactions.state_replication,
        _ => settings.groups.offsets_replication,
    })
}

/// All groups and transactions depend on the internal topics, so these get three replicas where two are asked for.
fn tolerant(factor: usize) -> usize {
    match factor {
        FRAGILE => TOLERANT,
        _ => factor,
    }
}

/// Internal topics get the replicas that their settings ask for, once there are nodes. They also get as many as new
/// topics do, up to three. A drain comes first: the node that a partition grows to may be the only one for its drained
/// replica, whose node could then never leave.
pub(super) fn grow_internal_topics(layout: &mut Layout<'_>) {
    let image = layout.image();
    let default = usize::from(image.broker_settings().replication_default);
    for topic in INTERNAL.iter().filter_map(|name| image.topic_named(name)) {
        let asked = configured(image, &topic.name).max(default.min(TOLERANT));
        let factor = tolerant(asked);
        for partition in topic.partitions() {
            if !layout.has_slot() || partition.target().len() >= factor {
                continue;
            }
            let mut nodes = partition.target_nodes();
            if nodes.iter().any(|node| image.is_drained(*node)) {
                continue;
            }
            let is_short = grow(layout, partition, &mut nodes, factor).is_err();
            // Some of the missing replicas are better than none, unless they make two.
            if !is_short || nodes.len() != FRAGILE || asked == FRAGILE {
                layout.try_move(topic.id, partition, &nodes, MoveReason::Replicas);
            }
        }
    }
}

/// Adds the best nodes until there are `factor`. After an error, `nodes` has those that were found.
fn grow(
    layout: &Layout<'_>,
    partition: &Partition,
    nodes: &mut Vec<NodeId>,
    factor: usize,
) -> Result<(), Blocked> {
    while nodes.len() < factor {
        nodes.push(layout.best(partition, nodes, Role::Follower)?);
    }
    Ok(())
}

/// A partition's target with at most `factor` nodes. The replicas go in the order of the planner's goals.
fn shrunk(layout: &Layout<'_>, partition: &Partition, factor: usize) -> Vec<NodeId> {
    let image = layout.image();
    let observed = layout.observed();
    let mut nodes = partition.target_nodes();
    while nodes.len() > factor {
        let ranked = nodes.iter().enumerate().map(|(at, node)| {
            let is_new = !partition.has_replica_on(*node);
            let is_out_of_sync = !is_new && !observed.is_in_sync(partition.group, *node);
            let is_unfit = (!observed.is_reachable(*node), is_out_of_sync);
            let fill = layout.space().fill_after_moves(*node);
            let mates = image.rack_mates(*node, &nodes);
            // Of equals the last one goes, so the preferred leader stays.
            (is_unfit, image.is_drained(*node), mates, is_new, fill, at)
        });
        let (.., at) = ranked.max().expect("there are more than the factor");
        nodes.remove(at);
    }
    nodes
}
