//! The operator's steps that permit the deletion of records, and their entries in the ledger.

use corelog_base::Offset;
use corelog_cluster::LEVEL;
use corelog_simkafka::Command;

use super::ledger::Permit;
use super::recovery::Advice;
use super::scene::Scene;
use super::topics::{File, Topic};
use crate::cluster::node::Node;
use crate::cluster::operator;

/// A `retention.bytes` so large that it deletes nothing. Each change of settings uses a unique
/// value above it as a tag, which identifies the change in the metadata.
const SERIAL_BYTES/*>TAG_RETENTION_BYTES_MIN*/: u64 = 1 << 40;

/// Sets the retention and the cleanup policy of [`Topic::Altered`].
///
/// # Errors
/// If the command fails. The change may still commit, so the error is its tag in `retention.bytes`.
async fn alter/*>alter_cleanup*/(scenario: &Scene, retention_ms: &str, policy: &str) -> Result<(), String> {
    let tag = (SERIAL_BYTES + scenario.rt.now().0).to_string();
    let values = vec![
        ("retention.ms", retention_ms.into()),
        ("cleanup.policy", policy.into()),
        ("retention.bytes", tag.clone()),
    ];
    let is_done = operator::run(scenario, Command::Alter(Topic::Altered.name(), values)).await;
    is_done.then_some(()).ok_or(tag)
}

/// Lets retention or compaction remove records of [`Topic::Altered`].
pub(super) async fn lower/*>enable_cleanup*/(scenario: &Scene) {
    let compacts = scenario.chance(400);
    scenario.ledger.with(|ledger| {
        if compacts {
            ledger.of(Topic::Altered).compaction = Permit::Open;
        } else {
            ledger.of(Topic::Altered).retention = Permit::Open;
        }
    });
    let altered = if compacts {
        alter(scenario, "-1", "compact").await
    } else {
        alter(scenario, "300", "delete").await
    };
    scenario
        .notes
        .with(|notes| notes.unanswered.extend(altered.err()));
}

/// Makes [`Topic::Altered`] keep all new records. Returns whether the change is certain to have
/// taken effect.
pub(super) async fn lift/*>disable_cleanup*/(scenario: &Scene) -> bool {
    // The response may come from a fork, whose metadata will be discarded.
    let has_fork = scenario.ledger.with(|ledger| !ledger.forks.is_empty());
    let is_done = alter(scenario, "-1", "delete").await.is_ok() && !has_fork;
    if is_done {
        scenario.ledger.with(|ledger| {
            let altered = ledger.of(Topic::Altered);
            altered.retention.close(scenario.rt.now());
            altered.compaction.close(scenario.rt.now());
        });
    }
    is_done
}

/// Deletes a topic's records below a random offset, up to the latest acknowledged one. Skips
/// internal topics.
pub(super) async fn trim(scenario: &Scene, topic: Topic) {
    let latest = scenario.ledger.with(|ledger| {
        let records = ledger.records.iter().rev();
        records
            .filter(|record| record.topic == topic)
            .find_map(|record| record.offset)
    });
    if let Some(latest) = latest.filter(|_| !topic.is_internal()) {
        trim_before(
            scenario,
            topic,
            Offset(scenario.below(latest.0 as u64 + 1) as i64),
        )
        .await;
    }
}

/// Requests the deletion of a topic's records below `before`, and permits it in the ledger.
pub(super) async fn trim_before(scenario: &Scene, topic: Topic, before: Offset) {
    scenario
        .ledger
        .with(|ledger| ledger.of(topic).trimmed = ledger.of(topic).trimmed.max(before));
    operator::run(scenario, Command::Trim(topic.name(), before)).await;
}

/// Deletes [`Topic::Renewed`], and creates it again. Returns false if the deletion is not
/// acknowledged.
pub(super) async fn renew/*>recreate_topic*/(scenario: &Scene) -> bool {
    scenario.ledger.with(|ledger| ledger.delete());
    if !operator::run(scenario, Command::Delete(Topic::Renewed.name())).await {
        scenario.ledger.with(|ledger| ledger.is_deletion_open = true);
        return false;
    }
    if let Err(error) = scenario.create(Topic::Renewed, scenario.members().len()).await {
        scenario.tell(format!("  not created again: {error}"));
    }
    true
}

/// Sets the configuration file that a node reads at its next start.
pub(super) fn give_file/*>set_config_file*/(scenario: &Scene, node: &Node, file: File) {
    scenario.tell(format!("node {} gets the file {file:?}", node.id));
    node.setup.with(|setup| setup.file = file.flags());
    scenario.notes.with(|notes| notes.files.insert(node.id, file));
}

/// Finalizes an upgrade if health suggests it, or postpones that at random. An operator who
/// postpones it has been warned that the nodes' own files and clocks decide what is kept.
pub(super) async fn consider_finalizing(scenario: &Scene) {
    if !Advice::ask(scenario).await.names("cluster upgrade finalize") {
        return;
    }
    scenario.tell("health suggests finalizing");
    if scenario.chance(600) && operator::run(scenario, Command::Finalize(LEVEL)).await {
        scenario
            .ledger
            .with(|ledger| ledger.unfinalized.close(scenario.rt.now()));
    } else if scenario.members().len() > 1 {
        scenario
            .ledger
            .with(|ledger| ledger.unfinalized = Permit::Open);
    }
}
