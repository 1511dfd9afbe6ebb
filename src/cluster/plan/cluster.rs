//! Plans changes of the cluster itself: its id, its feature level, the registration of nodes, and
//! blocks of producer ids.

use std::ops::Range;

use corelog_base::{Member, succeeds};

use super::files::plan_growth;
use crate::Observed;
use crate::record::{LEVEL, LEVEL_FEATURE, LEVEL_OF_MOVES, LEVELS, Node, Record};
use crate::{ClusterId, Error, Image, Kind};

/// The number of producer ids that one metadata record allocates.
pub const PRODUCER_IDS_A_BLOCK/*>PRODUCER_IDS_PER_BLOCK*/: i64 = 1000;

/// Returns the initial records that the metadata still lacks: the cluster id, the lowest feature
/// level, and the controller quorum `voters`.
///
/// This also completes the metadata that an earlier release has created.
pub fn plan_bootstrap(image: &Image, id: ClusterId, voters: &[Member]) -> Vec<Record> {
    let mut records = Vec::new();
    if image.cluster_id().is_none() {
        records.push(Record::Cluster(id));
    }
    // Below this level a cluster has only one node, so no other node can be too old for it.
    if image.level() < *LEVELS.start() {
        records.push(level(*LEVELS.start()));
    }
    if image.voters().is_empty() {
        records.push(Record::Voters(voters.to_vec()));
    }
    records
}

fn level/*>feature_level_record*/(level: u16) -> Record {
    Record::Feature {
        name: LEVEL_FEATURE.into(),
        level,
    }
}

/// Returns the record that raises the feature level without an operator, if one is due.
///
/// A new cluster gets the highest level that all nodes support. An existing one stops before the
/// levels that an operator must finalize, so its nodes can still be downgraded.
pub fn plan_level/*>plan_automatic_upgrade*/(image: &Image) -> Vec<Record> {
    // A voter that has not registered may support only the lowest level.
    let mut voters = image.voters().iter();
    if voters.any(|voter| image.node(voter.node).is_none()) {
        return Vec::new();
    }
    let automatic_max = if image.level() <= *LEVELS.start() {
        LEVEL
    } else {
        LEVEL_OF_MOVES
    };
    let supported = image.nodes().map(|node| *node.versions.end()).min();
    let target = supported.map_or(0, |supported| supported.min(automatic_max));
    if target > image.level() {
        vec![level(target)]
    } else {
        Vec::new()
    }
}

/// Returns the record that raises the feature level to `target`, or none if the cluster has that
/// level.
///
/// Afterwards no node can be downgraded to a release that doesn't support it.
///
/// # Errors
/// `InvalidRequest` if the level is too low or unknown, or a node is too old, unregistered or
/// unreachable.
pub fn plan_finalize/*>plan_finalize_upgrade*/(
    image: &Image,
    observed: &Observed,
    target: u16,
) -> Result<Vec<Record>, Error> {
    let refuse = |message: String| Err(Error::new(Kind::InvalidRequest, message));
    let current = image.level();
    if target < current {
        return refuse(format!(
            "the cluster has reached feature level {current}, which cannot be lowered"
        ));
    }
    if target > LEVEL {
        return refuse(format!(
            "this version of corelog doesn't support feature level {target}: the highest is {LEVEL}"
        ));
    }
    let outdated = image.nodes().filter(|node| *node.versions.end() < target);
    let outdated: Vec<String> = outdated.map(|node| node.id.to_string()).collect();
    if !outdated.is_empty() {
        return refuse(format!(
            "these nodes run an older version of corelog, which doesn't know feature level {target}: {}. Start the newer \
             version there first",
            outdated.join(", ")
        ));
    }
    if target == current {
        return Ok(Vec::new());
    }
    for node in image
        .metadata_replicas()
        .iter()
        .map(|member| member.replica.node)
    {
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
    Ok(vec![level(target)])
}

/// Checks that the feature level allows nodes to join and leave, and partitions to move.
///
/// # Errors
/// `InvalidRequest`, naming the node with the older release.
pub(super) fn check_level/*>check_moves_supported*/(image: &Image) -> Result<(), Error> {
    if image.level() >= LEVEL_OF_MOVES {
        return Ok(());
    }
    let is_old = |node: &&Node| *node.versions.end() < LEVEL_OF_MOVES;
    let outdated = image.nodes().find(is_old).map(|node| node.id);
    let mut voters = image.voters().iter().map(|voter| voter.node);
    let unregistered = voters.find(|node| image.node(*node).is_none());
    let message = match (outdated, unregistered) {
        (Some(node), _) => format!(
            "node {node} runs an older version of corelog, which doesn't support changes of the members: \
             start the newer version there"
        ),
        (None, Some(node)) => {
            format!("node {node} has not started yet, and may run an older version")
        }
        (None, None) => "the last node has only just been upgraded: try again".into(),
    };
    Err(Error::new(Kind::InvalidRequest, message))
}

/// Returns the records that register a starting node, or none if its registration is unchanged.
///
/// # Errors
/// `InvalidRequest` if:
/// - the id is negative, or the node has no core, host or port;
/// - the node's release is too old, or the node was not admitted;
/// - the data directory is neither the registered one nor a successor of it.
pub fn plan_register_node(image: &Image, node: &Node) -> Result<Vec<Record>, Error> {
    let refuse = |message: String| Err(Error::new(Kind::InvalidRequest, message));
    if node.id.0 < 0 || node.cores == 0 || node.host.is_empty() || node.port == 0 {
        return refuse(format!("{node:?} is not a node that clients can reach"));
    }
    let registered = image.node(node.id);
    // Keep the registered state, because a starting node is unaware that it is being drained.
    let state = registered.map_or(node.state, |registered| registered.state);
    let node = Node {
        state,
        ..node.clone()
    };
    if registered == Some(&node) {
        return Ok(Vec::new());
    }
    if *node.versions.end() < image.level() {
        return refuse(format!(
            "the cluster has reached feature level {}, and this node's version of corelog doesn't know it: start a \
             newer one",
            image.level()
        ));
    }
    // From the level of moves on, only admitted nodes may register.
    let is_member = image
        .metadata_replicas()
        .iter()
        .any(|member| member.replica.node == node.id);
    if registered.is_none() && !is_member && image.level() >= LEVEL_OF_MOVES {
        return refuse(format!(
            "node {} is not a member of this cluster, or has left it: start it with an empty data directory",
            node.id
        ));
    }
    let has_other_dir = |registered: &Node| {
        let old = registered.incarnation;
        let new = node.incarnation;
        old != 0 && old != new && !succeeds(new, old)
    };
    if registered.is_some_and(has_other_dir) {
        return refuse(format!(
            "node {} of this cluster has another data directory: start the node from that one",
            node.id
        ));
    }
    let mut records = plan_growth(image, node.id);
    records.push(Record::Node(node));
    Ok(records)
}

/// Returns the next unused block of producer ids, and the record that allocates it.
///
/// # Panics
/// If all 2^63 ids are gone.
pub fn plan_producer_ids(image: &Image) -> (Range<i64>, Vec<Record>) {
    let first = image.next_producer();
    let next = first
        .checked_add(PRODUCER_IDS_A_BLOCK)
        .expect("2^63 producer ids are enough");
    (first..next, vec![Record::ProducerIds { next }])
}

/// Fails with `LevelTooLow` if the cluster is below this feature level. `feature` is a plural noun
/// phrase for the message.
pub(super) fn require_level/*>require_feature_level*/(image: &Image, level: u16, feature: &str) -> Result<(), Error> {
    if image.level() >= level {
        return Ok(());
    }
    if image.is_forming() {
        let message = format!("the cluster is new, and has {feature} once all its nodes have started");
        return Err(Error::new(Kind::LevelTooLow, message));
    }
    let message = format!(
        "{feature} need feature level {level}, and the cluster has feature level {}: start \
         this version of corelog on all nodes, then run `corelog cluster upgrade finalize`",
        image.level()
    );
    Err(Error::new(Kind::LevelTooLow, message))
}

#[cfg(test)]
#[path = "cluster_test.rs"]
mod tests;
