//! The operator's steps that let records go, and what each permits.

use corelog_base::Offset;
use corelog_cluster::LEVEL;
use corelog_simkafka::Command;

use super::ledger::Permit;
use super::recovery::Advice;
use super::scene::Scene;
use super::topics::{File, Topic};
use crate::cluster::node::Node;
use crate::cluster::operator;

/// A `retention.bytes` from here on lets nothing go. Each change of settings has its own, which tells it from others.
const SERIAL_BYTES: u64 = 1 << 40;

/// Gives its `retention.bytes` if the change may still happen.
async fn alter(scene: &Scene, retention_ms: &str, policy: &str) -> Result<(), String> {
    let serial = (SERIAL_BYTES + scene.rt.now().0).to_string();
    let values = vec![
        ("retention.ms", retention_ms.into()),
        ("cleanup.policy", policy.into()),
        ("retention.bytes", serial.clone()),
    ];
    let is_done = operator::run(scene, Command::Alter(Topic::Altered.name(), values)).await;
    is_done.then_some(()).ok_or(serial)
}

/// Lets records of [`Topic::Altered`] go, by age or by compaction.
pub(super) async fn lower(scene: &Scene) {
    let compacts = scene.chance(400);
    scene.ledger.with(|ledger| {
        if compacts {
            ledger.of(Topic::Altered).compaction = Permit::Open;
        } else {
            ledger.of(Topic::Altered).retention = Permit::Open;
        }
    });
    let altered = if compacts {
        alter(scene, "-1", "compact").await
    } else {
        alter(scene, "300", "delete").await
    };
    scene
        .notes
        .with(|notes| notes.unanswered.extend(altered.err()));
}

/// From its answer on, [`Topic::Altered`] keeps all new records.
pub(super) async fn lift(scene: &Scene) -> bool {
    // A fork may answer, and its metadata is given up.
    let has_fork = scene.ledger.with(|ledger| !ledger.forks.is_empty());
    let is_done = alter(scene, "-1", "delete").await.is_ok() && !has_fork;
    if is_done {
        scene.ledger.with(|ledger| {
            let altered = ledger.of(Topic::Altered);
            altered.retention.close(scene.rt.now());
            altered.compaction.close(scene.rt.now());
        });
    }
    is_done
}

/// Gives up some of what was acknowledged.
pub(super) async fn trim(scene: &Scene, topic: Topic) {
    let latest = scene.ledger.with(|ledger| {
        let records = ledger.records.iter().rev();
        records
            .filter(|record| record.topic == topic)
            .find_map(|record| record.offset)
    });
    if let Some(latest) = latest.filter(|_| !topic.is_internal()) {
        trim_before(
            scene,
            topic,
            Offset(scene.below(latest.0 as u64 + 1) as i64),
        )
        .await;
    }
}

pub(super) async fn trim_before(scene: &Scene, topic: Topic, before: Offset) {
    scene
        .ledger
        .with(|ledger| ledger.of(topic).trimmed = ledger.of(topic).trimmed.max(before));
    operator::run(scene, Command::Trim(topic.name(), before)).await;
}

/// Deletes [`Topic::Renewed`], and makes it again. False if the deletion gets no answer.
pub(super) async fn renew(scene: &Scene) -> bool {
    scene.ledger.with(|ledger| ledger.delete());
    if !operator::run(scene, Command::Delete(Topic::Renewed.name())).await {
        scene.ledger.with(|ledger| ledger.is_deletion_open = true);
        return false;
    }
    if let Err(why) = scene.create(Topic::Renewed, scene.members().len()).await {
        scene.tell(format!("  not made again: {why}"));
    }
    true
}

pub(super) fn give_file(scene: &Scene, node: &Node, file: File) {
    scene.tell(format!("node {} gets the file {file:?}", node.id));
    node.setup.with(|setup| setup.file = file.flags());
    scene.notes.with(|notes| notes.files.insert(node.id, file));
}

/// Finalizes an upgrade if health asks for that. An operator who puts it off has been told that the nodes' own files and
/// clocks decide what is kept.
pub(super) async fn consider_finalizing(scene: &Scene) {
    if !Advice::ask(scene).await.names("cluster upgrade finalize") {
        return;
    }
    scene.tell("health asks to finalize");
    if scene.chance(600) && operator::run(scene, Command::Finalize(LEVEL)).await {
        scene
            .ledger
            .with(|ledger| ledger.unfinalized.close(scene.rt.now()));
    } else if scene.members().len() > 1 {
        scene
            .ledger
            .with(|ledger| ledger.unfinalized = Permit::Open);
    }
}
