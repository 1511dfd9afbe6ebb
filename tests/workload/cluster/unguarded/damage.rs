//! Enters each kind of damage in the ledger. This workload lets the nemesis inflict all of them.

use std::path::Path;

use corelog_record::{BatchHeader, iter_batches};

use super::audit;
use super::marks::{self, RecordIds, topic_dir};
use super::scenario::UnguardedScenario;
use super::topics::WorkloadTopic;
use crate::cluster::nemesis::{Damage, FaultModel};
use crate::cluster::node::ClusterNode;
use crate::placement::DATA_DIR;

impl FaultModel for UnguardedScenario {
    fn apply_damage(&self, node: &ClusterNode, damage: Damage<'_>, inflict: &dyn Fn()) {
        if damage == Damage::Unflushed {
            self.reset_healthy_since();
            self.ledger.with(|ledger| ledger.note_power_loss(node.id));
        }
        // After other losses, the only copy of a record may be one that is not flushed yet.
        let is_first_loss = self.ledger.with(|ledger| ledger.lost_state.is_empty());
        if damage == Damage::Process {
            return inflict();
        }
        if damage == Damage::Unflushed && is_first_loss {
            return audit::apply_power_loss(self, node, inflict);
        }

        audit::apply_damage(self, node, || {
            match damage {
                Damage::Process | Damage::Unflushed => {}
                Damage::Disk => {
                    node.set_join_nodes(&self.nodes_except(node));
                    self.ledger.with(|ledger| {
                        ledger.note_lost_state(node.id);
                        ledger.clear_corruption(node.id);
                    });
                }
                Damage::File(path) => note_deletion(self, node, path),
                Damage::Bit(path, position) => note_bit_flip(self, node, path, position as usize),
            }
            inflict();
        });
    }
}

/// Returns whether a path is within the journals' directory.
fn is_journal(path: &Path) -> bool {
    path.starts_with(Path::new(DATA_DIR).join("journal"))
}

/// Returns the topics whose records may be stored at a path. For a journal, these are all topics.
fn affected_topics(scenario: &UnguardedScenario, path: &Path) -> Vec<WorkloadTopic> {
    let is_affected = |topic: &WorkloadTopic| {
        is_journal(path) || path.starts_with(topic_dir(scenario.partition_key(*topic).topic))
    };
    WorkloadTopic::ALL.into_iter().filter(is_affected).collect()
}

/// Marks the node's replicas that use this file as corrupt, so they no longer count towards a
/// quorum.
fn note_corrupt_replicas(scenario: &UnguardedScenario, node: &ClusterNode, path: &Path) {
    let topics = affected_topics(scenario, path);
    scenario.log_step(format!("node {} gets corrupt replicas of {topics:?}", node.id));

    scenario.ledger.with(|ledger| {
        for topic in &topics {
            ledger.partition_mut(*topic).quorum.corrupt.insert(node.id);
        }
        if is_journal(path) || topics.is_empty() {
            ledger.metadata.corrupt.insert(node.id);
        }
    });
}

/// Notes in the ledger that the nemesis is about to delete a node's file.
fn note_deletion(scenario: &UnguardedScenario, node: &ClusterNode, path: &Path) {
    note_corrupt_replicas(scenario, node, path);

    let newest = node
        .files_with_extension("log")
        .into_iter()
        .rfind(|(other, _)| other.parent() == path.parent());
    // A running node may keep writing to its newest segment after the file is unlinked.
    if node.is_running() && newest.is_some_and(|(newest, _)| newest == path) {
        for topic in affected_topics(scenario, path) {
            scenario.ledger.with(|ledger| {
                ledger.partition_mut(topic).unlinked_writers.insert(node.id, node.generation())
            });
        }
    }
}

/// Notes in the ledger that a bit is about to flip in a file. A flip among the records of a batch
/// costs the node that batch. Any other flip may cost it the whole segment.
fn note_bit_flip(scenario: &UnguardedScenario, node: &ClusterNode, path: &Path, position: usize) {
    let peek = |extension| {
        node.host.disk(|disk| disk.peek(&path.with_extension(extension))).unwrap_or_default()
    };
    let segment = peek("log");

    let mut end = 0;
    let hit_batch = iter_batches(&segment).map_while(Result::ok).find_map(|(_, batch)| {
        let records = end + BatchHeader::BYTES..end + batch.len();
        end = records.end;
        (records.contains(&position) && path.extension()? == "log").then_some(batch)
    });

    let mut lost = RecordIds::from_iter(marks::find_in_bytes(hit_batch.unwrap_or_default()));
    if lost.is_empty() {
        note_corrupt_replicas(scenario, node, path);
        lost.extend(marks::find_in_bytes(&[segment, peek("map")].concat()));
    } else {
        scenario.log_step(format!(
            "node {} gets a corrupt batch of {:?}",
            node.id,
            affected_topics(scenario, path)
        ))
    }

    scenario
        .ledger
        .with(|ledger| lost.iter().for_each(|id| ledger.note_corrupt_record(*id, node.id)));
}
