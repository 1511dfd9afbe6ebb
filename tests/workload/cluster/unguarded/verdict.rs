//! The final checks of a run. After the faults end, each partition must be served again, by itself
//! or after the commands that health suggests.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{NodeId, Offset};
use corelog_broker::{AdminRequest, Isolation};
use corelog_history::excuses::Excuse;

use super::ledger::RecordClaim;
use super::marks::{RecordId, topic_files};
use super::read_checks::ReadRecords;
use super::recovery::{self, HealthAdvice};
use super::run::UnguardedOutcome;
use super::scenario::{FAULT_MS_MAX, UnguardedScenario};
use super::topics::WorkloadTopic;
use super::{audit, client, exits, groups, retention, transactions};
use crate::cluster::node::ClusterNode;
use crate::cluster::{nemesis, operator};

/// The time in which a cluster must heal if it needs no operator.
const HEALING_TIME_MAX: Duration = Duration::from_secs(90);
/// How long the operator waits after a lost quorum before following health's advice.
const OPERATOR_DELAY: Duration = Duration::from_secs(16);
/// The most rounds of waiting and running recovery commands. One command may uncover the need for
/// the next.
const RECOVERY_ROUNDS_MAX: u32 = 5;

/// A topic whose partition is not served, and the reason.
type UnservedTopic = (WorkloadTopic, String);

/// Ends all faults, checks that the cluster recovers, and returns how far it did.
///
/// # Panics
/// If a property of the workload does not hold.
pub(super) async fn run_final_checks(scenario: &UnguardedScenario) -> UnguardedOutcome {
    check_deletion_frees_space(scenario).await;

    nemesis::heal_all_faults(scenario);
    if let Some(tiering) = &scenario.tiering {
        tiering.bucket.heal();
    }
    check_without_dead_node(scenario).await;
    correct_clocks(scenario).await;

    let outcome = recover_cluster(scenario).await;
    if outcome != UnguardedOutcome::Healed || scenario.chance(500) {
        return outcome;
    }

    // Some damage shows only at the next start.
    for node in scenario.nodes_where(|node| node.is_serving()) {
        exits::check_stop(scenario, &node).await;
        scenario.start(&node);
    }
    recover_cluster(scenario).await
}

/// Waits for all partitions to be served, and runs the commands that health suggests for those that
/// aren't.
///
/// # Panics
/// If a partition with an intact quorum needs a command, health reports no problem for an unserved
/// one, or the commands don't help.
async fn recover_cluster(scenario: &UnguardedScenario) -> UnguardedOutcome {
    let mut outcome = UnguardedOutcome::Healed;
    let mut topics = WorkloadTopic::ALL.to_vec();

    for round in 1..=RECOVERY_ROUNDS_MAX {
        let is_last = round == RECOVERY_ROUNDS_MAX;
        let unserved = wait_until_served(scenario, &topics, is_last).await;
        audit::check_nothing_destroyed(scenario);

        let Some((_, reason)) = unserved.first() else {
            check_histories(scenario, &topics).await;
            return outcome;
        };

        assert!(!is_last, "stuck: after all commands, {reason}");
        check_may_wait(scenario, &unserved);

        scenario.log_step(format!("waits: {reason}"));
        outcome = outcome.max(UnguardedOutcome::Recovered);
        let advice = HealthAdvice::collect(scenario).await;
        if advice.replace_contradicted_disk(scenario) {
            continue;
        }

        let is_forked = scenario.notes.with(|notes| notes.may_be_forked)
            && advice.suggests_command("log recover");
        if is_forked || !has_controller(scenario).await {
            let is_excused = scenario.ledger.with(|ledger| ledger.metadata.may_need_operator);
            assert!(is_excused, "stuck: a quorum of the metadata's disks is intact, and {reason}");

            if !recovery::recover_alone(scenario).await {
                return UnguardedOutcome::MetadataLost;
            }
            if !advice.suggests_command("log recover") {
                scenario.record_violation(
                    "silent: the metadata has no leader, and health names no command".into(),
                );
            }
            continue;
        }

        advice.run_suggested_commands(scenario).await;
        if round > 1 && !advice.suggests_command("cluster recover") {
            check_no_recovery_needed(scenario, &advice).await;
        }

        for (topic, reason) in unserved {
            assert!(
                !advice.problem_kinds(topic).is_empty(),
                "silent: health is good, and {reason}"
            );
            // Perhaps no replica has all records, and only `log salvage` can get the rest.
            if round > 2
                && may_need_operator(scenario, topic)
                && has_corrupt_replica(scenario, topic)
            {
                check_writable_despite_corruption(scenario, topic).await;
                Excuse::CorruptQuorum.count_needed();
                topics.retain(|other| *other != topic);
                outcome = UnguardedOutcome::Corrupt;
            }
        }
    }

    unreachable!("the last round ends the run")
}

/// Asserts that each of the `unserved` topics may wait for the operator.
fn check_may_wait(scenario: &UnguardedScenario, unserved: &[UnservedTopic]) {
    for (topic, reason) in unserved {
        match waiting_excuse(scenario, *topic) {
            Some(excuse) => excuse.count_needed(),
            None => panic!("unserved: a quorum's disks are intact, and {reason}"),
        }
    }
}

/// Checks that no offset was assigned twice, and that the transactions of the `served` topics end.
async fn check_histories(scenario: &UnguardedScenario, served: &[WorkloadTopic]) {
    for topic in WorkloadTopic::ALL {
        if let Err(anomaly) = scenario.ledger.with(|ledger| ledger.check_offsets_are_unique(topic))
        {
            scenario.record_violation(format!("reused: {anomaly}"));
        }
    }

    if served.contains(&WorkloadTopic::Kept) && served.contains(&WorkloadTopic::Transactions) {
        transactions::check_committed_records(scenario).await;
    }
}

/// Runs `cluster recover` although `advice` doesn't suggest it, and fails the seed for each
/// partition that needed it.
async fn check_no_recovery_needed(scenario: &UnguardedScenario, advice: &HealthAdvice) {
    for topic in recovery::recover_partitions(scenario).await {
        let kinds = advice.problem_kinds(topic);
        scenario.record_violation(format!(
            "silent: a partition needs `cluster recover`, and health reports only {kinds:?}"
        ));
    }
}

/// Returns whether the nemesis has deleted or changed a file of any replica of a topic.
fn has_corrupt_replica(scenario: &UnguardedScenario, topic: WorkloadTopic) -> bool {
    scenario.ledger.with(|ledger| ledger.partition_mut(topic).quorum.has_corruption())
}

/// Returns whether a topic may stay unavailable until the operator acts.
fn may_need_operator(scenario: &UnguardedScenario, topic: WorkloadTopic) -> bool {
    waiting_excuse(scenario, topic).is_some()
}

/// Returns the reason for which a topic may wait for the operator. Power losses alone are none.
///
/// The recovery from an outdated replica also undoes trims whose objects are gone. The operator
/// must then trim again, because no read skips a missing object.
fn waiting_excuse(scenario: &UnguardedScenario, topic: WorkloadTopic) -> Option<Excuse> {
    let key = scenario.partition_key(topic);
    let nodes = scenario.nodes.iter();
    let replicas = Vec::from_iter(nodes.filter_map(|node| node.replica_offsets(key)));
    scenario.ledger.with(|ledger| {
        let partition = &ledger.partitions[topic as usize];
        let names_deleted_objects = replicas.iter().any(|replica| {
            replica.topic_start < replica.local_start.min(partition.deleted_objects_end)
        });
        let has_lost_replica = !ledger.lost_state.is_empty()
            || partition.quorum.has_corruption()
            || partition.may_have_two_histories;
        let has_only_lost_power = !partition.quorum.lost_unflushed.is_empty() && !has_lost_replica;

        if partition.quorum.may_need_operator && !has_only_lost_power
            || ledger.metadata.may_need_operator
        {
            Some(Excuse::WaitsForRecovery)
        } else if partition.has_lost_object {
            Some(Excuse::LostObject)
        } else if partition.may_lack_rows {
            Some(Excuse::RecoveredFullReplica)
        } else if partition.may_have_two_histories && names_deleted_objects {
            Some(Excuse::UndoneTrim)
        } else {
            None
        }
    })
}

/// Returns whether a request that needs the controller succeeds within a few attempts.
async fn has_controller(scenario: &UnguardedScenario) -> bool {
    for _ in 0..5 {
        if scenario.send_admin_request(AdminRequest::ReserveProducerIds).await.is_some() {
            return true;
        }
        scenario.sleep_ms(500).await;
    }

    false
}

/// Deletes a topic if health reports a full disk, and checks that the disk drops its files without
/// growing.
async fn check_deletion_frees_space(scenario: &UnguardedScenario) {
    let is_small = |node: &ClusterNode| node.host.disk(|disk| disk.faults.capacity_bytes.is_some());
    if !scenario.nodes.iter().any(is_small) {
        return;
    }

    scenario.sleep_ms(FAULT_MS_MAX).await;
    let advice = HealthAdvice::collect(scenario).await;
    let old_topic_id = scenario.partition_key(WorkloadTopic::Renewed).topic;

    if advice.problems.iter().any(|finding| finding.kind == "disk_full")
        && retention::recreate_topic(scenario).await
    {
        let keeps_files = |node: &ClusterNode| {
            is_small(node) && node.is_serving() && !topic_files(&node.host, old_topic_id).is_empty()
        };
        let is_freed = || !scenario.nodes.iter().any(keeps_files);
        if !scenario.wait_until(2 * OPERATOR_DELAY, is_freed).await {
            scenario
                .record_violation("full: a full disk keeps the files of a deleted topic".into());
        }
    }
}

/// Corrects wrong clocks in most runs, and may restart their nodes. Then waits for a few rounds of
/// retention.
async fn correct_clocks(scenario: &UnguardedScenario) {
    let skewed = scenario.nodes_where(|node| node.setup.with(|setup| setup.skew_ms != 0));
    if skewed.is_empty() || scenario.chance(250) {
        return;
    }

    for node in &skewed {
        nemesis::heal_fault(scenario, node, nemesis::Fault::Clock { days_max: 0 });
        if scenario.chance(700) {
            operator::stop_node(scenario, node).await;
            scenario.start(node);
        }
    }

    scenario.sleep_ms(FAULT_MS_MAX).await;
}

/// Checks that a partition with one replica still accepts writes after flipped bits in records. A
/// corrupt batch in a segment may cost only its own offsets.
async fn check_writable_despite_corruption(scenario: &UnguardedScenario, topic: WorkloadTopic) {
    let must_accept = scenario.ledger.with(|ledger| {
        let is_metadata_intact = !ledger.metadata.may_need_operator;
        let partition = ledger.partition_mut(topic);
        is_metadata_intact
            && !partition.quorum.may_refuse_writes
            && partition.assignment.members.len() == 1
    });

    if must_accept && !topic.is_internal() && !client::try_write(scenario, topic).await {
        scenario.record_violation(format!(
            "read only: {} takes no record after a flipped bit in a segment",
            topic.name()
        ));
    }
}

/// Checks that each partition with a quorum apart from the dead node is served and repaired.
/// Afterwards the dead node may start again.
///
/// Only a node with a blank disk may wait for the dead one, until the operator runs the command
/// that health suggests. A lost object needs the operator too, whether or not a node is dead.
async fn check_without_dead_node(scenario: &UnguardedScenario) {
    let Some(dead) = scenario.ledger.with(|ledger| ledger.dead_node) else {
        return;
    };

    let has_quorum = |topic: &WorkloadTopic| {
        scenario.ledger.with(|ledger| ledger.has_quorum_without(*topic, dead))
    };
    let topics = Vec::from_iter(WorkloadTopic::ALL.into_iter().filter(has_quorum));

    let mut unserved = wait_until_served(scenario, &topics, true).await;
    if !unserved.is_empty()
        && HealthAdvice::collect(scenario).await.run_suggested_removal(scenario).await
    {
        Excuse::ReplacementWaits.count_needed();
        unserved = wait_until_served(scenario, &topics, true).await;
    }
    // Only a read reveals a flipped bit in an object, and a cache may hide it for several rounds.
    for _ in 0..RECOVERY_ROUNDS_MAX {
        if !trim_lost_objects(scenario, &unserved).await {
            break;
        }
        unserved = wait_until_served(scenario, &topics, true).await;
    }

    if let Some((_, reason)) = unserved.iter().find(|(topic, _)| has_quorum(topic)) {
        scenario.record_violation(format!(
            "unserved: a quorum is intact without the dead node {dead}, and {reason}"
        ));
    }

    scenario.ledger.with(|ledger| ledger.dead_node = None);
}

/// Runs the trims that health suggests for the `unserved` topics that may lack an object or its
/// row. Returns whether there were any.
async fn trim_lost_objects(scenario: &UnguardedScenario, unserved: &[UnservedTopic]) -> bool {
    let mut has_trimmed = false;
    for (topic, _) in unserved {
        if !scenario.ledger.with(|ledger| ledger.partition_mut(*topic).may_have_gap_in_bucket()) {
            continue;
        }

        let advice = HealthAdvice::collect(scenario).await;
        has_trimmed |= advice.run_suggested_trims(scenario, *topic).await;
    }

    has_trimmed
}

/// Starts all members, and waits until the topics are served. Returns those that still aren't at
/// the time limit.
///
/// The limit is short if all of them may need the operator, unless this `is_last` wait.
async fn wait_until_served(
    scenario: &UnguardedScenario,
    topics: &[WorkloadTopic],
    is_last: bool,
) -> Vec<UnservedTopic> {
    let started = scenario.rt.now();
    let mut remaining = topics.to_vec();

    loop {
        start_members(scenario);
        let waited = scenario.rt.now().since(started);
        let pause = Duration::from_secs(1) + (waited / 4).min(Duration::from_secs(3));
        scenario.rt.sleep(pause.min(HEALING_TIME_MAX.saturating_sub(waited))).await;

        let mut unserved = Vec::new();
        for topic in remaining {
            unserved
                .extend(check_served(scenario, topic).await.err().map(|reason| (topic, reason)));
        }
        remaining = unserved.iter().map(|(topic, _)| *topic).collect();
        if remaining.is_empty() {
            return unserved;
        }

        let advice = HealthAdvice::collect(scenario).await;
        let needs_operator =
            !is_last && remaining.iter().all(|topic| may_need_operator(scenario, *topic));
        let limit = if needs_operator { OPERATOR_DELAY } else { HEALING_TIME_MAX };

        if scenario.rt.now().since(started) >= limit {
            // List first the partitions that should have recovered without the operator.
            unserved.sort_by_key(|(topic, _)| may_need_operator(scenario, *topic));
            let describe = |(topic, reason): UnservedTopic| {
                (
                    topic,
                    format!(
                        "{}: {reason}; health: {:?}",
                        topic.name(),
                        advice.problem_kinds(topic)
                    ),
                )
            };
            return unserved.into_iter().map(describe).collect();
        }

        stop_nodes_with_failed_flush(scenario, &advice).await;
    }
}

/// Stops each node on a thin disk for which health suggests a restart, because a failed flush is
/// never retried. The caller starts it again.
async fn stop_nodes_with_failed_flush(scenario: &UnguardedScenario, advice: &HealthAdvice) {
    let findings =
        advice.problems.iter().filter(|finding| finding.message.contains("restart the node"));
    for node in findings.filter_map(|finding| finding.node).map(|id| scenario.node(id)) {
        if node.host.disk(|disk| disk.is_thin) {
            operator::stop_node(scenario, node).await;
        }
    }
}

/// Starts all members that are down, as a service manager does. This includes each machine with
/// data, which may be a member according to its own metadata.
fn start_members(scenario: &UnguardedScenario) {
    for node in scenario.members().iter().filter(|node| !node.is_member()) {
        node.set_join_nodes(&scenario.nodes_except(node));
    }
    for node in [scenario.members(), scenario.nodes_where(|node| !node.is_blank())].concat() {
        scenario.start(&node);
    }
}

/// Checks that a topic accepts a write, and that each replica by itself serves all owed records.
///
/// # Errors
/// If either fails, or the partition is still moving.
async fn check_served(scenario: &UnguardedScenario, topic: WorkloadTopic) -> Result<(), String> {
    if scenario.ledger.with(|ledger| ledger.may_be_deleted(topic)) {
        return Ok(());
    }

    let (assignment, dead) = scenario
        .ledger
        .with(|ledger| (ledger.partition_mut(topic).assignment.clone(), ledger.dead_node));
    if !client::try_write(scenario, topic).await {
        let unready = Vec::from_iter(
            scenario
                .members()
                .iter()
                .filter_map(|member| Some((member.id.0, member.unready_reason()?))),
        );
        return Err(format!("it takes no record; {assignment}, unready: {unready:?}"));
    }
    if assignment.replicas != assignment.target && dead.is_none() {
        return Err(format!("its move does not end; {assignment}"));
    }

    let owed =
        scenario.ledger.with(|ledger| ledger.owed_records(topic, RecordClaim::ServedAfterMove));
    match topic {
        WorkloadTopic::Transactions => return Ok(()),
        WorkloadTopic::Offsets => {
            return check_has_owed(scenario, &owed, &groups::fetch_offsets(scenario, &owed).await?);
        }
        // Followers receive the commit index with the next heartbeat.
        _ => scenario.sleep_ms(150).await,
    }

    let mut reads = BTreeMap::new();
    for node in assignment.replicas.into_iter().filter(|node| {
        let has_departed = !assignment.target.contains(node) && !is_in_sync(scenario, topic, *node);
        dead.is_none_or(|dead| {
            dead != *node && !is_blank_and_leaving(scenario, *node) && !has_departed
        })
    }) {
        let read = check_replica(scenario, topic, node, &owed).await;
        reads.insert(node, read.map_err(|reason| format!("node {node} {reason}"))?);
    }

    compare_replicas(scenario, topic, &reads);
    Ok(())
}

/// Fails the seed if a replica has a record twice or out of order, or differs from another one.
fn compare_replicas(
    scenario: &UnguardedScenario,
    topic: WorkloadTopic,
    reads: &BTreeMap<NodeId, ReadRecords>,
) {
    scenario.ledger.with(|ledger| {
        for (node, read) in reads {
            ledger.count_excused_losses(topic, |offset, id| read.get(&offset) != Some(&id));
            if let Err(anomaly) = ledger.check_once_and_in_order(read) {
                scenario.record_violation(format!("{anomaly}, in {topic:?} on node {node}"));
            }

            for (peer, other) in reads {
                if let Err(anomaly) = ledger.check_same_records(read, other) {
                    scenario.record_violation(format!(
                        "diverged: nodes {node} and {peer} {anomaly} of {topic:?}"
                    ));
                }
            }
        }
    });
}

/// Returns false if the topic's leader reports a node's replica as out of sync, and so sends no
/// consumer there.
fn is_in_sync(scenario: &UnguardedScenario, topic: WorkloadTopic, node: NodeId) -> bool {
    let leader = scenario.leader(topic).and_then(|leader| leader.serving_broker(0));
    let missing = leader.map(|broker| broker.out_of_sync_replicas(scenario.partition_key(topic)));
    missing.into_iter().flatten().all(|replica| replica.node != node)
}

/// Returns whether a node has lost its directory, which is being removed from the cluster. Machines
/// keep their ids here, so the node rejoins only after the removal.
fn is_blank_and_leaving(scenario: &UnguardedScenario, node: NodeId) -> bool {
    scenario.node(node).is_blank() && scenario.is_leaving(node)
}

/// Reads a node's replica at both isolation levels, and checks that it has the `owed` records.
/// Returns all its records.
///
/// # Errors
/// If a read fails, or lacks records.
async fn check_replica(
    scenario: &UnguardedScenario,
    topic: WorkloadTopic,
    node: NodeId,
    owed: &[RecordId],
) -> Result<ReadRecords, String> {
    let read = |isolation| client::read_replica(scenario, scenario.node(node), topic, isolation);
    // This read comes first, so that a visible aborted record is reported whatever else the replica
    // lacks.
    let committed = read(Isolation::Committed).await;
    let records = read(Isolation::Uncommitted).await?;
    if let Some(mirror) = scenario.mirror_of(topic) {
        mirror.check_replica(scenario, scenario.node(node), &records).await;
    }
    check_has_owed(scenario, owed, &records)?;

    let committed = committed?;
    let visible = scenario.ledger.with(|ledger| {
        let mut visible = ledger.filter_committed(owed);
        // The records behind an open transaction are checked once its coordinator is served.
        if ledger.may_transactions_wait() {
            let last = committed.keys().next_back().copied();
            visible.retain(|id| ledger.records[*id as usize].offset < last);
        }
        visible
    });
    check_has_owed(scenario, &visible, &committed)
        .map_err(|reason| format!("{reason} for read_committed"))?;
    Ok(records)
}

/// Checks that a read has all `owed` records, as far as the ledger still requires them.
fn check_has_owed(
    scenario: &UnguardedScenario,
    owed: &[RecordId],
    read: &BTreeMap<Offset, RecordId>,
) -> Result<(), String> {
    scenario.ledger.with(|ledger| ledger.check_read(owed, read))
}
