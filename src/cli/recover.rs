//! `corelog cluster recover`: brings partitions that have lost their quorum back online, with the
//! replicas that remain.

use std::collections::BTreeSet;

use clap::Args;
use corelog_client::{Client, ClusterHealth, Election, LostMajority, Prospect};
use serde_json::json;

use super::common::{Common, EXIT_PARTIAL, Failure, print, print_json};

/// The kind of the health problem that reports a lost controller quorum.
pub(super) const QUORUM_LOST: &str = "controller_quorum_lost";
/// The kind of the health problem that reports that there is no controller, although one may still
/// be elected.
pub(super) const NO_CONTROLLER: &str = "no_controller";

/// Show the partitions that have lost their quorum, and bring them back online with the remaining
/// replicas.
#[derive(Args)]
pub(super) struct Recover/*>RecoverArgs*/ {
    /// The ids of the nodes whose records are given up. Name all unreachable nodes, and those that
    /// the listing shows with replicas that are corrupt or have lost their state. Each partition
    /// without a quorum then continues from its most complete intact replica, or empty if there is
    /// none.
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    lost: Vec<i32>,
    #[command(flatten)]
    common: Common,
}

impl Recover {
    /// Lists the offline partitions, and with `--lost` recovers them.
    pub(super) async fn run(self) -> Result<(), Failure> {
        let client = self.common.client().await?;
        let health = client.health().await?;
        let offline = client.lost_majorities().await?;
        let no_quorum = health.problems.iter().find(|finding| finding.kind == QUORUM_LOST);
        let no_leader = health.problems.iter().find(|finding| finding.kind == NO_CONTROLLER);
        if !self.lost.is_empty() {
            if let Some(problem) = no_quorum {
                return Err(Failure::refused(problem.message.clone()));
            }
            judge(&self.lost, &health, &offline).map_err(Failure::refused)?;
        }
        if self.common.is_json() {
            let offline = offline.iter().map(|report| {
                json!({
                    "topic": report.partition.topic,
                    "partition": report.partition.partition.0,
                    "left": report.left,
                    "lost": report.lost,
                })
            });
            print_json(&json!(offline.collect::<Vec<_>>()))?;
        } else if let Some(problem) = no_quorum.or(no_leader) {
            print(&format!("{}\n{}\n", lines(&offline), problem.message))?;
        } else {
            print(&tell(&offline, &self.lost, &health))?;
        }
        if self.lost.is_empty() {
            Ok(())
        } else {
            self.give_up(&client, &offline).await
        }
    }

    /// Forces a leader for each offline partition that cannot elect one. The records on the
    /// `--lost` nodes are given up.
    async fn give_up/*>recover_all*/(&self, client: &Client, offline: &[LostMajority]) -> Result<(), Failure> {
        // Skip the partitions that will elect a leader by themselves.
        let to_recover = offline.iter().filter(|report| report.prospect != Prospect::Elects);
        let to_recover: Vec<&LostMajority> = to_recover.collect();
        let mut failed = Vec::new();
        for report in &to_recover {
            // Recovery can take long. Check again, so that a node that went down meanwhile is not
            // given up without being named.
            if let Err(reason) = judge(&self.lost, &client.health().await?, offline) {
                failed.push(reason);
                break;
            }
            failed.extend(self.go_on(client, report).await.err());
        }
        if !failed.is_empty() {
            return Err(Failure {
                code: EXIT_PARTIAL,
                ..Failure::refused(failed.join("\n"))
            });
        }
        if self.common.is_json() || to_recover.is_empty() {
            Ok(())
        } else {
            print(
                "The partitions have leaders again. New replicas are being built: 'corelog cluster moves' shows the progress. Until \
                 they are in sync, one disk acknowledges the writes to these partitions, regardless of \
                 min.insync.replicas: 'corelog cluster health' lists them.\n",
            )
        }
    }

    /// Requests an unclean election, or an empty start if no replica is left, until the partition
    /// has a leader.
    async fn go_on/*>recover_partition*/(&self, client: &Client, report: &LostMajority) -> Result<(), String> {
        let partition = &report.partition;
        let mut report = report.clone();
        loop {
            check_named(&self.lost, &report)?;
            let election = match report.prospect {
                Prospect::NoReplica => client.start_empty(partition).await,
                _ => client.elect_unclean(partition).await,
            };
            if election.map_err(|error| error.to_string())? == Election::Done {
                return Ok(());
            }
            // The chosen replica is still reading its log, and may turn out to be corrupt. The next
            // request chooses again, so check again what it would give up.
            let offline = client.lost_majorities().await;
            let mut offline = offline.map_err(|error| error.to_string())?.into_iter();
            match offline.find(|current| current.partition == *partition) {
                Some(current) => report = current,
                None => return Ok(()),
            }
        }
    }
}

/// Fails if recovering the partition would give up the records of a node that is not in `lost`.
fn check_named/*>check_losses_accepted*/(lost: &[i32], report: &LostMajority) -> Result<(), String> {
    let Some(node) = missed(report).find(|node| !lost.contains(node)) else {
        return Ok(());
    };
    let required: BTreeSet<i32> = missed(report).chain(lost.iter().copied()).collect();
    Err(format!(
        "{} was not recovered: the replica on node {node} is corrupt or has lost its state, and may have records that \
         no other replica has. To continue without them, pass --lost {}",
        report.partition,
        list(required)
    ))
}

/// Returns the nodes whose records a recovery of the partition would give up.
fn missed/*>nodes_to_give_up*/(report: &LostMajority) -> impl Iterator<Item = i32> {
    report.lost.iter().copied()
}

fn unreachable/*>unreachable_nodes*/(health: &ClusterHealth) -> BTreeSet<i32> {
    let lost = health.nodes.iter().filter(|node| !node.is_reachable);
    lost.map(|node| node.node.0).collect()
}

/// Joins node ids with commas, as `--lost` takes them.
fn list/*>format_node_ids*/(nodes: impl IntoIterator<Item = i32>) -> String {
    let nodes: Vec<String> = nodes.into_iter().map(|node| node.to_string()).collect();
    nodes.join(",")
}

/// Checks `--lost`, so that no records are given up by mistake. It must name every unreachable
/// node, and otherwise only nodes whose replica an offline partition has lost.
fn judge/*>validate_lost_nodes*/(lost: &[i32], health: &ClusterHealth, offline: &[LostMajority]) -> Result<(), String> {
    let unreachable = unreachable(health);
    for node in lost {
        if health.nodes.iter().all(|status| status.node.0 != *node) {
            let remedy = if unreachable.is_empty() {
                "no node is lost".to_owned()
            } else {
                format!("pass --lost {}", list(unreachable))
            };
            return Err(format!(
                "the cluster has no node {node}. If it was removed, it has no replicas that could be given up: {remedy}"
            ));
        }
        if !unreachable.contains(node) && !offline.iter().flat_map(missed).any(|id| id == *node) {
            return Err(format!("node {node} can be reached: it is not lost"));
        }
    }
    let unnamed = unreachable.iter().find(|node| !lost.contains(node));
    match unnamed {
        None => Ok(()),
        Some(node) => Err(format!(
            "node {node} can't be reached either: start it, or pass --lost {} if it is lost, too",
            list(unreachable.iter().copied())
        )),
    }
}

/// Formats the offline partitions, followed by advice unless `--lost` was given.
fn tell/*>format_listing*/(offline: &[LostMajority], lost: &[i32], health: &ClusterHealth) -> String {
    if offline.is_empty() {
        return "all partitions have a leader\n".to_owned();
    }
    let mut listing = lines(offline);
    if lost.is_empty() {
        listing += "\n";
        listing += &advice(offline, &unreachable(health));
    }
    listing
}

/// Formats one line per offline partition, with what remains of its replicas.
fn lines/*>format_partitions*/(offline: &[LostMajority]) -> String {
    let lines = offline.iter().map(|report| {
        let topic = &report.partition.topic;
        let index = report.partition.partition;
        format!("{topic}:{index}  {}\n", report.left)
    });
    lines.collect()
}

/// Returns advice on how these partitions can get a leader again.
fn advice/*>recovery_advice*/(offline: &[LostMajority], unreachable: &BTreeSet<i32>) -> String {
    let any_has = |prospect| offline.iter().any(|report| report.prospect == prospect);
    if !any_has(Prospect::NeedsNodes) && !any_has(Prospect::NoReplica) {
        let status = if any_has(Prospect::AwaitsAnswer) {
            "Some nodes have not reported their replicas yet"
        } else {
            "Nothing has to be given up"
        };
        return format!("{status}: check again in a few seconds.\n");
    }
    let mut lost: BTreeSet<i32> = offline.iter().flat_map(missed).collect();
    let mut advice = String::new();
    let reachable: Vec<i32> = lost.difference(unreachable).copied().collect();
    if !reachable.is_empty() {
        advice += &format!(
            "Replicas on these nodes are corrupt or have lost their state: {}. Their remaining data stays on their disks, \
             for 'corelog log salvage'.\n",
            list(reachable)
        );
    }
    lost.extend(unreachable);
    if lost.is_empty() {
        return "The replica set was changing: 'kafka-leader-election.sh --election-type unclean' lets these partitions continue \
                with the most complete replica.\n"
            .to_owned();
    }
    let opening = if unreachable.is_empty() {
        "If the disk that these nodes had before exists, start them on it. If it is"
    } else {
        "If these nodes come back, nothing is lost. If they are"
    };
    advice
        + &format!(
            "{opening} lost for good, recover the partitions from the remaining replicas: --lost {}\n",
            list(lost)
        )
}

#[cfg(test)]
mod tests {
    use corelog_base::{NodeId, PartitionIndex};
    use corelog_client::{NodeHealth, TopicPartition};

    use super::*;

    /// Returns the health of nodes 1 to 4, of which those in `lost` are unreachable.
    fn health(lost: &[i32]) -> ClusterHealth {
        let node = |id: i32| NodeHealth {
            node: NodeId(id),
            is_reachable: !lost.contains(&id),
            since: None,
            leads: 0,
            holds: 0,
            cores: Some(1),
        };
        ClusterHealth {
            nodes: (1..=4).map(node).collect(),
            ..ClusterHealth::default()
        }
    }

    #[test]
    fn each_lost_node_is_named_and_no_other_one() {
        let offline = [lost(Prospect::NeedsNodes, &[2, 4])];
        let check = |named: &[i32], expected: &str| match judge(named, &health(&[2, 3]), &offline) {
            Ok(()) => assert_eq!("", expected),
            Err(reason) => assert!(!expected.is_empty() && reason.contains(expected), "{reason}"),
        };
        check(&[2, 3], "");
        check(&[3, 2], "");
        check(&[2, 3, 4], "");
        check(&[2], "pass --lost 2,3");
        check(&[1, 2, 3], "node 1 can be reached");
        check(
            &[2, 3, 7],
            "no node 7. If it was removed, it has no replicas that could be given up: pass --lost 2,3",
        );
    }

    fn lost/*>offline_partition*/(prospect: Prospect, lost: &[i32]) -> LostMajority {
        LostMajority {
            partition: TopicPartition::new("orders", PartitionIndex(0)),
            left: "node 1 has some".to_owned(),
            prospect,
            lost: lost.to_vec(),
        }
    }

    /// The advice gives up nodes only if a partition needs that.
    #[test]
    fn the_advice_follows_from_what_partitions_miss() {
        let check = |offline: &[&LostMajority], unreachable: &[i32], expected: &[&str]| {
            let offline: Vec<LostMajority> = offline.iter().map(|report| (*report).clone()).collect();
            let text = advice(&offline, &unreachable.iter().copied().collect());
            let has_all = expected.iter().all(|words| text.contains(words));
            assert!(has_all && text.lines().count() == expected.len(), "{text}");
        };
        let soon = &lost(Prospect::Elects, &[]);
        let silent = &lost(Prospect::AwaitsAnswer, &[]);
        let two = &lost(Prospect::NeedsNodes, &[2, 3]);
        let none = &lost(Prospect::NoReplica, &[2, 3]);
        check(&[soon, silent], &[], &["have not reported their replicas yet"]);
        check(&[soon], &[4], &["check again"]);
        check(&[two], &[2, 3, 4], &["--lost 2,3,4"]);
        // The replica of node 2 is corrupt.
        check(&[soon, two], &[3], &["their state: 2.", "--lost 2,3"]);
        check(&[two], &[], &["their state: 2,3.", "--lost 2,3"]);
        check(&[none], &[], &["corelog log salvage", "--lost 2,3"]);
        check(&[none, two], &[2, 3], &["--lost 2,3"]);
    }

    #[test]
    fn a_listing_says_how_to_go_on/*>a_listing_explains_how_to_recover*/() {
        let offline = [lost(Prospect::NeedsNodes, &[2, 3])];
        let listing = tell(&offline, &[], &health(&[2, 3]));
        assert!(listing.starts_with("orders:0  node 1 has") && listing.ends_with("--lost 2,3\n"));
        assert_eq!(tell(&offline, &[2, 3], &health(&[2, 3])).lines().count(), 1);
        assert_eq!(
            tell(&[], &[], &health(&[])),
            "all partitions have a leader\n"
        );
    }
}
