//! `corelog cluster health`.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use corelog_base::{NodeId, TimestampMs};
use corelog_client::{Client, ClusterHealth, LackingPartition};
use serde_json::{Value, json};

use super::common::{Common, EXIT_REFUSED, Failure, print, run};
use super::findings::{documents, line};
use super::hints::Hints;
use super::screen::impatient;
use super::start::now;

/// Between two looks of `--watch`.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// So many partitions are named for one reason; the others are counted.
const NAMED_MAX: usize = 3;
/// The kind of the problem that keeps all replicas of a node out of sync.
const DISK_FULL: &str = "disk_full";

/// Say whether every partition takes writes and has all its replicas in sync, and no node has a problem: exit code 0 if so, 1 if not, 3 if
/// no broker was reached. Warnings and hints don't change the exit code.
#[derive(Args)]
pub(super) struct Health {
    #[command(flatten)]
    common: Common,
    /// Go on, and print each change, until interrupted.
    #[arg(short, long)]
    watch: bool,
}

impl Health {
    pub(super) fn run(self) -> ExitCode {
        run(self.tell())
    }

    async fn tell(self) -> Result<(), Failure> {
        if self.watch {
            return self.follow().await;
        }
        let client = self.common.client().await?;
        let health = client.health().await?;
        let hints = Hints::of(&client).await;
        print(&self.told(&client, &health, &hints).await?)?;
        if health.is_healthy() {
            Ok(())
        } else {
            // What is wrong was printed already.
            Err(Failure {
                code: EXIT_REFUSED,
                message: String::new(),
                hint: None,
            })
        }
    }

    /// Prints each change. Brokers that don't answer are one, too.
    async fn follow(self) -> Result<(), Failure> {
        let client = self.common.client_with(impatient()).await?;
        let mut last = None;
        loop {
            let looked = client.health().await;
            let hints = if looked.is_ok() {
                Hints::of(&client).await
            } else {
                Hints::default()
            };
            // How long something lasts changes with every look.
            let lasting = looked
                .as_ref()
                .map(|health| (reasons(health, None), warnings(health)));
            let lasting = (lasting.map_err(drop), hints);
            if last.as_ref() != Some(&lasting) {
                let told = match looked {
                    Ok(health) => self.told(&client, &health, &lasting.1).await,
                    Err(error) => Ok(self.unknown(&error.to_string())),
                };
                // If they fall silent in between, the next look says so.
                if let Ok(told) = told {
                    print(&told)?;
                    last = Some(lasting);
                }
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Nobody says how the cluster is.
    fn unknown(&self, why: &str) -> String {
        if self.common.is_json() {
            format!("{}\n", json!({ "healthy": false, "reasons": [why] }))
        } else {
            format!("not known\n  {why}\n")
        }
    }

    async fn told(
        &self,
        client: &Client,
        health: &ClusterHealth,
        hints: &Hints,
    ) -> Result<String, Failure> {
        let reasons = reasons(health, health.now.or(Some(now())));
        if !self.common.is_json() {
            let state = if health.is_healthy() {
                healthy(client, health).await?
            } else {
                format!("not healthy\n  {}\n", reasons.join("\n  "))
            };
            return Ok(state + &warnings(health) + &hints.lines());
        }
        let mut document = document(health, &reasons);
        document["hints"] = hints.document();
        Ok(if self.watch {
            format!("{document}\n")
        } else {
            format!("{document:#}\n")
        })
    }
}

async fn healthy(client: &Client, health: &ClusterHealth) -> Result<String, Failure> {
    let metadata = client.metadata(corelog_client::TopicFilter::All).await?;
    let partitions = metadata.topics.values().flat_map(|t| t.partitions.values());
    let factors: BTreeSet<usize> = partitions
        .map(|partition| partition.replicas.len())
        .collect();
    let replicas = match (factors.first(), factors.last()) {
        (None, _) | (_, None) => String::new(),
        (Some(1), Some(1)) => ", each with 1 replica".to_owned(),
        (Some(least), Some(most)) if least == most => {
            format!(", all with {most} replicas in sync")
        }
        (Some(least), Some(most)) => format!(", with {least} to {most} replicas, all in sync"),
    };
    let nodes = health.nodes.len();
    let partitions = health.partitions;
    let plural = |count: usize, one: &str| match count {
        1 => format!("1 {one}"),
        count => format!("{count} {one}s"),
    };
    Ok(format!(
        "healthy: {}, {}{replicas}\n",
        plural(nodes, "node"),
        plural(partitions as usize, "partition")
    ))
}

fn document(health: &ClusterHealth, reasons: &[String]) -> Value {
    let nodes = health.nodes.iter().map(|node| {
        json!({
            "id": node.node.0,
            "reachable": node.is_reachable,
            "since": node.since.map(|since| since.0),
            "leads": node.leads,
            "copies": node.holds,
            "cores": node.cores,
        })
    });
    json!({
        "healthy": health.is_healthy(),
        "nodes": nodes.collect::<Vec<_>>(),
        "partitions": health.partitions,
        "leaderless": health.leaderless,
        "under_replicated": health.under_replicated,
        "reasons": reasons,
        "problems": documents(&health.problems),
        "warnings": documents(&health.warnings),
    })
}

fn warnings(health: &ClusterHealth) -> String {
    let lines = health.warnings.iter().map(line);
    lines.map(|line| format!("warning: {line}\n")).collect()
}

/// A partition in which a node is out of sync, and since when.
type Lack<'p> = (&'p LackingPartition, Option<TimestampMs>);

/// What is wrong: a sentence for each problem that was found, for each node that is lost, for each that lacks records, and for
/// offline partitions. With the time, since when.
fn reasons(health: &ClusterHealth, now: Option<TimestampMs>) -> Vec<String> {
    let mut reasons: Vec<String> = health.problems.iter().map(line).collect();
    let lost = health.nodes.iter().filter(|node| !node.is_reachable);
    for node in lost {
        let since = since(node.since, now);
        let id = node.node;
        let replicas = node.holds;
        reasons.push(format!(
            "node {id} cannot be reached{since}; {replicas} replicas are there"
        ));
    }
    // By node, and by whether it has lost something.
    let mut behind: BTreeMap<(i32, bool), Vec<Lack<'_>>> = BTreeMap::new();
    for partition in &health.lacking {
        for replica in &partition.behind {
            let is_lost =
                |node: &corelog_client::NodeHealth| node.node == replica.node && !node.is_reachable;
            if !health.nodes.iter().any(is_lost) && !is_explained(health, partition, replica.node) {
                let kind = (replica.node.0, replica.has_forgotten);
                behind
                    .entry(kind)
                    .or_default()
                    .push((partition, replica.since));
            }
        }
    }
    for ((node, has_forgotten), partitions) in behind {
        let names = named(partitions.iter().map(|(partition, _)| *partition), 0);
        let first = partitions.iter().filter_map(|(_, since)| *since).min();
        let since = since(first, now);
        reasons.push(if has_forgotten {
            format!("node {node} has lost its state of {names}{since}")
        } else {
            format!("node {node} is out of sync in {names}{since}")
        });
    }
    if health.leaderless > 0 {
        let leaderless = health.lacking.iter().filter(|p| p.leader.is_none());
        let names = named(leaderless, health.leaderless as usize);
        reasons.push(match health.leaderless {
            _ if names.is_empty() => format!("offline partitions: {}", health.leaderless),
            1 => format!("{names} is offline"),
            count => format!("{count} partitions are offline: {names}"),
        });
    }
    // All of their replicas are in sync, but others are still being built.
    let few = |p: &&LackingPartition| p.leader.is_some() && p.behind.is_empty();
    let few = named(health.lacking.iter().filter(few), 0);
    if !few.is_empty() {
        reasons.push(format!(
            "under-replicated until new replicas have caught up: {few}"
        ));
    }
    // Brokers name only the first that lack something.
    let told = health.lacking.iter();
    let told = told.filter(|p| !p.behind.is_empty() || p.leader.is_some());
    if told.count() < health.under_replicated as usize {
        let count = health.under_replicated;
        reasons.push(format!("under-replicated partitions in all: {count}"));
    }
    reasons
}

/// Whether a problem says already why a node's replica of this partition is out of sync.
fn is_explained(health: &ClusterHealth, lacking: &LackingPartition, node: NodeId) -> bool {
    let is_it =
        |(topic, index): &(String, i32)| (topic, *index) == (&lacking.topic, lacking.partition);
    let mut problems = health.problems.iter().filter(|p| p.node == Some(node));
    problems.any(|problem| problem.kind == DISK_FULL || problem.partitions.iter().any(is_it))
}

/// The first partitions by name, and how many more there are; `count` is of all, if that is known.
fn named<'p>(partitions: impl Iterator<Item = &'p LackingPartition>, count: usize) -> String {
    let all = partitions.map(|partition| format!("{}-{}", partition.topic, partition.partition));
    first_named(&all.collect::<Vec<_>>(), count)
}

/// The first names, and how many more there are; `count` is of all, if that is known.
pub(super) fn first_named(all: &[String], count: usize) -> String {
    let first = &all[..all.len().min(NAMED_MAX)];
    match (first, all.len().max(count) - first.len()) {
        ([], _) => String::new(),
        (first, 0) => first.join(", "),
        (first, more) => format!("{} and {more} more", first.join(", ")),
    }
}

fn since(since: Option<TimestampMs>, now: Option<TimestampMs>) -> String {
    let (Some(since), Some(now)) = (since, now) else {
        return String::new();
    };
    let seconds = (now.0 - since.0).max(0) / 1000;
    match seconds {
        0..120 => format!(" since {seconds} s"),
        120..7200 => format!(" since {} min", seconds / 60),
        _ => format!(" since {} h", seconds / 3600),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corelog_client::{Finding, LackingCopy, NodeHealth};

    fn node(id: i32, is_reachable: bool) -> NodeHealth {
        NodeHealth {
            node: NodeId(id),
            is_reachable,
            since: Some(TimestampMs(1_000)),
            leads: 1,
            holds: 2,
            cores: Some(1),
        }
    }

    fn lacking(partition: i32, leader: Option<i32>, behind: &[(i32, bool)]) -> LackingPartition {
        LackingPartition {
            topic: "t".into(),
            partition,
            leader: leader.map(NodeId),
            copies: 3,
            behind: behind
                .iter()
                .map(|(node, has_forgotten)| LackingCopy {
                    node: NodeId(*node),
                    since: Some(TimestampMs(5_000)),
                    has_forgotten: *has_forgotten,
                })
                .collect(),
        }
    }

    #[test]
    fn each_reason_is_told_once() {
        let health = ClusterHealth {
            nodes: vec![node(1, true), node(2, false), node(3, true)],
            active: Vec::new(),
            partitions: 9,
            leaderless: 1,
            under_replicated: 7,
            lacking: vec![
                lacking(0, Some(1), &[(2, false)]),
                lacking(1, None, &[(2, false), (3, true)]),
                lacking(2, Some(1), &[(3, false)]),
                lacking(3, Some(1), &[(3, false)]),
                lacking(4, Some(1), &[(3, false)]),
                lacking(5, Some(1), &[(3, false)]),
                lacking(6, Some(1), &[]),
            ],
            ..ClusterHealth::default()
        };
        let told = reasons(&health, Some(TimestampMs(200_000)));
        assert_eq!(
            told,
            [
                "node 2 cannot be reached since 3 min; 2 replicas are there",
                "node 3 is out of sync in t-2, t-3, t-4 and 1 more since 3 min",
                "node 3 has lost its state of t-1 since 3 min",
                "t-1 is offline",
                "under-replicated until new replicas have caught up: t-6",
            ]
        );
        assert!(!health.is_healthy());
        assert_eq!(document(&health, &told)["leaderless"], 1);
    }

    #[test]
    fn a_replica_with_a_problem_is_not_called_out_of_sync_as_well() {
        let problem = |kind: &str, node, partitions: &[i32]| Finding {
            kind: kind.into(),
            node: Some(NodeId(node)),
            partitions: partitions
                .iter()
                .map(|index| ("t".into(), *index))
                .collect(),
            partition_count: u32::try_from(partitions.len()).unwrap(),
            message: kind.into(),
            command: None,
        };
        let health = ClusterHealth {
            nodes: vec![node(1, true), node(2, true), node(3, true)],
            under_replicated: 2,
            lacking: vec![
                lacking(0, Some(1), &[(2, false), (3, true)]),
                lacking(1, Some(1), &[(2, false), (3, false)]),
            ],
            problems: vec![problem(DISK_FULL, 2, &[]), problem("corrupt", 3, &[0])],
            ..ClusterHealth::default()
        };
        let told = [
            "node 2: disk_full",
            "node 3, t-0: corrupt",
            "node 3 is out of sync in t-1",
        ];
        assert_eq!(reasons(&health, None), told);
    }

    /// A broker names a thousand partitions at most.
    #[test]
    fn partitions_that_are_not_named_are_counted() {
        let mut health = ClusterHealth {
            nodes: vec![node(1, true), node(3, true)],
            active: Vec::new(),
            partitions: 9_000,
            leaderless: 70,
            under_replicated: 5_000,
            lacking: vec![lacking(0, None, &[(3, false)])],
            ..ClusterHealth::default()
        };
        assert_eq!(
            reasons(&health, None),
            [
                "node 3 is out of sync in t-0",
                "70 partitions are offline: t-0 and 69 more",
                "under-replicated partitions in all: 5000",
            ]
        );
        health.lacking.clear();
        assert_eq!(reasons(&health, None)[0], "offline partitions: 70");
    }

    #[test]
    fn nothing_is_wrong_with_a_healthy_cluster() {
        let health = ClusterHealth {
            nodes: vec![node(1, true)],
            partitions: 3,
            ..ClusterHealth::default()
        };
        assert!(health.is_healthy() && reasons(&health, None).is_empty());
    }
}
