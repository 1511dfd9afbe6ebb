//! Collects the advice of `cluster health`, and runs the recovery commands that it names.

use corelog_base::{NodeId, Offset};
use corelog_simkafka::NodeWish;
use corelog_simkafka::{Command, Finding, Prospect, Remains};

use super::ledger::Nodes;
use super::scene::Scene;
use super::topics::Topic;
use super::{audit, retention};
use crate::cluster::nemesis::{Fault, cure, inflict};
use crate::cluster::node::Node;
use crate::cluster::operator;

/// The merged output of `cluster health` from all serving nodes, and of `/ready` from the other
/// running ones.
#[derive(Default)]
pub(super) struct Advice/*>HealthAdvice*/ {
    /// The problems that any node reports, without duplicates.
    pub problems: Vec<Finding>,
    /// The topics that are offline or under-replicated.
    lacking/*>degraded_topics*/: Vec<String>,
    /// All messages and commands, including those of warnings, concatenated for searching.
    words/*>text*/: String,
}

impl Advice {
    /// Queries each running node, and merges the results.
    pub(super) async fn ask/*>collect*/(scenario: &Scene) -> Self {
        let mut advice = Self::default();
        for node in scenario.nodes_that(|node| node.is_running()) {
            if !node.is_serving() {
                advice.words += &node.unready().unwrap_or_default();
            } else if let Ok(health) = operator::terminal(scenario, &node).health().await {
                for finding in health.problems.iter().chain(&health.warnings) {
                    advice.words += &format!("{} {:?}", finding.message, finding.command);
                }
                advice
                    .lacking
                    .extend(health.lacking.into_iter().map(|partition| partition.topic));
                advice
                    .problems
                    .retain(|finding| !health.problems.contains(finding));
                advice.problems.extend(health.problems);
            }
        }
        advice
    }

    /// Returns whether the advice names this subcommand of `corelog`.
    pub(super) fn names/*>suggests_command*/(&self, command: &str) -> bool {
        self.says(&format!("corelog {command}"))
    }

    /// Returns whether any message or command contains `phrase`.
    pub(super) fn says/*>contains*/(&self, phrase: &str) -> bool {
        self.words.contains(phrase)
    }

    /// Replaces the disk of a node whose metadata health reports as contradicted. Returns false if
    /// there is no such node.
    ///
    /// # Panics
    /// If there is one although the metadata's quorum stayed intact.
    pub(super) fn replace_contradicted/*>replace_contradicted_disk*/(&self, scenario: &Scene) -> bool {
        let parts = self
            .words
            .split_once("give an empty data directory to node ");
        let id = parts.and_then(|(_, rest)| rest.split_once(',')?.0.parse().ok());
        id.inspect(|id| {
            assert!(
                scenario.ledger.with(|ledger| ledger.metadata.may_wait),
                "contradicted: the metadata of node {id}"
            );
            inflict(scenario, scenario.node(NodeId(*id)), Fault::LoseDisk);
        })
        .is_some()
    }

    /// Returns the kinds of the problems that concern a topic.
    pub(super) fn about/*>problem_kinds*/(&self, topic: Topic) -> Vec<&str> {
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
        let is_degraded = self.lacking.iter().any(|name| name == topic.name());
        kinds.chain(is_degraded.then_some("under_replicated")).collect()
    }

    /// Runs `cluster remove` if health suggests it, which ends a blank node's wait for a dead one.
    /// Returns whether it was suggested.
    pub(super) async fn end_replacement/*>run_suggested_removal*/(&self, scenario: &Scene) -> bool {
        let mut commands = self
            .problems
            .iter()
            .filter_map(|finding| finding.command.as_deref());
        let node_id = commands.find_map(|command| command.strip_prefix("corelog cluster remove "));
        if let Some(node) = node_id {
            give_up_directory(scenario, node).await;
        }
        node_id.is_some()
    }

    /// Runs the commands that the problems suggest for a running cluster. Drains at most one node.
    ///
    /// # Panics
    /// If a command is unknown to this function.
    pub(super) async fn follow/*>run_suggested_commands*/(&self, scenario: &Scene) {
        let mut has_drained = false;
        for finding in &self.problems {
            let command = finding.command.as_deref().unwrap_or_default();
            match Vec::from_iter(command.split(' ').skip(1))[..] {
                [] | ["cluster", "recover"] => {}
                ["cluster", "remove", node] => give_up_directory(scenario, node).await,
                ["cluster", "drain", _] if has_drained => {}
                ["cluster", "drain", node] => {
                    has_drained = true;
                    let node = NodeId(node.parse().expect("an id"));
                    for other in scenario.members().iter().filter(|other| other.id != node) {
                        operator::run(scenario, Command::SetNode(other.id, NodeWish::Active)).await;
                    }
                    operator::drain(scenario, node, scenario.members().len() - 1).await;
                }
                ["cluster", "moves", "--cancel", partition] => {
                    let topic = Topic::named(partition.trim_end_matches(":0"));
                    operator::run(scenario, Command::Reassign(topic.name(), 0, None)).await;
                }
                ["topic", "alter", topic, "--replicas", "3"] => {
                    operator::run(scenario, Command::SetReplicas(vec![topic.into()], 3)).await;
                }
                ["topic", "trim", topic, "-p", "0", "-o", before] => {
                    let before = Offset(before.parse().expect("an offset"));
                    retention::trim_before(scenario, Topic::named(topic), before).await;
                }
                _ => panic!("health names a command that the operator doesn't know: {command}"),
            }
        }
        if self.names("cluster recover") {
            recover_partitions(scenario).await;
        }
    }
}

/// Drains and removes the node whose id is given as a command's argument.
async fn give_up_directory/*>remove_named_node*/(scenario: &Scene, node: &str) {
    let node = scenario.node(NodeId(node.parse().expect("an id")));
    let stays = |other: &&Node| other.id != node.id && !scenario.is_leaving(other.id);
    operator::remove_node(scenario, node, scenario.members().iter().filter(stays).count()).await;
}

/// Runs `cluster recover`, and declares the nodes that it lists as lost. They may in fact only be
/// down or cut off. Returns the topics whose recovery succeeded or has an unknown outcome.
pub(super) async fn recover_partitions(scenario: &Scene) -> Vec<Topic> {
    let Some(queried_node) = scenario.any_serving() else {
        return Vec::new();
    };
    let mut recovered = Vec::new();
    let terminal = operator::terminal(scenario, &queried_node);
    // Like the command, list the partitions again while a replica is still reading its log.
    for _ in 0..4 * Topic::ALL.len() {
        let mut offline = terminal.offline_partitions().await.unwrap_or_default();
        offline.retain(|candidate| matches!(candidate.prospect, Prospect::NeedsNodes | Prospect::NoReplica));
        offline.retain(|candidate| !recovered.contains(&Topic::named(&candidate.partition.topic)));
        let Some(candidate) = offline.pop() else { break };
        let topic = Topic::named(&candidate.partition.topic);
        scenario.tell(format!("recover {topic:?}: {}", candidate.left));
        let lost: Nodes = candidate.lost.iter().copied().map(NodeId).collect();
        let is_unreachable = |node: &NodeId| queried_node.broker(0).is_none_or(|broker| !broker.can_reach(*node));
        let unreachable: Nodes = lost.iter().copied().filter(is_unreachable).collect();
        audit::give_up(scenario, topic, &lost, &unreachable);
        let elected = terminal.elect(candidate).await;
        if elected.map_err(|error| scenario.tell(format!("  not done: {error}"))) != Ok(false) {
            recovered.push(topic);
        }
    }
    recovered
}

/// Runs `log recover --lost` on a random node that has the metadata. All other disks are emptied,
/// and their nodes stay down. Returns false if no node has the metadata.
pub(super) async fn recover_alone(scenario: &Scene) -> bool {
    let mut candidates = scenario.nodes_that(|node| !node.is_blank());
    while !candidates.is_empty() {
        let node = candidates.remove(scenario.below(candidates.len() as u64) as usize);
        inflict(scenario, &node, Fault::Kill);
        node.keep_down();
        cure(scenario, &node, Fault::FullDisk(0, 0));
        match node.recover(None).await {
            // A node that has only just joined may not have the topics yet. No operator would
            // choose it.
            Ok(retained) if retained.partitions.len() < Topic::ALL.len() - 1 => {}
            Ok(retained) => {
                go_on_alone(scenario, &node, retained).await;
                return true;
            }
            Err(error) => scenario.tell(format!("log recover on {}: {error}", node.id)),
        }
    }
    false
}

/// Empties all other disks, and makes `node` a cluster of one with `log recover --lost`.
async fn go_on_alone/*>restart_as_single_node*/(scenario: &Scene, node: &Node, retained: Remains) {
    scenario.tell(format!("log recover on {}, which goes on alone", node.id));
    for other in scenario.others(node) {
        other.keep_down();
        inflict(scenario, &other, Fault::LoseDisk);
    }
    // The command probes whether the lost nodes are alive, so it must resolve their names.
    cure(scenario, node, Fault::NameServer);
    let lost = retained.others.iter().map(|(node, _)| node.0).collect();
    let written = node.recover(Some(lost)).await.map(drop);
    assert_eq!(written, Ok(()), "log recover fails on node {}", node.id);
    scenario
        .ledger
        .with(|ledger| ledger.members = Nodes::from([node.id]));
    scenario.metadata_went_back();
    scenario.start(node);
}
