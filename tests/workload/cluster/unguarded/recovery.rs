//! Collects the advice of `cluster health`, and runs the recovery commands that it names.

use corelog_base::{NodeId, Offset, OffsetNumbering};
use corelog_simkafka::DesiredNodeState;
use corelog_simkafka::{Finding, OperatorCommand, RecoveryProspect, RecoveryReport};

use super::ledger::NodeSet;
use super::scenario::UnguardedScenario;
use super::topics::WorkloadTopic;
use super::{audit, retention, tiering};
use crate::cluster::nemesis::{Fault, heal_fault, inject_fault};
use crate::cluster::node::ClusterNode;
use crate::cluster::operator;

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
                    health
                        .unhealthy_partitions
                        .into_iter()
                        .map(|partition| partition.topic),
                );
                advice
                    .problems
                    .retain(|finding| !health.problems.contains(finding));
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
    /// If there is one although the metadata's quorum stayed intact.
    pub(super) fn replace_contradicted_disk(&self, scenario: &UnguardedScenario) -> bool {
        let parts = self
            .text
            .split_once("give an empty data directory to node ");
        let id = parts.and_then(|(_, rest)| rest.split_once(',')?.0.parse().ok());
        id.inspect(|id| {
            assert!(
                scenario
                    .ledger
                    .with(|ledger| ledger.metadata.may_need_operator),
                "contradicted: the metadata of node {id}"
            );
            inject_fault(scenario, scenario.node(NodeId(*id)), Fault::LoseDisk);
        })
        .is_some()
    }

    /// Returns the kinds of the problems that concern a topic.
    pub(super) fn problem_kinds(&self, topic: WorkloadTopic) -> Vec<&str> {
        let is_about = |finding: &&Finding| {
            finding
                .partitions
                .iter()
                .any(|(name, _)| name == topic.name())
        };
        let kinds = self
            .problems
            .iter()
            .filter(is_about)
            .map(|finding| finding.kind.as_str());
        let is_degraded = self.degraded_topics.iter().any(|name| name == topic.name());
        kinds
            .chain(is_degraded.then_some("under_replicated"))
            .collect()
    }

    /// Runs `cluster remove` if health suggests it, which ends a blank node's wait for a dead one.
    /// Returns whether it was suggested.
    pub(super) async fn run_suggested_removal(&self, scenario: &UnguardedScenario) -> bool {
        let mut commands = self
            .problems
            .iter()
            .filter_map(|finding| finding.command.as_deref());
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
        self.problems
            .retain(|finding| finding.command.as_ref().is_some_and(is_trim));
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
                    retention::trim_before(scenario, WorkloadTopic::from_name(topic), before).await;
                }
                [
                    "tier",
                    "give-up",
                    topic,
                    "-p",
                    "0",
                    "--first",
                    first,
                    "--last",
                    last,
                ] => {
                    let [first, last] =
                        [first, last].map(|text| Offset(text.parse().expect("an offset")));
                    tiering::give_up(
                        scenario,
                        WorkloadTopic::from_name(topic),
                        first..last.plus(1),
                    )
                    .await;
                }
                ["tier", "claim"] => tiering::claim_prefix(scenario).await,
                _ => panic!("health names a command that the operator doesn't know: {command}"),
            }
        }
    }
}

/// Drains and removes the node whose id is given as a command's argument.
async fn remove_named_node(scenario: &UnguardedScenario, node: &str) {
    let node = scenario.node(NodeId(node.parse().expect("an id")));
    let stays = |other: &&ClusterNode| other.id != node.id && !scenario.is_leaving(other.id);
    operator::remove_node(
        scenario,
        node,
        scenario.members().iter().filter(stays).count(),
    )
    .await;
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
            matches!(
                candidate.prospect,
                RecoveryProspect::NeedsNodes | RecoveryProspect::NoReplica
            )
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
            queried_node
                .broker(0)
                .is_none_or(|broker| !broker.can_reach(*node))
        };
        let unreachable: NodeSet = lost.iter().copied().filter(is_unreachable).collect();
        audit::give_up_replicas(scenario, topic, &lost, &unreachable);
        let elected = terminal
            .force_election(candidate, OffsetNumbering::Keep)
            .await;
        if elected.map_err(|error| scenario.log_step(format!("  not done: {error}"))) != Ok(false) {
            recovered.push(topic);
        }
    }
    recovered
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
        match node.recover(None, OffsetNumbering::Keep).await {
            // A node that has only just joined may not have the topics yet. No operator would
            // choose it.
            Ok(retained) if retained.partitions.len() < WorkloadTopic::ALL.len() - 1 => {}
            Ok(retained) => {
                restart_as_single_node(scenario, &node, retained).await;
                return true;
            }
            Err(error) => scenario.log_step(format!("log recover on {}: {error}", node.id)),
        }
    }
    false
}

/// Empties all other disks, and makes `node` a cluster of one with `log recover --lost`.
async fn restart_as_single_node(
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
    let lost = retained
        .other_members
        .iter()
        .map(|(node, _)| node.0)
        .collect();
    let written = node
        .recover(Some(lost), OffsetNumbering::Keep)
        .await
        .map(drop);
    assert_eq!(written, Ok(()), "log recover fails on node {}", node.id);
    scenario
        .ledger
        .with(|ledger| ledger.members = NodeSet::from([node.id]));
    scenario.note_metadata_rollback();
    scenario.start(node);
}
