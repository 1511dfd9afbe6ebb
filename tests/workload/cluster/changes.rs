//! The operator's steps in the workload `members`: partitions move and come back, topics get more and fewer replicas,
//! nodes are drained, removed and added.

use std::time::Duration;

use corelog_cluster::{Image, NodeState};
use corelog_rt::{Runtime, Shared};
use corelog_simkafka::{Command, NodeWish};

use super::guarded::RESIZES;
use super::node::Node;
use super::operator;
use super::testbed::Testbed;
use super::topics::PARTITIONS;

/// Fewer nodes never stay.
const MEMBERS_MIN: usize = 2;

/// Changes things until the clients end. Then every node takes its share again, but for one that may leave. No partition
/// gets fewer than `replicas_min`, because a disk may be lost.
pub(super) async fn work(
    bed: Testbed,
    topics: Vec<&'static str>,
    replicas_min: u64,
    ending: Shared<bool>,
) {
    while !ending.with(|ending| *ending) {
        bed.sleep_ms(bed.below(1000)).await;
        step(
            &bed,
            bed.pick(&topics).expect("there are topics"),
            replicas_min,
        )
        .await;
    }
    for node in bed.nodes.iter() {
        let undrain = || operator::run(&bed, Command::SetNode(node.id, NodeWish::Active));
        while node.is_member() && !undrain().await {
            bed.sleep_ms(200).await;
        }
    }
    match bed.below(3) {
        0 => remove(&bed).await,
        1 => add(&bed),
        _ => {}
    }
}

async fn step(bed: &Testbed, topic: &'static str, replicas_min: u64) {
    let command = match bed.below(12) {
        0 => return remove(bed).await,
        1 => return add(bed),
        2 => {
            let count = replicas_min + bed.below(bed.nodes.len() as u64 + 1 - replicas_min);
            Command::SetReplicas(vec![topic.into()], count as u16)
        }
        3 => Command::SetNode(bed.any_node().id, NodeWish::Drained),
        4 => Command::SetNode(bed.any_node().id, NodeWish::Active),
        // A reassignment by hand ends that.
        5 => Command::Alter(topic, vec![("corelog.balance.enable", "true".into())]),
        _ => {
            let partition = (topic, bed.below(PARTITIONS as u64) as i32);
            return operator::reassign(bed, partition, &bed.nodes, replicas_min).await;
        }
    };
    operator::run(bed, command).await;
}

async fn remove(bed: &Testbed) {
    let members = bed.nodes_that(Node::is_member);
    if let Some(node) = bed.pick(&members).filter(|_| members.len() > MEMBERS_MIN) {
        operator::remove_node(bed, &node, members.len() - 1).await;
    }
}

fn add(bed: &Testbed) {
    if let Some(spare) = bed.nodes.iter().find(|node| !node.is_member()) {
        operator::add_node(bed, spare, RESIZES);
    }
}

/// Waits until nothing moves any more and every process knows whether it is a member. Gives the number of moves that
/// there were.
pub(super) async fn at_rest(rt: &Runtime, nodes: &[Node]) -> u32 {
    loop {
        match moves_of(nodes) {
            Some(moves) => return moves,
            None => rt.sleep(Duration::from_millis(50)).await,
        }
    }
}

/// None while something moves. A node that was removed may not have heard of the latest moves.
fn moves_of(nodes: &[Node]) -> Option<u32> {
    let brokers = nodes.iter().filter_map(|node| node.broker(0));
    let latest = brokers.max_by_key(|broker| broker.image(Image::changes))?;
    latest.image(|image| {
        let is_known = |node: &Node| {
            let known = image.node(node.id);
            let stays = known.is_some_and(|known| known.state != NodeState::Leaving);
            stays == node.is_member() && stays == known.is_some()
        };
        let is_quiet = image.moves().next().is_none() && nodes.iter().all(is_known);
        is_quiet.then(|| image.changes())
    })
}
