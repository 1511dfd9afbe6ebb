//! What each kind of damage means to the ledger. The nemesis is refused nothing.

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
        let is_first = self.ledger.with(|ledger| ledger.wounded.is_empty());
        if damage == Damage::Process || damage == Damage::Unflushed && is_first {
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

fn is_journal(path: &Path) -> bool {
    path.starts_with(Path::new(DIR).join("journal"))
}

fn topics_in(scene: &Scene, path: &Path) -> Vec<Topic> {
    let is_in =
        |topic: &Topic| is_journal(path) || path.starts_with(topic_folder(scene.key(*topic).topic));
    Topic::ALL.into_iter().filter(is_in).collect()
}

/// The replicas with this file count for no quorum any more.
fn note_corrupt(scene: &Scene, node: &Node, path: &Path) {
    let topics = topics_in(scene, path);
    scene.tell(format!(
        "node {} gets corrupt replicas of {topics:?}",
        node.id
    ));
    scene.ledger.with(|ledger| {
        for topic in &topics {
            ledger.of(*topic).quorum.corrupt.insert(node.id);
        }
        if is_journal(path) || topics.is_empty() {
            ledger.metadata.corrupt.insert(node.id);
        }
    });
}

fn note_deletion(scene: &Scene, node: &Node, path: &Path) {
    note_corrupt(scene, node, path);
    let newest = files(node, "log")
        .into_iter()
        .rfind(|(other, _)| other.parent() == path.parent());
    if node.is_running() && newest.is_some_and(|(newest, _)| newest == path) {
        for topic in topics_in(scene, path) {
            scene
                .ledger
                .with(|ledger| ledger.of(topic).unlinked.insert(node.id, node.life()));
        }
    }
}

/// A flip among the records of a batch costs the node that batch. Any other one may cost it the file.
fn note_flip(scene: &Scene, node: &Node, path: &Path, position: usize) {
    let peek = |ending| {
        node.host
            .disk(|disk| disk.peek(&path.with_extension(ending)))
            .unwrap_or_default()
    };
    let log = peek("log");
    let mut end = 0;
    let hit = batches(&log).map_while(Result::ok).find_map(|(_, batch)| {
        let records = end + BatchHeader::BYTES..end + batch.len();
        end = records.end;
        (records.contains(&position) && path.extension()? == "log").then_some(batch)
    });
    let mut lost = Marks::from_iter(marks::in_bytes(hit.unwrap_or_default()));
    if lost.is_empty() {
        note_corrupt(scene, node, path);
        lost.extend(marks::in_bytes(&[log, peek("map")].concat()));
    } else {
        scene.tell(format!(
            "node {} gets a corrupt batch of {:?}",
            node.id,
            topics_in(scene, path)
        ))
    }
    scene
        .ledger
        .with(|ledger| lost.iter().for_each(|id| ledger.rot(*id, node.id)));
}
