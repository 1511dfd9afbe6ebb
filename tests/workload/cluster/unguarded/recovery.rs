//! Collects the advice of `cluster health`, and runs the recovery commands that it names.

use std::time::Duration;

use corelog_base::{NodeId, Offset, OffsetNumbering};
use corelog_history::excuses::Excuse;
use corelog_simkafka::DesiredNodeState;
use corelog_simkafka::{Finding, OperatorCommand, RecoveryProspect, RecoveryReport};

use super::ledger::NodeSet;
use super::scenario::UnguardedScenario;
use super::topics::WorkloadTopic;
use super::{audit, quiet_recovery, retention, tiering, transactions};
use crate::cluster::nemesis::{Fault, heal_fault, inject_fault};
use crate::cluster::node::ClusterNode;
use crate::cluster::operator;

/// The time after its last fault from which no listing may call a node lost.
const UNDISTURBED_TIME_MIN: Duration = Duration::from_secs(15);

/// The merged output of `cluster health` from all serving nodes, and of `/ready` from the other
/// running ones.
#[derive(Default)]
pub(super) struct HealthAdvice {
    /// The problems that any node reports, without duplicates.
    pub problems: Vec<Finding>,
    /// The topics that are offline or under-replicated.
    degraded_topics: Vec<String>,
    /// All messages and commands, including those of warnings, concatenated for searching.
    text: String,
}

impl HealthAdvice {
    /// Queries each running node, and merges the results.
    pub(super) async fn collect(scenario: &UnguardedScenario) -> Self {
        let mut advice = Self::default();
        for node in scenario.nodes_where(|node| node.is_running()) {
            if !node.is_serving() {
                advice.text += &node.unready_reason().unwrap_or_default();
            } else if let Ok(health) = operator::terminal(scenario, &node).health().await {
                for finding in health.problems.iter().chain(&health.warnings) {
                    advice.text += &format!("{} {:?}", finding.message, finding.command);
                }

                advice.degraded_topics.extend(
                    health.unhealthy_partitions.into_iter().map(|partition| partition.topic),
                );
                advice.problems.retain(|finding| !health.problems.contains(finding));
                advice.problems.extend(health.problems);
            }
        }

        advice
    }

    /// Returns whether the advice names this subcommand of `corelog`.
    pub(super) fn suggests_command(&self, command: &str) -> bool {
        self.contains(&format!("corelog {command}"))
    }

    /// Returns whether any message or command contains `phrase`.
    pub(super) fn contains(&self, phrase: &str) -> bool {
        self.text.contains(phrase)
    }

    /// Replaces the disk of a node whose metadata health reports as contradicted. Returns false if
    /// there is no such node.
    ///
    /// # Panics
    /// If there is one although no backup was restored.
    pub(super) fn replace_contradicted_disk(&self, scenario: &UnguardedScenario) -> bool {
        let parts = self.text.split_once("give an empty data directory to node ");
        let id = parts.and_then(|(_, rest)| rest.split_once(',')?.0.parse().ok());

        id.inspect(|id| {
            assert!(scenario.may_metadata_differ(), "contradicted: the metadata of node {id}");
            Excuse::UndetectedRestore.count_needed();
            inject_fault(scenario, scenario.node(NodeId(*id)), Fault::LoseDisk);
        })
        .is_some()
    }

    /// Returns the kinds of the problems that concern a topic.
    pub(super) fn problem_kinds(&self, topic: WorkloadTopic) -> Vec<&str> {
        let is_about =
            |finding: &&Finding| finding.partitions.iter().any(|(name, _)| name == topic.name());

        let kinds = self.problems.iter().filter(is_about).map(|finding| finding.kind.as_str());
        let is_degraded = self.degraded_topics.iter().any(|name| name == topic.name());
        kinds.chain(is_degraded.then_some("under_replicated")).collect()
    }

    /// Runs `cluster remove` if health suggests it, which ends a blank node's wait for a dead one.
    /// Returns whether it was suggested.
    pub(super) async fn run_suggested_removal(&self, scenario: &UnguardedScenario) -> bool {
        let mut commands = self.problems.iter().filter_map(|finding| finding.command.as_deref());
        let node_id = commands.find_map(|command| command.strip_prefix("corelog cluster remove "));
        if let Some(node) = node_id {
            remove_named_node(scenario, node).await;
        }
        node_id.is_some()
    }

    /// Runs only the suggested commands that give up records of `topic`. Returns whether there were
    /// any.
    pub(super) async fn run_suggested_trims(
        mut self,
        scenario: &UnguardedScenario,
        topic: WorkloadTopic,
    ) -> bool {
        let prefixes =
            ["topic trim", "tier give-up"].map(|verb| format!("corelog {verb} {} ", topic.name()));
        let is_trim = |command: &String| prefixes.iter().any(|prefix| command.starts_with(prefix));
        self.problems.retain(|finding| finding.command.as_ref().is_some_and(is_trim));
        self.run_commands_of_problems(scenario).await;
        !self.problems.is_empty()
    }

    /// Runs all commands that health suggests for a running cluster, with `cluster recover` last.
    pub(super) async fn run_suggested_commands(&self, scenario: &UnguardedScenario) {
        self.run_commands_of_problems(scenario).await;
        if self.suggests_command("cluster recover") {
            recover_partitions(scenario).await;
        }
    }

    /// Runs each problem's command, except for `cluster recover`. Drains at most one node.
    ///
    /// # Panics
    /// If a command is unknown to this function.
    async fn run_commands_of_problems(&self, scenario: &UnguardedScenario) {
        let mut has_drained = false;
        for finding in &self.problems {
            let command = finding.command.as_deref().unwrap_or_default();
            match Vec::from_iter(command.split(' ').skip(1))[..] {
                [] | ["cluster", "recover"] => {}
                ["cluster", "remove", node] => remove_named_node(scenario, node).await,
                ["cluster", "drain", _] if has_drained => {}
                ["cluster", "drain", node] => {
                    has_drained = true;
                    let node = NodeId(node.parse().expect("an id"));
                    for other in scenario.members().iter().filter(|other| other.id != node) {
                        operator::run_command(
                            scenario,
                            OperatorCommand::SetNode(other.id, DesiredNodeState::Active),
                        )
                        .await;
                    }
                    operator::drain(scenario, node, scenario.members().len() - 1).await;
                }
                ["cluster", "moves", "--cancel", partition] => {
                    let topic = WorkloadTopic::from_name(partition.trim_end_matches(":0"));
                    operator::run_command(
                        scenario,
                        OperatorCommand::Reassign(topic.name(), 0, None),
                    )
                    .await;
                }
                ["topic", "alter", topic, "--replicas", "3"] => {
                    operator::run_command(
                        scenario,
                        OperatorCommand::SetReplicas(vec![topic.into()], 3),
                    )
                    .await;
                }
                ["topic", "trim", topic, "-p", "0", "-o", before] => {
                    let before = Offset(before.parse().expect("an offset"));
                    run_suggested_trim(scenario, WorkloadTopic::from_name(topic), before).await;
                }
                ["tier", "give-up", topic, "-p", "0", "--first", first, "--last", last] => {
                    let [first, last] =
                        [first, last].map(|text| Offset(text.parse().expect("an offset")));
                    tiering::give_up(
                        scenario,
                        WorkloadTopic::from_name(topic),
                        first..last.plus(1),
                    )
                    .await;
                }
                ["txn", "abort", "--hanging"] => transactions::abort_hanging(scenario).await,
                ["tier", "claim"] => tiering::claim_prefix(scenario).await,
                _ => panic!("health names a command that the operator doesn't know: {command}"),
            }
        }
    }
}

/// Runs a trim that health suggests, and fails the seed unless a replica of the topic is corrupt.
async fn run_suggested_trim(scenario: &UnguardedScenario, topic: WorkloadTopic, before: Offset) {
    if !scenario.ledger.with(|ledger| ledger.partition_mut(topic).quorum.has_corruption()) {
        scenario.record_violation(format!("advised: a trim of the intact topic {topic:?}"));
    }
    retention::trim_before(scenario, topic, before).await;
}

/// Fails the seed if `cluster recover` lists a node as lost that no fault has touched.
fn check_listed_as_lost(scenario: &UnguardedScenario, topic: WorkloadTopic, node: NodeId) {
    let is_disturbed = scenario.notes.with(|notes| {
        let last = notes.disturbed_at.get(&node);
        last.is_some_and(|last| scenario.rt.now().since(*last) < UNDISTURBED_TIME_MIN)
    });
    let may_lack_records = scenario.ledger.with(|ledger| {
        let partition = &ledger.partitions[topic as usize];
        ledger.lost_state.contains(&node)
            || partition.quorum.is_corrupt_on(node)
            || partition.quorum.lost_unflushed.contains(&node)
            || partition.may_have_two_histories
            || !partition.assignment.replicas.contains(&node)
    });

    if !is_disturbed && !may_lack_records {
        scenario.record_violation(format!("listed: the sound node {node} is lost for {topic:?}"));
    }
}

/// Fails the seed if `log recover` refuses the intact directory of a voter.
fn check_refused_recovery(scenario: &UnguardedScenario, node: NodeId, error: &str) {
    let is_sound = scenario.ledger.with(|ledger| {
        let metadata = &ledger.metadata;
        metadata.configurations.iter().all(|voters| voters.contains(&node))
            && !metadata.corrupt.contains(&node)
            && !ledger.lost_state.contains(&node)
    });

    let refusal = format!("refused: log recover on {node}: {error}");
    if is_sound {
        scenario.record_violation(refusal);
    } else {
        scenario.log_step(refusal);
    }
}

/// Drains and removes the node whose id is given as a command's argument.
async fn remove_named_node(scenario: &UnguardedScenario, node: &str) {
    let node = scenario.node(NodeId(node.parse().expect("an id")));
    let stays = |other: &&ClusterNode| other.id != node.id && !scenario.is_leaving(other.id);
    operator::remove_node(scenario, node, scenario.members().iter().filter(stays).count()).await;
}

/// Runs `cluster recover`, and declares the nodes that it lists as lost. They may in fact only be
/// down or cut off. Returns the topics whose recovery succeeded or has an unknown outcome.
pub(super) async fn recover_partitions(scenario: &UnguardedScenario) -> Vec<WorkloadTopic> {
    let Some(queried_node) = scenario.random_serving_node() else {
        return Vec::new();
    };

    let mut recovered = Vec::new();
    let terminal = operator::terminal(scenario, &queried_node);

    // Like the command, list the partitions again while a replica is still reading its log.
    for _ in 0..4 * WorkloadTopic::ALL.len() {
        let mut offline = terminal.offline_partitions().await.unwrap_or_default();
        offline.retain(|candidate| {
            matches!(candidate.prospect, RecoveryProspect::NeedsNodes | RecoveryProspect::NoReplica)
        });
        offline.retain(|candidate| {
            !recovered.contains(&WorkloadTopic::from_name(&candidate.partition.topic))
        });
        let Some(candidate) = offline.pop() else {
            break;
        };

        let topic = WorkloadTopic::from_name(&candidate.partition.topic);
        scenario.log_step(format!("recover {topic:?}: {}", candidate.description));

        let lost: NodeSet = candidate.lost_nodes.iter().copied().map(NodeId).collect();
        let is_unreachable = |node: &NodeId| {
            queried_node.serving_broker(0).is_none_or(|broker| !broker.can_reach(*node))
        };
        let unreachable: NodeSet = lost.iter().copied().filter(is_unreachable).collect();

        for node in &lost {
            check_listed_as_lost(scenario, topic, *node);
        }
        audit::give_up_replicas(scenario, topic, &lost, &unreachable);
        let missing_jump = scenario.mirror_of(topic).map(|_| Excuse::RecoveryWithoutJump);
        scenario.ledger.with(|ledger| ledger.note_recovery(topic, missing_jump));

        quiet_recovery::check_empty_start_is_refused(scenario, &terminal, &candidate).await;

        let numbering = scenario.notes.with(|notes| notes.planted.numbering());
        let elected = terminal.force_election(candidate.clone(), numbering).await;

        if elected == Ok(true) && candidate.continues_at.is_some() {
            note_given_up(scenario, topic, &candidate.description);
        }

        // The command line repeats a request whose response is lost. That must cost no record.
        if elected == Ok(true) && scenario.chance(250) {
            let repeated = terminal.force_election(candidate, numbering).await;
            scenario.log_step(format!("  repeated: {repeated:?}"));
        }

        if elected.map_err(|error| scenario.log_step(format!("  not done: {error}"))) != Ok(false) {
            recovered.push(topic);
        }
    }

    recovered
}

/// Enters in the ledger that a partition has jumped from the end of the replica in `description`.
fn note_given_up(scenario: &UnguardedScenario, topic: WorkloadTopic, description: &str) {
    let end = description.split_once(" to ").map_or(0, |(_, rest)| {
        let digits = rest.split([';', ',']).next();
        digits.and_then(|digits| digits.parse().ok()).expect("the end of a replica")
    });
    audit::keep_given_up_records(scenario, topic, Offset(end));
}

/// Runs `log recover --lost` on a random node that has the metadata. All other disks are emptied,
/// and their nodes stay down. Returns false if no node has the metadata.
pub(super) async fn recover_alone(scenario: &UnguardedScenario) -> bool {
    let mut candidates = scenario.nodes_where(|node| !node.is_blank());
    while !candidates.is_empty() {
        let node = candidates.remove(scenario.below(candidates.len() as u64) as usize);
        inject_fault(scenario, &node, Fault::Kill);
        node.cancel_pending_restart();
        heal_fault(scenario, &node, Fault::FullDisk(0, 0));

        match node.recover(None, OffsetNumbering::Jump).await {
            // A node that has only just joined may not have the topics yet. No operator would
            // choose it.
            Ok(retained) if retained.partitions.len() < WorkloadTopic::ALL.len() - 1 => {}
            Ok(retained) => {
                restart_as_single_node(scenario, &node, retained).await;
                return true;
            }
            Err(error) => check_refused_recovery(scenario, node.id, &error),
        }
    }

    false
}

/// Empties all other disks, and makes `node` a cluster of one with `log recover --lost`.
pub(super) async fn restart_as_single_node(
    scenario: &UnguardedScenario,
    node: &ClusterNode,
    retained: RecoveryReport,
) {
    scenario.log_step(format!("log recover on {}, which goes on alone", node.id));
    for other in scenario.nodes_except(node) {
        other.cancel_pending_restart();
        inject_fault(scenario, &other, Fault::LoseDisk);
    }

    // The command probes whether the lost nodes are alive, so it must resolve their names.
    heal_fault(scenario, node, Fault::NameServer);
    let lost = retained.other_members.iter().map(|(node, _)| node.0).collect();
    let written = node.recover(Some(lost), OffsetNumbering::Jump).await.map(drop);
    assert_eq!(written, Ok(()), "log recover fails on node {}", node.id);
    scenario.ledger.with(|ledger| ledger.members = NodeSet::from([node.id]));

    for topic in WorkloadTopic::ALL {
        audit::excuse_missing_rows(scenario, topic, &NodeSet::from([node.id]));
        let missing_jump = scenario.mirror_of(topic).map(|_| Excuse::RecoveryWithoutJump);
        scenario.ledger.with(|ledger| ledger.note_recovery(topic, missing_jump));
    }

    scenario.note_metadata_rollback();
    scenario.start(node);
}
