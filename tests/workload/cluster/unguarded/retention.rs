//! The operator's steps that permit the deletion of records, and their entries in the ledger.

use corelog_base::Offset;
use corelog_simkafka::OperatorCommand;

use super::ledger::DeletionWindow;
use super::scenario::UnguardedScenario;
use super::topics::{NodeConfigFile, WorkloadTopic};
use crate::cluster::node::ClusterNode;
use crate::cluster::operator;

/// A `retention.bytes` so large that it deletes nothing. Each change of settings uses a unique
/// value above it as a tag, which identifies the change in the metadata.
const TAG_RETENTION_BYTES_MIN: u64 = 1 << 40;
const TIERING_ON: [(&str, &str); 1] = [("remote.storage.enable", "true")];
const TIERING_OFF: [(&str, &str); 2] =
    [("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];

/// Sets the retention and the cleanup policy of [`WorkloadTopic::Altered`], and `tiering_configs`
/// if the run has a bucket.
///
/// # Errors
/// If the command fails. The change may still commit, so the error is its tag in `retention.bytes`.
async fn alter_cleanup(
    scenario: &UnguardedScenario,
    retention_ms: &str,
    policy: &str,
    tiering_configs: &[(&'static str, &str)],
) -> Result<(), String> {
    let tag = (TAG_RETENTION_BYTES_MIN + scenario.rt.now().0).to_string();
    let mut values = vec![
        ("retention.ms", retention_ms.into()),
        ("cleanup.policy", policy.into()),
        ("retention.bytes", tag.clone()),
    ];
    if scenario.is_tiered(WorkloadTopic::Altered) {
        values.extend(tiering_configs.iter().map(|&(name, value)| (name, value.into())));
    }

    let is_done = operator::run_command(
        scenario,
        OperatorCommand::AlterTopic(WorkloadTopic::Altered.name(), values),
    )
    .await;
    is_done.then_some(()).ok_or(tag)
}

/// Lets retention or compaction remove records of [`WorkloadTopic::Altered`]. For compaction,
/// tiering is turned off, which deletes the records that are only in the bucket.
pub(super) async fn enable_cleanup(scenario: &UnguardedScenario) {
    let compacts = scenario.chance(400);
    set_cleanup(scenario, compacts).await;
}

/// Compacts [`WorkloadTopic::Altered`] from now on.
pub(super) async fn enable_compaction(scenario: &UnguardedScenario) {
    set_cleanup(scenario, true).await;
}

async fn set_cleanup(scenario: &UnguardedScenario, compacts: bool) {
    scenario.ledger.with(|ledger| {
        if compacts {
            ledger.partition_mut(WorkloadTopic::Altered).compaction = DeletionWindow::Open;
        }
        if !compacts || scenario.is_tiered(WorkloadTopic::Altered) {
            ledger.partition_mut(WorkloadTopic::Altered).retention = DeletionWindow::Open;
        }
    });

    let altered = if compacts {
        alter_cleanup(scenario, "-1", "compact", &TIERING_OFF).await
    } else {
        alter_cleanup(scenario, "300", "delete", &[]).await
    };
    scenario.notes.with(|notes| notes.pending_change_tags.extend(altered.err()));
}

/// Makes [`WorkloadTopic::Altered`] keep all new records. Returns whether the change is certain to
/// have taken effect.
pub(super) async fn disable_cleanup(scenario: &UnguardedScenario) -> bool {
    // The response may come from a fork, whose metadata will be discarded.
    let has_fork = scenario.ledger.with(|ledger| !ledger.forked_nodes.is_empty());
    let is_done = alter_cleanup(scenario, "-1", "delete", &TIERING_ON).await.is_ok() && !has_fork;

    if is_done {
        scenario.ledger.with(|ledger| {
            let altered = ledger.partition_mut(WorkloadTopic::Altered);
            altered.retention.close(scenario.rt.now());
            altered.compaction.close(scenario.rt.now());
        });
    }

    is_done
}

/// Deletes a topic's records below a random offset, which may be in the gap of a jump. Skips
/// internal topics.
pub(super) async fn trim(scenario: &UnguardedScenario, topic: WorkloadTopic) {
    if !topic.is_internal()
        && let Some(offset) = random_acknowledged_offset(scenario, topic)
    {
        let lower = Offset(scenario.below(offset.0 as u64 + 1) as i64);
        trim_before(scenario, topic, scenario.one_of([offset, offset, lower])).await;
    }
}

/// Returns the offset of a random acknowledged record of a topic.
pub(super) fn random_acknowledged_offset(
    scenario: &UnguardedScenario,
    topic: WorkloadTopic,
) -> Option<Offset> {
    scenario.pick(&acknowledged_offsets(scenario, topic))
}

/// Returns the offset of the last record of a topic that was acknowledged.
pub(super) fn last_acknowledged_offset(
    scenario: &UnguardedScenario,
    topic: WorkloadTopic,
) -> Option<Offset> {
    acknowledged_offsets(scenario, topic).pop()
}

fn acknowledged_offsets(scenario: &UnguardedScenario, topic: WorkloadTopic) -> Vec<Offset> {
    scenario.ledger.with(|ledger| {
        let records = ledger.records.iter().filter(|record| record.topic == topic);
        Vec::from_iter(records.filter_map(|record| record.offset))
    })
}

/// Requests the deletion of a topic's records below `before`, and permits it in the ledger.
pub(super) async fn trim_before(
    scenario: &UnguardedScenario,
    topic: WorkloadTopic,
    before: Offset,
) {
    // A topic that is only compacted must refuse the command.
    if topic != WorkloadTopic::Compacted {
        scenario.ledger.with(|ledger| {
            let partition = ledger.partition_mut(topic);
            partition.trimmed_before = partition.trimmed_before.max(before);
        });
    }

    // The command line repeats a request whose response is lost.
    for _ in 0..scenario.one_of([1, 1, 1, 2]) {
        operator::run_command(scenario, OperatorCommand::Trim(topic.name(), before)).await;
    }
}

/// Deletes [`WorkloadTopic::Renewed`], and creates it again. Returns false if the deletion is not
/// acknowledged.
pub(super) async fn recreate_topic(scenario: &UnguardedScenario) -> bool {
    scenario.ledger.with(|ledger| ledger.note_topic_deletion());
    if !operator::run_command(scenario, OperatorCommand::DeleteTopic(WorkloadTopic::Renewed.name()))
        .await
    {
        scenario.ledger.with(|ledger| ledger.is_deletion_in_doubt = true);
        return false;
    }

    if let Err(error) =
        scenario.create_topic(WorkloadTopic::Renewed, scenario.members().len()).await
    {
        scenario.log_step(format!("  not created again: {error}"));
    }
    true
}

/// Sets the configuration file that a node reads at its next start.
pub(super) fn set_config_file(
    scenario: &UnguardedScenario,
    node: &ClusterNode,
    file: NodeConfigFile,
) {
    scenario.log_step(format!("node {} gets the file {file:?}", node.id));
    node.setup.with(|setup| setup.config_flags = file.flags());
    scenario.notes.with(|notes| notes.config_files.insert(node.id, file));
}
