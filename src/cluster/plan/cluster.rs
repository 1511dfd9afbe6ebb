//! The cluster itself: its id, its nodes, blocks of producer ids.

use std::ops::Range;

use corelog_base::{Member, succeeds};

use super::files::plan_growth;
use crate::Observed;
use crate::record::{LEVEL, LEVEL_FEATURE, LEVEL_OF_MOVES, LEVELS, Node, Record};
use crate::{ClusterId, Error, Image, Kind};

/// How many producer ids one record hands out.
pub const PRODUCER_IDS_A_BLOCK: i64 = 1000;

/// The first records of a cluster, as far as it does not have them. `voters` decide about its metadata.
/// A cluster that an earlier version made gets what that one did not know.
pub fn plan_bootstrap(image: &Image, id: ClusterId, voters: &[Member]) -> Vec<Record> {
    let mut records = Vec::new();
    if image.cluster_id().is_none() {
        records.push(Record::Cluster(id));
    }
    // Below this level a cluster has one node. So nobody is left behind.
    if image.level() < *LEVELS.start() {
        records.push(level(*LEVELS.start()));
    }
    if image.voters().is_empty() {
        records.push(Record::Voters(voters.to_vec()));
    }
    records
}

fn level(level: u16) -> Record {
    Record::Feature {
        name: LEVEL_FEATURE.into(),
        level,
    }
}

/// The record that raises the cluster to a higher level by itself, if there is one. A node that has not registered may
/// know the lowest only.
///
/// A new cluster gets the highest level that all know. Others get no further than the first level that somebody has to
/// finalize: until then, each node may go back to the version that it had before.
pub fn plan_level(image: &Image) -> Vec<Record> {
    let mut voters = image.voters().iter();
    if voters.any(|voter| image.node(voter.node).is_none()) {
        return Vec::new();
    }
    let by_itself = if image.level() <= *LEVELS.start() {
        LEVEL
    } else {
        LEVEL_OF_MOVES
    };
    let known = image.nodes().map(|node| *node.versions.end()).min();
    let reached = known.map_or(0, |known| known.min(by_itself));
    if reached > image.level() {
        vec![level(reached)]
    } else {
        Vec::new()
    }
}

/// The record that raises the cluster to a level, or none if it is there. From then on, no node may go back to a version
/// that doesn't know this level.
///
/// # Errors
/// `InvalidRequest`: what has to be done before.
pub fn plan_finalize(
    image: &Image,
    observed: &Observed,
    wanted: u16,
) -> Result<Vec<Record>, Error> {
    let refuse = |why: String| Err(Error::new(Kind::InvalidRequest, why));
    let reached = image.level();
    if wanted < reached {
        return refuse(format!(
            "the cluster has reached feature level {reached}, which cannot be lowered"
        ));
    }
    if wanted > LEVEL {
        return refuse(format!(
            "no version of corelog here knows feature level {wanted}: the highest is {LEVEL}"
        ));
    }
    let old = image.nodes().filter(|node| *node.versions.end() < wanted);
    let old: Vec<String> = old.map(|node| node.id.to_string()).collect();
    if !old.is_empty() {
        return refuse(format!(
            "these nodes run an older version of corelog, which doesn't know feature level {wanted}: {}. Start the newer \
             version there first",
            old.join(", ")
        ));
    }
    if wanted == reached {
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
        // Its process would end at the record of this level, and at each start again.
        if observed.unreachable.contains(&node) {
            return refuse(format!(
                "node {node} can't be reached, and may come back with an older version: start it, or remove it from \
                 the cluster first"
            ));
        }
    }
    Ok(vec![level(wanted)])
}

/// Nodes join and leave, and partitions move, only where every node knows of it.
///
/// # Errors
/// `InvalidRequest`: a sentence that names the node with the old version.
pub(super) fn check_level(image: &Image) -> Result<(), Error> {
    if image.level() >= LEVEL_OF_MOVES {
        return Ok(());
    }
    let is_old = |node: &&Node| *node.versions.end() < LEVEL_OF_MOVES;
    let known = image.nodes().find(is_old).map(|node| node.id);
    let mut voters = image.voters().iter().map(|voter| voter.node);
    let missing = voters.find(|node| image.node(*node).is_none());
    let why = match (known, missing) {
        (Some(node), _) => format!(
            "node {node} runs an older version of corelog, which doesn't know that members can change: \
             start the newer version there"
        ),
        (None, Some(node)) => {
            format!("node {node} has not started yet, and may run an older version")
        }
        (None, None) => "the cluster has just got its last node of this version: try again".into(),
    };
    Err(Error::new(Kind::InvalidRequest, why))
}

/// The record that registers a node, or none if it is known just so.
///
/// # Errors
/// `InvalidRequest`: a negative id, no core, an address without host or port, or a data directory that is
/// neither the one under which this id is known nor one that took its place; a version that is too old.
pub fn plan_register_node(image: &Image, node: &Node) -> Result<Vec<Record>, Error> {
    let refuse = |why: String| Err(Error::new(Kind::InvalidRequest, why));
    if node.id.0 < 0 || node.cores == 0 || node.host.is_empty() || node.port == 0 {
        return refuse(format!("{node:?} is no node that clients could reach"));
    }
    let known = image.node(node.id);
    // A node that starts doesn't know that it is being drained.
    let state = known.map_or(node.state, |known| known.state);
    let node = Node {
        state,
        ..node.clone()
    };
    if known == Some(&node) {
        return Ok(Vec::new());
    }
    if *node.versions.end() < image.level() {
        return refuse(format!(
            "the cluster has reached feature level {}, and this node's version of corelog doesn't know it: start a \
             newer one",
            image.level()
        ));
    }
    // From this level on, nobody takes part that was not let in.
    let is_member = image
        .metadata_replicas()
        .iter()
        .any(|k| k.replica.node == node.id);
    if known.is_none() && !is_member && image.level() >= LEVEL_OF_MOVES {
        return refuse(format!(
            "node {} is no member of this cluster, or has left it: start it with an empty data directory",
            node.id
        ));
    }
    let is_other = |known: &Node| {
        let before = known.incarnation;
        let now = node.incarnation;
        before != 0 && before != now && !succeeds(now, before)
    };
    if known.is_some_and(is_other) {
        return refuse(format!(
            "node {} of this cluster has another data directory: start the node from that one",
            node.id
        ));
    }
    let mut records = plan_growth(image, node.id);
    records.push(Record::Node(node));
    Ok(records)
}

/// A block of producer ids that nobody else has, and the record that makes it so.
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

/// Refuses `what`, a plural, below this level.
pub(super) fn require_level(image: &Image, level: u16, what: &str) -> Result<(), Error> {
    if image.level() >= level {
        return Ok(());
    }
    if image.is_forming() {
        let why = format!("the cluster is new, and has {what} once all its nodes have started");
        return Err(Error::new(Kind::LevelTooLow, why));
    }
    let why = format!(
        "{what} need feature level {level}, and the cluster has feature level {}: start \
         this version of corelog on all nodes, then run `corelog cluster upgrade finalize`",
        image.level()
    );
    Err(Error::new(Kind::LevelTooLow, why))
}

#[cfg(test)]
#[path = "cluster_test.rs"]
mod tests;
