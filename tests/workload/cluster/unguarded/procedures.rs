//! The steps of a run that need no memory of earlier ones.

use std::time::Duration;

use corelog_simkafka::Command;

use super::ledger::Nodes;
use super::scene::{PATIENCE, Scene};
use super::topics::{File, Topic};
use super::{client, recovery, retention};
use crate::cluster::nemesis::{self, Fault, inflict};
use crate::cluster::node::Node;
use crate::cluster::operator;

/// A careful operator waits at most so long for good health, and an orchestrator for `/ready`.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(10);

/// Catching up takes long enough for other faults to come in between.
pub(super) const SLOW_DISK: Fault = Fault::SlowDisk(10, 210);
pub(super) const SLOW_NETWORK: Fault = Fault::SlowNetwork(512, 2048);

/// Starts a blank machine with this file, and waits a while for it.
pub(super) async fn add_node(scene: &Scene, file: File) {
    let is_taken = |node: &Node| {
        scene
            .ledger
            .with(|ledger| ledger.members.contains(&node.id) || ledger.dead == Some(node.id))
    };
    let Some(node) = scene
        .nodes
        .iter()
        .find(|node| !is_taken(node) && !node.is_running() && node.is_blank())
    else {
        return;
    };
    retention::give_file(scene, node, file);
    if scene.notes.with(|notes| notes.is_heavy) {
        client::fill_metadata(scene).await;
        scene.for_a_while(node, SLOW_NETWORK);
    }
    operator::add_node(scene, node, 0);
    scene.wait_until(PATIENCE, || node.is_serving()).await;
    scene.look();
}

pub(super) async fn set_replicas(scene: &Scene, topics: &[Topic], count: usize) {
    let names = topics.iter().map(|topic| topic.name().into()).collect();
    operator::run(scene, Command::SetReplicas(names, count as u16)).await;
    // The cluster soon gives an internal topic another target, but its group may have followed this one.
    scene.look();
}

pub(super) async fn reassign(scene: &Scene, topic: Topic) {
    operator::reassign(scene, (topic.name(), 0), &scene.members(), 1).await;
}

pub(super) async fn edit_file(scene: &Scene, node: &Node) {
    end(scene, node).await;
    scene.notes.with(|notes| {
        notes
            .unreported
            .extend((!notes.keeps(node.id)).then_some(node.id))
    });
    retention::give_file(scene, node, scene.one_of(File::ALL));
    scene.notes.with(|notes| notes.is_file_edited = true);
    scene.look();
    scene.start(node);
}

/// One machine per run.
pub(super) fn die(scene: &Scene, node: &Node) {
    let dead = scene
        .ledger
        .with(|ledger| *ledger.dead.get_or_insert(node.id));
    scene.tell(format!("node {dead} is dead"));
    inflict(scene, scene.node(dead), Fault::PowerLoss);
}

/// While the node runs, or for its next start.
pub(super) async fn set_clock(scene: &Scene, node: &Node) {
    inflict(scene, node, Fault::Clock { days_max: 400 });
    scene.look();
    if scene.chance(700) {
        restart(scene, node).await;
    }
}

/// Of a node that runs, or of one that was stopped for it.
pub(super) async fn damage_file(scene: &Scene, node: &Node, fault: Fault) {
    if scene.chance(600) {
        end(scene, node).await;
    }
    inflict(scene, node, fault);
    scene.start_later(node);
}

/// Asks `may-stop` once the faults have passed. After a yes, each partition that took records must go on without the node.
pub(super) async fn stop_if_allowed(scene: &Scene, node: &Node) {
    scene.rt.sleep(WAIT_MAX).await;
    let mut topics = Vec::new();
    for topic in Topic::ALL {
        // Nobody may know of a deleted file yet.
        let is_sound = scene
            .ledger
            .with(|ledger| !ledger.of(topic).quorum.is_damaged() && !ledger.metadata.is_damaged());
        topics.extend((is_sound && client::send(scene, topic).await).then_some(topic));
    }
    if operator::any_terminal(scene).may_stop(node.id).await == Ok(Some(true)) {
        let full_before = full_disks(scene);
        operator::stop(scene, node).await;
        let end = scene.rt.now() + 2 * WAIT_MAX;
        for topic in topics {
            // A disk that fills after the answer is a new fault.
            while !client::send(scene, topic).await && full_disks(scene).is_subset(&full_before) {
                assert!(
                    scene.rt.now() < end,
                    "paused: node {} may stop, and {topic:?} needs it",
                    node.id
                );
                scene.sleep_ms(200).await;
            }
        }
        scene.start_later(node);
    }
}

fn full_disks(scene: &Scene) -> Nodes {
    let is_full = |node: &Node| {
        node.brokers()
            .iter()
            .any(|broker| broker.stats().log.disk_full)
    };
    scene
        .nodes_that(is_full)
        .iter()
        .map(|node| node.id)
        .collect()
}

/// By a kill, a power loss or a planned stop.
pub(super) async fn end(scene: &Scene, node: &Node) {
    match scene.below(4) {
        0 => inflict(scene, node, Fault::PowerLoss),
        1 => operator::stop(scene, node).await,
        _ => inflict(scene, node, Fault::Kill),
    }
}

pub(super) async fn restart(scene: &Scene, machine: &Node) {
    end(scene, machine).await;
    scene.start_later(machine);
}

/// The nodes come back one by one, so the first ones run without a quorum.
pub(super) async fn restart_all(scene: &Scene) {
    let members = scene.members();
    for machine in &members {
        end(scene, machine).await;
    }
    for machine in &members {
        scene.start_later(machine);
    }
}

/// A retention is lowered and lifted again. Some nodes may not hear of the latter, or start before a quorum is there.
pub(super) async fn change_retention(scene: &Scene) {
    if scene.chance(300) {
        reassign(scene, Topic::Altered).await;
    }
    retention::lower(scene).await;
    scene.sleep_ms(scene.below(2000)).await;
    let replicas = scene
        .ledger
        .with(|l| l.of(Topic::Altered).assignment.replicas.clone());
    let mut majority = scene.nodes_that(|machine| replicas.contains(&machine.id));
    majority.truncate(replicas.len() / 2 + 1);
    let is_cut = scene.chance(400);
    if is_cut {
        nemesis::cut_off(scene, &majority);
    } else if scene.chance(500) {
        // A start settles the metadata, with the lower retention in it.
        for machine in &majority {
            end(scene, machine).await;
            scene.start(machine);
            scene.wait_until(PATIENCE, || machine.is_serving()).await;
        }
    }
    for _ in 0..3 {
        if retention::lift(scene).await {
            break;
        }
    }
    scene.sleep_ms(scene.below(5000)).await;
    if is_cut {
        nemesis::heal_links(scene);
    } else if scene.chance(500) {
        restart_all(scene).await;
    }
}

pub(super) async fn recover(scene: &Scene, first: &Node) {
    let mut others = scene.members();
    others.retain(|other| other.id != first.id);
    let lagging = scene.pick(&others).filter(|_| scene.chance(500));
    if let Some(lagging) = &lagging {
        others.retain(|other| other.id != lagging.id);
        inflict(scene, lagging, Fault::Kill);
        scene.sleep_ms(scene.below(3000)).await;
    }
    let lost = scene.nodes_that(|m| m.id == first.id || m.is_running() && scene.chance(200));
    for machine in &lost {
        if scene.chance(400) {
            inflict(scene, machine, Fault::LoseDisk)
        } else {
            inflict(scene, machine, Fault::Kill)
        }
        machine.keep_down();
    }
    // The replica that has most may be corrupt.
    if let Some(corrupt) = scene.pick(&others).filter(|_| scene.chance(400)) {
        end(scene, &corrupt).await;
        (0..3).for_each(|_| inflict(scene, &corrupt, Fault::LoseFile));
        scene.start(&corrupt);
    }
    lagging.inspect(|lagging| scene.start(lagging));
    scene.sleep_ms(2000 + scene.below(2000)).await;
    recovery::recover_partitions(scene).await;
    for machine in &lost {
        if scene.chance(300) {
            operator::remove_node(scene, machine, scene.members().len() - 1).await;
        }
        scene.start_later(machine);
    }
}
