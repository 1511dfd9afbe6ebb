//! Enters each kind of damage in the ledger. This workload lets the nemesis inflict all of them.

use std::path::Path;

use corelog_record::{BatchHeader, batches};

use super::audit;
use super::marks::{self, Marks, topic_folder};
use super::scene::Scene;
use super::topics::Topic;
use crate::cluster::nemesis::{Checker, Damage, files};
use crate::cluster::node::Node;
use crate::placement::DIR;

impl Checker for Scene {
    fn damage(&self, node: &Node, damage: Damage<'_>, inflict: &dyn Fn()) {
        if damage == Damage::Unflushed {
            self.doubt_health();
            self.ledger.with(|ledger| ledger.lose_power(node.id));
        }
        // After other losses, the only copy of a record may be one that is not flushed yet.
        let is_first_loss = self.ledger.with(|ledger| ledger.wounded.is_empty());
        if damage == Damage::Process || damage == Damage::Unflushed && is_first_loss {
            return inflict();
        }
        audit::destroy(self, node, || {
            match damage {
                Damage::Process | Damage::Unflushed => {}
                Damage::Disk => {
                    node.join(&self.others(node));
                    self.ledger.with(|ledger| {
                        ledger.wound(node.id);
                        ledger.forget_disk(node.id);
                    });
                }
                Damage::File(path) => note_deletion(self, node, path),
                Damage::Bit(path, position) => note_flip(self, node, path, position as usize),
            }
            inflict();
        });
    }
}

/// Returns whether a path is within the journals' directory.
fn is_journal(path: &Path) -> bool {
    path.starts_with(Path::new(DIR).join("journal"))
}

/// Returns the topics whose records may be stored at a path. For a journal, these are all topics.
fn topics_in/*>affected_topics*/(scenario: &Scene, path: &Path) -> Vec<Topic> {
    let is_affected =
        |topic: &Topic| is_journal(path) || path.starts_with(topic_folder(scenario.key(*topic).topic));
    Topic::ALL.into_iter().filter(is_affected).collect()
}

/// Marks the node's replicas that use this file as corrupt, so they no longer count towards a
/// quorum.
fn note_corrupt/*>note_corrupt_replicas*/(scenario: &Scene, node: &Node, path: &Path) {
    let topics = topics_in(scenario, path);
    scenario.tell(format!(
        "node {} gets corrupt replicas of {topics:?}",
        node.id
    ));
    scenario.ledger.with(|ledger| {
        for topic in &topics {
            ledger.of(*topic).quorum.corrupt.insert(node.id);
        }
        if is_journal(path) || topics.is_empty() {
            ledger.metadata.corrupt.insert(node.id);
        }
    });
}

/// Notes in the ledger that the nemesis is about to delete a node's file.
fn note_deletion(scenario: &Scene, node: &Node, path: &Path) {
    note_corrupt(scenario, node, path);
    let newest = files(node, "log")
        .into_iter()
        .rfind(|(other, _)| other.parent() == path.parent());
    // A running node may keep writing to its newest segment after the file is unlinked.
    if node.is_running() && newest.is_some_and(|(newest, _)| newest == path) {
        for topic in topics_in(scenario, path) {
            scenario
                .ledger
                .with(|ledger| ledger.of(topic).unlinked.insert(node.id, node.life()));
        }
    }
}

/// Notes in the ledger that a bit is about to flip in a file. A flip among the records of a batch
/// costs the node that batch. Any other flip may cost it the whole segment.
fn note_flip/*>note_bit_flip*/(scenario: &Scene, node: &Node, path: &Path, position: usize) {
    let peek = |extension| {
        node.host
            .disk(|disk| disk.peek(&path.with_extension(extension)))
            .unwrap_or_default()
    };
    let segment = peek("log");
    let mut end = 0;
    let hit_batch = batches(&segment).map_while(Result::ok).find_map(|(_, batch)| {
        let records = end + BatchHeader::BYTES..end + batch.len();
        end = records.end;
        (records.contains(&position) && path.extension()? == "log").then_some(batch)
    });
    let mut lost = Marks::from_iter(marks::in_bytes(hit_batch.unwrap_or_default()));
    if lost.is_empty() {
        note_corrupt(scenario, node, path);
        lost.extend(marks::in_bytes(&[segment, peek("map")].concat()));
    } else {
        scenario.tell(format!(
            "node {} gets a corrupt batch of {:?}",
            node.id,
            topics_in(scenario, path)
        ))
    }
    scenario
        .ledger
        .with(|ledger| lost.iter().for_each(|id| ledger.rot(*id, node.id)));
}
