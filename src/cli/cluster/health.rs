//! `corelog cluster health`: reports whether the cluster is healthy, and if not, why.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use corelog_base::{NodeId, TimestampMs};
use corelog_client::{Client, ClusterHealth, UnhealthyPartitionInfo};
use serde_json::{Value, json};

use super::findings::{findings_to_json, format_finding};
use super::hints::HealthHints;
use crate::connection::flags::CommonArgs;
use crate::output::error::{CommandError, EXIT_REFUSED};
use crate::output::print::print;
use crate::output::screen::short_timeout_options;
use crate::output::terminal::{abbreviate_list, pluralize};
use crate::values::nodes::is_unreachable;

/// The pause between two polls of `--watch`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The kind of the problem that keeps all replicas of a node out of sync.
const DISK_FULL: &str = "disk_full";
/// The name under which brokers list the metadata log. Their counts of partitions leave it out.
const METADATA_TOPIC: &str = "__cluster_metadata";

/// Check that every partition accepts writes and has all its replicas in sync, and that no node has
/// a problem. Exits with 0 if so, 1 if not, and 3 if no broker was reached. Warnings and hints
/// don't change the exit code.
#[derive(Args)]
pub(super) struct HealthArgs {
    #[command(flatten)]
    common: CommonArgs,
    /// Keep running and print each change, until interrupted.
    #[arg(short, long)]
    watch: bool,
}

impl HealthArgs {
    /// Prints the health report, and fails if the cluster is unhealthy. With `--watch`, keeps
    /// polling instead.
    pub(super) async fn run(self) -> Result<(), CommandError> {
        if self.watch {
            return self.watch_health().await;
        }

        let client = self.common.connect().await?;
        let health = client.health().await?;
        let hints = HealthHints::fetch(&client).await;
        print(&self.format_report(&client, &health, &hints).await?)?;

        if health.is_healthy() {
            Ok(())
        } else {
            // The report above has the reasons.
            Err(CommandError { code: EXIT_REFUSED, message: String::new(), hint: None })
        }
    }

    /// Polls the health, and prints each change. Losing contact with the brokers counts as a
    /// change.
    async fn watch_health(self) -> Result<(), CommandError> {
        let client = self.common.connect_with(short_timeout_options()).await?;
        let mut last_state = None;

        loop {
            let result = client.health().await;
            let hints = if result.is_ok() {
                HealthHints::fetch(&client).await
            } else {
                HealthHints::default()
            };

            // Compare without durations, which change with every poll.
            let state = result
                .as_ref()
                .map(|health| (unhealthy_reasons(health, None), format_warnings(health)));
            let state = (state.map_err(drop), hints);

            if last_state.as_ref() != Some(&state) {
                let report = match result {
                    Ok(health) => self.format_report(&client, &health, &state.1).await,
                    Err(error) => Ok(self.format_unknown(&error.to_string())),
                };
                // If the brokers stopped responding in between, the next poll reports it.
                if let Ok(report) = report {
                    print(&report)?;
                    last_state = Some(state);
                }
            }

            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Formats the report for a poll that failed.
    fn format_unknown(&self, reason: &str) -> String {
        if self.common.is_json() {
            format!("{}\n", json!({ "healthy": false, "reasons": [reason] }))
        } else {
            format!("not known\n  {reason}\n")
        }
    }

    /// Formats the health, warnings and hints as text or as JSON.
    async fn format_report(
        &self,
        client: &Client,
        health: &ClusterHealth,
        hints: &HealthHints,
    ) -> Result<String, CommandError> {
        let reasons = unhealthy_reasons(health, health.now);
        if !self.common.is_json() {
            let state = if health.is_healthy() {
                format_healthy_summary(client, health).await?
            } else {
                format!("not healthy\n  {}\n", reasons.join("\n  "))
            };
            return Ok(state + &format_warnings(health) + &hints.to_text());
        }

        let mut document = health_to_json(health, &reasons);
        document["hints"] = hints.to_json();
        Ok(if self.watch { format!("{document}\n") } else { format!("{document:#}\n") })
    }
}

/// Formats the line for a healthy cluster: its numbers of nodes, partitions and replicas.
async fn format_healthy_summary(
    client: &Client,
    health: &ClusterHealth,
) -> Result<String, CommandError> {
    let metadata = client.metadata(corelog_client::TopicFilter::All).await?;
    let partitions = metadata.topics.values().flat_map(|t| t.partitions.values());
    let factors: BTreeSet<usize> = partitions.map(|partition| partition.replicas.len()).collect();
    let replicas = match (factors.first(), factors.last()) {
        (None, _) | (_, None) => String::new(),
        (Some(1), Some(1)) => ", each with 1 replica".to_owned(),
        (Some(min), Some(max)) if min == max => {
            format!(", all with {max} replicas in sync")
        }
        (Some(min), Some(max)) => format!(", with {min} to {max} replicas, all in sync"),
    };

    let nodes = health.nodes.len();
    let partitions = health.partitions;
    Ok(format!(
        "healthy: {}, {}{replicas}\n",
        pluralize(nodes, "node"),
        pluralize(partitions as usize, "partition")
    ))
}

/// Fetches the health and the hints, as `--format json` prints them.
pub(crate) async fn fetch_health_json(client: &Client) -> Result<Value, CommandError> {
    let health = client.health().await?;
    let reasons = unhealthy_reasons(&health, health.now);

    let mut document = health_to_json(&health, &reasons);
    document["hints"] = HealthHints::fetch(client).await.to_json();
    Ok(document)
}

fn health_to_json(health: &ClusterHealth, reasons: &[String]) -> Value {
    let nodes = health.nodes.iter().map(|node| {
        json!({
            "id": node.node.0,
            "reachable": node.is_reachable,
            "since": node.since.map(|since| since.0),
            "leads": node.leader_count,
            "copies": node.replica_count,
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
        "problems": findings_to_json(&health.problems),
        "warnings": findings_to_json(&health.warnings),
    })
}

/// Formats one line per warning.
fn format_warnings(health: &ClusterHealth) -> String {
    let lines = health.warnings.iter().map(format_finding);
    lines.map(|line| format!("warning: {line}\n")).collect()
}

/// A partition in which a node is out of sync, and since when.
type OutOfSyncSince<'p> = (&'p UnhealthyPartitionInfo, Option<TimestampMs>);

/// Returns why the cluster is unhealthy: one sentence per problem, unreachable node and out-of-sync
/// node, and for offline and under-replicated partitions. With `now`, the sentences include
/// durations.
fn unhealthy_reasons(health: &ClusterHealth, now: Option<TimestampMs>) -> Vec<String> {
    let mut reasons: Vec<String> = health.problems.iter().map(format_finding).collect();

    let unreachable = health.nodes.iter().filter(|node| !node.is_reachable);
    for node in unreachable {
        let since = format_elapsed(node.since, now);
        let id = node.node;
        let replicas = pluralize(node.replica_count as usize, "replica");
        reasons.push(format!("node {id} cannot be reached{since}; it has {replicas}"));
    }

    // Grouped by node id, and by whether the replica has lost its state.
    let mut out_of_sync: BTreeMap<(i32, bool), Vec<OutOfSyncSince<'_>>> = BTreeMap::new();
    for partition in &health.unhealthy_partitions {
        for replica in &partition.out_of_sync {
            if !is_unreachable(health, replica.node)
                && !is_explained_by_problem(health, partition, replica.node)
            {
                let key = (replica.node.0, replica.has_lost_state);
                out_of_sync.entry(key).or_default().push((partition, replica.since));
            }
        }
    }

    for ((node, has_lost_state), partitions) in out_of_sync {
        let names = abbreviate_partitions(partitions.iter().map(|(partition, _)| *partition), 0);
        let earliest = partitions.iter().filter_map(|(_, since)| *since).min();
        let since = format_elapsed(earliest, now);
        reasons.push(if has_lost_state {
            format!("node {node} has lost its state of {names}{since}")
        } else {
            format!("node {node} is out of sync in {names}{since}")
        });
    }

    let (metadata, counted): (Vec<_>, Vec<_>) =
        health.unhealthy_partitions.iter().partition(|p| p.topic == METADATA_TOPIC);
    if health.leaderless > 0 {
        let leaderless = counted.iter().copied().filter(|p| p.leader.is_none());
        let names = abbreviate_partitions(leaderless, health.leaderless as usize);
        reasons.push(match health.leaderless {
            _ if names.is_empty() => format!("offline partitions: {}", health.leaderless),
            1 => format!("{names} is offline"),
            count => format!("{count} partitions are offline: {names}"),
        });
    }

    // In these partitions all replicas are in sync, but new ones are still being built.
    let awaits_replicas =
        |p: &&UnhealthyPartitionInfo| p.leader.is_some() && p.out_of_sync.is_empty();
    let growing =
        abbreviate_partitions(health.unhealthy_partitions.iter().filter(awaits_replicas), 0);
    if !growing.is_empty() {
        reasons.push(format!("under-replicated until new replicas have caught up: {growing}"));
    }

    // Brokers list only a limited number of partitions, and none that the ACLs hide. The metadata
    // counts only if nothing else does.
    let listed = counted.iter().filter(|p| p.leader.is_some());
    if listed.count().max(metadata.len()) < health.under_replicated as usize {
        let count = health.under_replicated;
        reasons.push(format!("under-replicated partitions in total: {count}"));
    }

    reasons
}

/// Returns whether a reported problem already explains why the node's replica of this partition is
/// out of sync.
fn is_explained_by_problem(
    health: &ClusterHealth,
    unhealthy: &UnhealthyPartitionInfo,
    node: NodeId,
) -> bool {
    let is_same_partition =
        |(topic, index): &(String, i32)| (topic, *index) == (&unhealthy.topic, unhealthy.partition);
    health.problems.iter().filter(|p| p.node == Some(node)).any(|problem| {
        problem.kind == DISK_FULL || problem.partitions.iter().any(is_same_partition)
    })
}

/// Lists the first few partitions by name, and counts the rest. `total` is the full count, or 0 if
/// unknown.
fn abbreviate_partitions<'p>(
    partitions: impl Iterator<Item = &'p UnhealthyPartitionInfo>,
    total: usize,
) -> String {
    let names = partitions.map(|partition| format!("{}-{}", partition.topic, partition.partition));
    abbreviate_list(&names.collect::<Vec<_>>(), total)
}

/// Formats the time from `since` to `now` as a suffix, such as ` since 3 min`. Empty if either is
/// unknown.
fn format_elapsed(since: Option<TimestampMs>, now: Option<TimestampMs>) -> String {
    let (Some(since), Some(now)) = (since, now) else {
        return String::new();
    };
    let seconds = (now.0 - since.0).max(0) / 1000;
    // A larger unit is used once there are two of it.
    match seconds {
        0..120 => format!(" since {seconds} s"),
        120..7200 => format!(" since {} min", seconds / 60),
        _ => format!(" since {} h", seconds / 3600),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use corelog_client::{Finding, NodeHealth, OutOfSyncReplicaInfo};

    fn node(id: i32, is_reachable: bool) -> NodeHealth {
        NodeHealth {
            node: NodeId(id),
            is_reachable,
            since: Some(TimestampMs(1_000)),
            leader_count: 1,
            replica_count: 2,
            cores: Some(1),
        }
    }

    fn unhealthy_partition(
        partition: i32,
        leader: Option<i32>,
        behind: &[(i32, bool)],
    ) -> UnhealthyPartitionInfo {
        UnhealthyPartitionInfo {
            topic: "t".into(),
            partition,
            leader: leader.map(NodeId),
            replica_count: 3,
            out_of_sync: behind
                .iter()
                .map(|(node, has_forgotten)| OutOfSyncReplicaInfo {
                    node: NodeId(*node),
                    since: Some(TimestampMs(5_000)),
                    has_lost_state: *has_forgotten,
                })
                .collect(),
        }
    }

    #[test]
    fn each_reason_is_reported_once() {
        let health = ClusterHealth {
            nodes: vec![node(1, true), node(2, false), node(3, true)],
            active_nodes: Vec::new(),
            partitions: 9,
            leaderless: 1,
            under_replicated: 6,
            unhealthy_partitions: vec![
                unhealthy_partition(0, Some(1), &[(2, false)]),
                unhealthy_partition(1, None, &[(2, false), (3, true)]),
                unhealthy_partition(2, Some(1), &[(3, false)]),
                unhealthy_partition(3, Some(1), &[(3, false)]),
                unhealthy_partition(4, Some(1), &[(3, false)]),
                unhealthy_partition(5, Some(1), &[(3, false)]),
                unhealthy_partition(6, Some(1), &[]),
            ],
            ..ClusterHealth::default()
        };

        let reported = unhealthy_reasons(&health, Some(TimestampMs(200_000)));
        assert_eq!(
            reported,
            [
                "node 2 cannot be reached since 3 min; it has 2 replicas",
                "node 3 is out of sync in t-2, t-3, t-4 and 1 more since 3 min",
                "node 3 has lost its state of t-1 since 3 min",
                "t-1 is offline",
                "under-replicated until new replicas have caught up: t-6",
            ]
        );
        assert!(!health.is_healthy());
        assert_eq!(health_to_json(&health, &reported)["leaderless"], 1);
    }

    #[test]
    fn a_replica_with_a_problem_is_not_called_out_of_sync_as_well() {
        let problem = |kind: &str, node, partitions: &[i32]| Finding {
            kind: kind.into(),
            node: Some(NodeId(node)),
            partitions: partitions.iter().map(|index| ("t".into(), *index)).collect(),
            partition_count: u32::try_from(partitions.len()).unwrap(),
            message: kind.into(),
            command: None,
        };
        let health = ClusterHealth {
            nodes: vec![node(1, true), node(2, true), node(3, true)],
            under_replicated: 2,
            unhealthy_partitions: vec![
                unhealthy_partition(0, Some(1), &[(2, false), (3, true)]),
                unhealthy_partition(1, Some(1), &[(2, false), (3, false)]),
            ],
            problems: vec![problem(DISK_FULL, 2, &[]), problem("corrupt", 3, &[0])],
            ..ClusterHealth::default()
        };

        let expected =
            ["node 2: disk_full", "node 3, t-0: corrupt", "node 3 is out of sync in t-1"];
        assert_eq!(unhealthy_reasons(&health, None), expected);
    }

    /// A broker names a thousand partitions at most.
    #[test]
    fn partitions_that_are_not_named_are_counted() {
        let mut health = ClusterHealth {
            nodes: vec![node(1, true), node(3, true)],
            active_nodes: Vec::new(),
            partitions: 9_000,
            leaderless: 70,
            under_replicated: 5_000,
            unhealthy_partitions: vec![unhealthy_partition(0, None, &[(3, false)])],
            ..ClusterHealth::default()
        };
        assert_eq!(
            unhealthy_reasons(&health, None),
            [
                "node 3 is out of sync in t-0",
                "70 partitions are offline: t-0 and 69 more",
                "under-replicated partitions in total: 5000",
            ]
        );

        health.unhealthy_partitions.clear();
        assert_eq!(unhealthy_reasons(&health, None)[0], "offline partitions: 70");
    }

    #[test]
    fn the_metadata_is_not_one_of_the_offline_partitions() {
        let offline = |index| unhealthy_partition(index, None, &[(2, false)]);
        let metadata = UnhealthyPartitionInfo { topic: METADATA_TOPIC.into(), ..offline(0) };

        for (count, expected) in
            [(1, "t-0 is offline"), (6, "6 partitions are offline: t-0, t-1, t-2 and 3 more")]
        {
            let health = ClusterHealth {
                nodes: vec![node(1, true), node(2, false)],
                leaderless: u32::try_from(count).unwrap(),
                unhealthy_partitions: (0..count).map(offline).chain([metadata.clone()]).collect(),
                ..ClusterHealth::default()
            };
            assert_eq!(unhealthy_reasons(&health, None)[1..], [expected]);
        }
    }

    #[test]
    fn nothing_is_wrong_with_a_healthy_cluster() {
        let health =
            ClusterHealth { nodes: vec![node(1, true)], partitions: 3, ..ClusterHealth::default() };
        assert!(health.is_healthy() && unhealthy_reasons(&health, None).is_empty());
    }
}
