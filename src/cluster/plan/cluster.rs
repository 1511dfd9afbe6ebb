//! Plans changes of the cluster itself: its id, its feature level, the registration of nodes, and
//! blocks of producer ids.

use std::ops::Range;

use corelog_base::{RaftMember, TimestampMs, is_later_incarnation};

use super::files::plan_configs_for_second_node;
use crate::ObservedState;
use crate::record::{FEATURE_LEVEL_MAX, LEVEL_FEATURE, MetadataRecord, NodeRegistration};
use crate::{ClusterId, Error, ErrorKind, MetadataImage};

/// The number of producer ids that one metadata record allocates.
pub const PRODUCER_IDS_PER_BLOCK: i64 = 1000;
/// The exclusive upper bound on the random number of producer ids that are skipped before a block.
const PRODUCER_IDS_SKIPPED_MAX: i64 = 1 << 32;
/// The number of producer ids that one millisecond of the wall clock stands for.
const PRODUCER_IDS_PER_MS: i64 = 1000;
/// The highest producer id that a clock can yield, in the year 2112. Half of the numbers that are
/// exact in JSON remain above it.
const CLOCK_PRODUCER_ID_MAX: i64 = 1 << 52;
/// The producer id from which none are skipped, so that skipping can't use them up.
const SKIPPING_PRODUCER_IDS_END: i64 = 1 << 61;

/// Returns the records that the metadata lacks before a node can serve: the cluster id, the
/// controller quorum `voters`, and a supported feature level.
///
/// A new cluster gets the highest level. One of an earlier release is raised to the lowest, so its
/// nodes can still go back to the previous release.
pub fn plan_bootstrap(
    image: &MetadataImage,
    id: ClusterId,
    voters: &[RaftMember],
) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    if image.cluster_id().is_none() {
        records.push(MetadataRecord::Cluster(id));
    }
    // The initial voters precede the level, or they would count as a change of the members.
    if image.voters().is_empty() {
        records.push(MetadataRecord::Voters(voters.to_vec()));
    }

    let levels = image.local().feature_levels();
    if image.cluster_id().is_none() {
        records.push(feature_level_record(*levels.end()));
    } else if image.needs_raise() {
        records.push(feature_level_record(*levels.start()));
    }
    records
}

fn feature_level_record(level: u16) -> MetadataRecord {
    MetadataRecord::Feature { name: LEVEL_FEATURE.into(), level }
}

/// Returns the record that raises the feature level to `target`, or none if the cluster has that
/// level.
///
/// Afterwards no node can be downgraded to a release that doesn't support it.
///
/// # Errors
/// `InvalidRequest` if the level is too low or unknown, or a node is too old, unregistered or
/// unreachable.
pub fn plan_finalize_upgrade(
    image: &MetadataImage,
    observed: &ObservedState,
    target: u16,
) -> Result<Vec<MetadataRecord>, Error> {
    let refuse = |message: String| Err(Error::new(ErrorKind::InvalidRequest, message));
    let current = image.feature_level();

    if target < current {
        return refuse(format!(
            "the cluster has reached feature level {current}, which cannot be lowered"
        ));
    }
    if target > FEATURE_LEVEL_MAX {
        return refuse(format!(
            "this version of corelog doesn't support feature level {target}: the highest is {FEATURE_LEVEL_MAX}"
        ));
    }

    let outdated: Vec<String> = image
        .nodes()
        .filter(|node| *node.supported_levels.end() < target)
        .map(|node| node.id.to_string())
        .collect();
    if !outdated.is_empty() {
        return refuse(format!(
            "these nodes run an older version of corelog, which doesn't support feature level {target}: {}. Start the newer \
             version there first",
            outdated.join(", ")
        ));
    }

    if target == current {
        return Ok(Vec::new());
    }

    for node in image.metadata_replicas().iter().map(|member| member.replica.node) {
        if image.node(node).is_none() {
            return refuse(format!(
                "node {node} has not started yet, and may run an older version"
            ));
        }
        // If the node returned with an older release, it would exit at this record, and again at
        // each start.
        if observed.unreachable.contains(&node) {
            return refuse(format!(
                "node {node} can't be reached, and may come back with an older version: start it, or remove it from \
                 the cluster first"
            ));
        }
    }

    Ok(vec![feature_level_record(target)])
}

/// Checks that nodes may join and leave, and partitions may move.
///
/// # Errors
/// `InvalidRequest` while the cluster is forming.
pub(super) fn check_moves_supported(image: &MetadataImage) -> Result<(), Error> {
    if !image.is_forming() {
        return Ok(());
    }

    let mut voters = image.voters().iter().map(|voter| voter.node);
    let message = match voters.find(|node| image.node(*node).is_none()) {
        Some(node) => format!("the cluster is new, and node {node} has not started yet"),
        None => "the last node has only just started: try again".into(),
    };
    Err(Error::new(ErrorKind::InvalidRequest, message))
}

/// Returns the records that register a starting node, or none if its registration is unchanged.
///
/// # Errors
/// `InvalidRequest` if:
/// - the id is negative, or the node has no core, host or port;
/// - the node's release is too old, or the node was not admitted;
/// - the data directory is neither the registered one nor a successor of it.
pub fn plan_register_node(
    image: &MetadataImage,
    node: &NodeRegistration,
) -> Result<Vec<MetadataRecord>, Error> {
    let refuse = |message: String| Err(Error::new(ErrorKind::InvalidRequest, message));
    if node.id.0 < 0 || node.cores == 0 || node.host.is_empty() || node.port == 0 {
        return refuse(format!("{node:?} is not a node that clients can reach"));
    }

    let registered = image.node(node.id);
    // Keep the registered state, because a starting node is unaware that it is being drained.
    let state = registered.map_or(node.state, |registered| registered.state);
    let node = NodeRegistration { state, ..node.clone() };
    if registered == Some(&node) {
        return Ok(Vec::new());
    }

    if *node.supported_levels.end() < image.feature_level() {
        return refuse(format!(
            "the cluster has reached feature level {}, and this node's version of corelog doesn't support it: start a \
             newer one",
            image.feature_level()
        ));
    }

    let is_member = image.metadata_replicas().iter().any(|member| member.replica.node == node.id);
    if registered.is_none() && !is_member {
        return refuse(format!(
            "node {} is not a member of this cluster, or has left it: start it with an empty data directory",
            node.id
        ));
    }

    // A registration that predates incarnations has 0, and matches any data directory.
    let has_other_dir = |registered: &NodeRegistration| {
        let old = registered.incarnation;
        let new = node.incarnation;
        old != 0 && old != new && !is_later_incarnation(new, old)
    };
    if registered.is_some_and(has_other_dir) {
        return refuse(format!(
            "node {} of this cluster has another data directory: start the node from that one",
            node.id
        ));
    }

    let mut records = plan_configs_for_second_node(image, node.id);
    records.push(MetadataRecord::Node(node));
    Ok(records)
}

/// Returns the next unused block of producer ids, and the record that allocates it.
///
/// `image` may come from a backup or a snapshot, and lack blocks whose producers still run. A
/// partition would drop their batches as duplicates if their ids were given again. So the block
/// begins no lower than the clock, which has passed the lost blocks, and after a random step,
/// which parts two histories whatever the clock shows.
///
/// # Panics
/// If all 2^63 ids are gone.
pub fn plan_producer_ids(
    image: &MetadataImage,
    now: TimestampMs,
    random: u64,
) -> (Range<i64>, Vec<MetadataRecord>) {
    let by_clock = now.0.saturating_mul(PRODUCER_IDS_PER_MS).min(CLOCK_PRODUCER_ID_MAX);
    let mut first = image.next_producer().max(by_clock);
    if first < SKIPPING_PRODUCER_IDS_END {
        first += random.cast_signed().rem_euclid(PRODUCER_IDS_SKIPPED_MAX);
    }

    let next = first.checked_add(PRODUCER_IDS_PER_BLOCK).expect("2^63 producer ids are enough");
    (first..next, vec![MetadataRecord::ProducerIds { next }])
}

/// Checks that the cluster has formed. `feature` names what needs that, as a plural noun phrase.
///
/// # Errors
/// `FeatureLevelTooLow` while the cluster is forming.
pub fn check_formed(image: &MetadataImage, feature: &str) -> Result<(), Error> {
    if !image.is_forming() {
        return Ok(());
    }

    let message = format!("the cluster is new, and has {feature} once all its nodes have started");
    Err(Error::new(ErrorKind::FeatureLevelTooLow, message))
}

#[cfg(test)]
#[path = "cluster_test.rs"]
mod tests;
