//! What health tells an operator, and the commands that it names.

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

/// What `cluster health` says on each member, or `/ready` on one that lets no client in.
#[derive(Default)]
pub(super) struct Advice {
    pub problems: Vec<Finding>,
    /// The topics that are offline or under-replicated.
    lacking: Vec<String>,
    /// All sentences and commands, also those of warnings.
    words: String,
}

impl Advice {
    pub(super) async fn ask(scene: &Scene) -> Self {
        let mut advice = Self::default();
        for node in scene.nodes_that(|node| node.is_running()) {
            if !node.is_serving() {
                advice.words += &node.unready().unwrap_or_default();
            } else if let Ok(health) = operator::terminal(scene, &node).health().await {
                for found in health.problems.iter().chain(&health.warnings) {
                    advice.words += &format!("{} {:?}", found.message, found.command);
                }
                advice
                    .lacking
                    .extend(health.lacking.into_iter().map(|one| one.topic));
                advice
                    .problems
                    .retain(|found| !health.problems.contains(found));
                advice.problems.extend(health.problems);
            }
        }
        advice
    }

    pub(super) fn names(&self, command: &str) -> bool {
        self.says(&format!("corelog {command}"))
    }

    pub(super) fn says(&self, words: &str) -> bool {
        self.words.contains(words)
    }

    /// Gives a new disk to a node whose metadata health calls contradicted. False if there is none.
    pub(super) fn replace_contradicted(&self, scene: &Scene) -> bool {
        let named = self
            .words
            .split_once("give an empty data directory to node ");
        let id = named.and_then(|(_, rest)| rest.split_once(',')?.0.parse().ok());
        id.inspect(|id| {
            assert!(
                scene.ledger.with(|ledger| ledger.metadata.may_wait),
                "contradicted: the metadata of node {id}"
            );
            inflict(scene, scene.node(NodeId(*id)), Fault::LoseDisk);
        })
        .is_some()
    }

    /// The kinds of the problems that are about this topic.
    pub(super) fn about(&self, topic: Topic) -> Vec<&str> {
        let is_about = |found: &&Finding| {
            found
                .partitions
                .iter()
                .any(|(name, _)| name == topic.name())
        };
        let kinds = self
            .problems
            .iter()
            .filter(is_about)
            .map(|found| found.kind.as_str());
        let lacks = self.lacking.iter().any(|name| name == topic.name());
        kinds.chain(lacks.then_some("under_replicated")).collect()
    }

    /// Ends the wait of a blank node for a dead one, if health names the command. False if it doesn't.
    pub(super) async fn end_replacement(&self, scene: &Scene) -> bool {
        let mut commands = self
            .problems
            .iter()
            .filter_map(|found| found.command.as_deref());
        let named = commands.find_map(|command| command.strip_prefix("corelog cluster remove "));
        if let Some(node) = named {
            give_up_directory(scene, node).await;
        }
        named.is_some()
    }

    /// Runs the commands that the problems name for a running cluster.
    pub(super) async fn follow(&self, scene: &Scene) {
        let mut has_drained = false;
        for found in &self.problems {
            let command = found.command.as_deref().unwrap_or_default();
            match Vec::from_iter(command.split(' ').skip(1))[..] {
                [] | ["cluster", "recover"] => {}
                ["cluster", "remove", node] => give_up_directory(scene, node).await,
                ["cluster", "drain", _] if has_drained => {}
                ["cluster", "drain", node] => {
                    has_drained = true;
                    let node = NodeId(node.parse().expect("an id"));
                    for other in scene.members().iter().filter(|other| other.id != node) {
                        operator::run(scene, Command::SetNode(other.id, NodeWish::Active)).await;
                    }
                    operator::drain(scene, node, scene.members().len() - 1).await;
                }
                ["cluster", "moves", "--cancel", partition] => {
                    let topic = Topic::named(partition.trim_end_matches(":0"));
                    operator::run(scene, Command::Reassign(topic.name(), 0, None)).await;
                }
                ["topic", "alter", topic, "--replicas", "3"] => {
                    operator::run(scene, Command::SetReplicas(vec![topic.into()], 3)).await;
                }
                ["topic", "trim", topic, "-p", "0", "-o", before] => {
                    let before = Offset(before.parse().expect("an offset"));
                    retention::trim_before(scene, Topic::named(topic), before).await;
                }
                _ => panic!("health names a command that the operator doesn't know: {command}"),
            }
        }
        if self.names("cluster recover") {
            recover_partitions(scene).await;
        }
    }
}

async fn give_up_directory(scene: &Scene, node: &str) {
    let node = scene.node(NodeId(node.parse().expect("an id")));
    let stays = |other: &&Node| other.id != node.id && !scene.is_leaving(other.id);
    operator::remove_node(scene, node, scene.members().iter().filter(stays).count()).await;
}

/// `cluster recover`, naming the nodes that it lists. The operator may be wrong about them: they may only be down or
/// cut off. Gives the topics that were given up.
pub(super) async fn recover_partitions(scene: &Scene) -> Vec<Topic> {
    let (Some(asked), mut done) = (scene.any_serving(), Vec::new()) else {
        return Vec::new();
    };
    let terminal = operator::terminal(scene, &asked);
    // As the command does, this lists again while a replica reads its log.
    for _ in 0..4 * Topic::ALL.len() {
        let mut offline = terminal.offline_partitions().await.unwrap_or_default();
        offline.retain(|left| matches!(left.prospect, Prospect::NeedsNodes | Prospect::NoReplica));
        offline.retain(|left| !done.contains(&Topic::named(&left.partition.topic)));
        let Some(left) = offline.pop() else { break };
        let topic = Topic::named(&left.partition.topic);
        scene.tell(format!("recover {topic:?}: {}", left.left));
        let lost: Nodes = left.lost.iter().copied().map(NodeId).collect();
        let is_away = |node: &NodeId| asked.broker(0).is_none_or(|b| !b.can_reach(*node));
        let away: Nodes = lost.iter().copied().filter(is_away).collect();
        audit::give_up(scene, topic, &lost, &away);
        let elected = terminal.elect(left).await;
        if elected.map_err(|why| scene.tell(format!("  not done: {why}"))) != Ok(false) {
            done.push(topic);
        }
    }
    done
}

/// `log recover --lost` on some node that has the metadata. All other disks are emptied, and those machines
/// stay down. False if no node has the metadata.
pub(super) async fn recover_alone(scene: &Scene) -> bool {
    let mut candidates = scene.nodes_that(|node| !node.is_blank());
    while !candidates.is_empty() {
        let node = candidates.remove(scene.below(candidates.len() as u64) as usize);
        inflict(scene, &node, Fault::Kill);
        node.keep_down();
        cure(scene, &node, Fault::FullDisk(0, 0));
        match node.recover(None).await {
            // A node that has only just joined may not have heard of the topics. Nobody would choose it.
            Ok(remains) if remains.partitions.len() < Topic::ALL.len() - 1 => {}
            Ok(remains) => {
                go_on_alone(scene, &node, remains).await;
                return true;
            }
            Err(why) => scene.tell(format!("log recover on {}: {why}", node.id)),
        }
    }
    false
}

async fn go_on_alone(scene: &Scene, node: &Node, remains: Remains) {
    scene.tell(format!("log recover on {}, which goes on alone", node.id));
    for other in scene.others(node) {
        other.keep_down();
        inflict(scene, &other, Fault::LoseDisk);
    }
    // The command asks the lost nodes whether they are alive, so it needs their addresses.
    cure(scene, node, Fault::NameServer);
    let lost = remains.others.iter().map(|(node, _)| node.0).collect();
    let written = node.recover(Some(lost)).await.map(drop);
    assert_eq!(written, Ok(()), "log recover fails on node {}", node.id);
    scene
        .ledger
        .with(|ledger| ledger.members = Nodes::from([node.id]));
    scene.metadata_went_back();
    scene.start(node);
}
