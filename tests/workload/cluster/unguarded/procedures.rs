//! The steps of a run that keep no state between calls.

use std::time::Duration;

use corelog_simkafka::Command;

use super::ledger::Nodes;
use super::scene::{PATIENCE, Scene};
use super::topics::{File, Topic};
use super::{client, recovery, retention};
use crate::cluster::nemesis::{self, Fault, inflict};
use crate::cluster::node::Node;
use crate::cluster::operator;

/// The longest time that a careful operator waits for a healthy cluster, or an orchestrator for
/// `/ready`.
pub(super) const WAIT_MAX/*>HEALTH_WAIT_MAX*/: Duration = Duration::from_secs(10);

/// A disk slow enough that other faults can occur while its node catches up.
pub(super) const SLOW_DISK: Fault = Fault::SlowDisk(10, 210);
/// A network slow enough that other faults can occur while a node catches up.
pub(super) const SLOW_NETWORK: Fault = Fault::SlowNetwork(512, 2048);

/// Adds a spare machine with this configuration file to the cluster, and waits briefly for it to
/// serve. Does nothing if none is spare.
pub(super) async fn add_node(scenario: &Scene, file: File) {
    let is_in_use = |node: &Node| {
        scenario
            .ledger
            .with(|ledger| ledger.members.contains(&node.id) || ledger.dead == Some(node.id))
    };
    let Some(node) = scenario
        .nodes
        .iter()
        .find(|node| !is_in_use(node) && !node.is_running() && node.is_blank())
    else {
        return;
    };
    retention::give_file(scenario, node, file);
    if scenario.notes.with(|notes| notes.is_heavy) {
        client::fill_metadata(scenario).await;
        scenario.for_a_while(node, SLOW_NETWORK);
    }
    operator::add_node(scenario, node, 0);
    scenario.wait_until(PATIENCE, || node.is_serving()).await;
    scenario.look();
}

/// Requests `count` replicas for each of the topics.
pub(super) async fn set_replicas(scenario: &Scene, topics: &[Topic], count: usize) {
    let names = topics.iter().map(|topic| topic.name().into()).collect();
    operator::run(scenario, Command::SetReplicas(names, count as u16)).await;
    // Update the ledger at once. The cluster soon gives an internal topic another target, but its
    // Raft group may have adopted this one.
    scenario.look();
}

/// Moves a topic's partition to random members, or cancels its move.
pub(super) async fn reassign(scenario: &Scene, topic: Topic) {
    operator::reassign(scenario, topic.name(), 0, &scenario.members(), 1).await;
}

/// Restarts a node with a random configuration file.
pub(super) async fn edit_file/*>edit_config_file*/(scenario: &Scene, node: &Node) {
    end(scenario, node).await;
    scenario.notes.with(|notes| {
        notes
            .unreported
            .extend((!notes.keeps(node.id)).then_some(node.id))
    });
    retention::give_file(scenario, node, scenario.one_of(File::ALL));
    scenario.notes.with(|notes| notes.is_file_edited = true);
    scenario.look();
    scenario.start(node);
}

/// Powers a node off, and keeps it down until the final checks. Only one node per run dies, so
/// later calls hit that node again.
pub(super) fn die/*>power_off_permanently*/(scenario: &Scene, node: &Node) {
    let dead = scenario
        .ledger
        .with(|ledger| *ledger.dead.get_or_insert(node.id));
    scenario.tell(format!("node {dead} is dead"));
    inflict(scenario, scenario.node(dead), Fault::PowerLoss);
}

/// Makes a node's wall clock jump, and usually restarts the node.
pub(super) async fn set_clock/*>skew_clock*/(scenario: &Scene, node: &Node) {
    inflict(scenario, node, Fault::Clock { days_max: 400 });
    scenario.look();
    if scenario.chance(700) {
        restart(scenario, node).await;
    }
}

/// Inflicts a file fault on a node, which may be stopped first and is started again later.
pub(super) async fn damage_file(scenario: &Scene, node: &Node, fault: Fault) {
    if scenario.chance(600) {
        end(scenario, node).await;
    }
    inflict(scenario, node, fault);
    scenario.start_later(node);
}

/// Runs `may-stop` once the faults have passed, and stops the node for a while if that is allowed.
///
/// # Panics
/// If a partition that accepted writes before doesn't accept them without the node.
pub(super) async fn stop_if_allowed(scenario: &Scene, node: &Node) {
    scenario.rt.sleep(WAIT_MAX).await;
    let mut topics = Vec::new();
    for topic in Topic::ALL {
        // The cluster may not have detected a deleted file yet.
        let is_intact = scenario
            .ledger
            .with(|ledger| !ledger.of(topic).quorum.is_damaged() && !ledger.metadata.is_damaged());
        topics.extend((is_intact && client::send(scenario, topic).await).then_some(topic));
    }
    if operator::any_terminal(scenario).may_stop(node.id).await == Ok(Some(true)) {
        let full_before = full_disks(scenario);
        operator::stop(scenario, node).await;
        let deadline = scenario.rt.now() + 2 * WAIT_MAX;
        for topic in topics {
            // A disk that fills after the verdict is a new fault.
            while !client::send(scenario, topic).await && full_disks(scenario).is_subset(&full_before) {
                assert!(
                    scenario.rt.now() < deadline,
                    "paused: node {} may stop, and {topic:?} needs it",
                    node.id
                );
                scenario.sleep_ms(200).await;
            }
        }
        scenario.start_later(node);
    }
}

/// Returns the nodes on which a core reports a full disk.
fn full_disks/*>nodes_with_full_disk*/(scenario: &Scene) -> Nodes {
    let is_full = |node: &Node| {
        node.brokers()
            .iter()
            .any(|broker| broker.stats().log.disk_full)
    };
    scenario
        .nodes_that(is_full)
        .iter()
        .map(|node| node.id)
        .collect()
}

/// Ends a node's process by a kill, a power loss or a planned stop, chosen at random.
pub(super) async fn end/*>end_process*/(scenario: &Scene, node: &Node) {
    match scenario.below(4) {
        0 => inflict(scenario, node, Fault::PowerLoss),
        1 => operator::stop(scenario, node).await,
        _ => inflict(scenario, node, Fault::Kill),
    }
}

/// Ends a node's process, and schedules its start after a random delay.
pub(super) async fn restart(scenario: &Scene, node: &Node) {
    end(scenario, node).await;
    scenario.start_later(node);
}

/// Ends the processes of all members. They return one by one, so the first ones run without a
/// quorum.
pub(super) async fn restart_all(scenario: &Scene) {
    let members = scenario.members();
    for node in &members {
        end(scenario, node).await;
    }
    for node in &members {
        scenario.start_later(node);
    }
}

/// Lowers the retention of [`Topic::Altered`], and lifts it again. Some nodes may miss the second
/// change, or restart before there is a quorum.
pub(super) async fn change_retention(scenario: &Scene) {
    if scenario.chance(300) {
        reassign(scenario, Topic::Altered).await;
    }
    retention::lower(scenario).await;
    scenario.sleep_ms(scenario.below(2000)).await;
    let replicas = scenario
        .ledger
        .with(|ledger| ledger.of(Topic::Altered).assignment.replicas.clone());
    let mut majority = scenario.nodes_that(|node| replicas.contains(&node.id));
    majority.truncate(replicas.len() / 2 + 1);
    let is_cut = scenario.chance(400);
    if is_cut {
        nemesis::cut_off(scenario, &majority);
    } else if scenario.chance(500) {
        // A start settles the metadata, with the lower retention in it.
        for node in &majority {
            end(scenario, node).await;
            scenario.start(node);
            scenario.wait_until(PATIENCE, || node.is_serving()).await;
        }
    }
    for _ in 0..3 {
        if retention::lift(scenario).await {
            break;
        }
    }
    scenario.sleep_ms(scenario.below(5000)).await;
    if is_cut {
        nemesis::heal_links(scenario);
    } else if scenario.chance(500) {
        restart_all(scenario).await;
    }
}

/// Takes `victim` and perhaps other nodes down, and runs `cluster recover`. The surviving replicas
/// may lag or be corrupt. The lost nodes return later, and some are removed.
pub(super) async fn recover/*>lose_nodes_and_recover*/(scenario: &Scene, victim: &Node) {
    let mut others = scenario.members();
    others.retain(|other| other.id != victim.id);
    let lagging = scenario.pick(&others).filter(|_| scenario.chance(500));
    if let Some(lagging) = &lagging {
        others.retain(|other| other.id != lagging.id);
        inflict(scenario, lagging, Fault::Kill);
        scenario.sleep_ms(scenario.below(3000)).await;
    }
    let lost = scenario.nodes_that(|node| node.id == victim.id || node.is_running() && scenario.chance(200));
    for node in &lost {
        if scenario.chance(400) {
            inflict(scenario, node, Fault::LoseDisk)
        } else {
            inflict(scenario, node, Fault::Kill)
        }
        node.keep_down();
    }
    // The replica with the most records may be corrupt.
    if let Some(corrupt) = scenario.pick(&others).filter(|_| scenario.chance(400)) {
        end(scenario, &corrupt).await;
        (0..3).for_each(|_| inflict(scenario, &corrupt, Fault::LoseFile));
        scenario.start(&corrupt);
    }
    lagging.inspect(|lagging| scenario.start(lagging));
    scenario.sleep_ms(2000 + scenario.below(2000)).await;
    recovery::recover_partitions(scenario).await;
    for node in &lost {
        if scenario.chance(300) {
            operator::remove_node(scenario, node, scenario.members().len() - 1).await;
        }
        scenario.start_later(node);
    }
}
