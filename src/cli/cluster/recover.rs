//! `corelog cluster recover`: brings partitions that have lost their quorum back online, with the
//! replicas that remain.

use std::collections::BTreeSet;

use clap::Args;
use corelog_base::{OffsetNumbering, RecoveryConsent};
use corelog_client::{
    Client, ClusterHealth, OfflinePartitionReport, RecoveryProspect, UncleanElectionStatus,
};
use serde_json::json;

use super::recovery_advice::{RecoveryFlags, RecoverySideEffects};
use crate::connection::flags::CommonArgs;
use crate::connection::stall_reporter::{NO_CONTROLLER, QUORUM_LOST};
use crate::output::error::{CommandError, EXIT_PARTIAL};
use crate::output::print::{print, print_json, print_stderr};
use crate::tier::restore::format_restore_advice;

/// Show the partitions that have lost their quorum, and bring them back online with the remaining
/// replicas.
#[derive(Args)]
pub(super) struct RecoverArgs {
    /// The ids of the nodes whose records are given up. Name all unreachable nodes, and those that
    /// the listing shows with replicas that are corrupt or have lost their state. Each partition
    /// without a quorum then continues from its most complete intact replica, or empty if there is
    /// none.
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    lost: Vec<i32>,
    #[command(flatten)]
    flags: RecoveryFlags,
    #[command(flatten)]
    common: CommonArgs,
}

impl RecoverArgs {
    /// Lists the offline partitions, and with `--lost` recovers them.
    pub(super) async fn run(self) -> Result<(), CommandError> {
        let client = self.common.connect().await?;
        let health = client.health().await?;
        let mut offline = client.offline_partitions().await?;
        let consent = self.flags.consent(Some(self.lost.clone()));
        if consent.numbering == OffsetNumbering::Keep {
            for report in &mut offline {
                report.continues_at = None;
            }
        }

        let no_quorum = health.problems.iter().find(|finding| finding.kind == QUORUM_LOST);
        let no_leader = health.problems.iter().find(|finding| finding.kind == NO_CONTROLLER);
        if !self.lost.is_empty() {
            check_controller_quorum(&health)?;
            validate_lost_nodes(&self.lost, &health, &offline).map_err(CommandError::refused)?;
        }

        if self.common.is_json() {
            let offline = offline.iter().map(|report| {
                json!({
                    "topic": report.partition.topic,
                    "partition": report.partition.partition.0,
                    "left": report.description,
                    "lost": report.lost_nodes,
                    "continues_at": report.continues_at.map(|offset| offset.0),
                    "loses_nothing": report.loses_nothing,
                    "starts_empty_despite_bucket": report.starts_empty_despite_bucket,
                    "mirrored_in_reverse": report.is_mirrored_in_reverse,
                })
            });
            print_json(&json!(offline.collect::<Vec<_>>()))?;
        } else if let Some(problem) = no_quorum.or(no_leader) {
            print(&format!("{}\n{}\n", format_partitions(&offline), problem.message))?;
        } else {
            print(&format_listing(&offline, &self.lost, &health))?;
        }

        if !self.lost.is_empty() {
            return self.recover_all(&client, &offline, &consent).await;
        }

        let with_losses = offline.iter().filter(|report| {
            matches!(report.prospect, RecoveryProspect::NeedsNodes | RecoveryProspect::NoReplica)
        });
        print_restore_advice(&client, &Vec::from_iter(with_losses)).await;
        Ok(())
    }

    /// Forces a leader for each offline partition that cannot elect one. The records on the
    /// `--lost` nodes are given up.
    async fn recover_all(
        &self,
        client: &Client,
        offline: &[OfflinePartitionReport],
        consent: &RecoveryConsent,
    ) -> Result<(), CommandError> {
        // Skip the partitions that will elect a leader by themselves.
        let to_recover =
            offline.iter().filter(|report| report.prospect != RecoveryProspect::CanElect);
        let to_recover: Vec<&OfflinePartitionReport> = to_recover.collect();

        let mut failed = Vec::new();
        for (attempt_count, report) in to_recover.iter().enumerate() {
            // Recovery can take long. Check again, so that a node that went down meanwhile is not
            // given up without being named.
            let checked = match client.health().await {
                Ok(health) => validate_lost_nodes(&self.lost, &health, offline),
                Err(error) if attempt_count == 0 => return Err(error.into()),
                Err(error) => {
                    Err(format!("the recovery stopped before {}: {error}", report.partition))
                }
            };
            if let Err(reason) = checked {
                failed.push(reason);
                break;
            }
            failed.extend(recover_partition(client, report, consent).await.err());
        }

        print_restore_advice(client, &to_recover).await;
        if !failed.is_empty() {
            return Err(CommandError {
                code: EXIT_PARTIAL,
                ..CommandError::refused(failed.join("\n"))
            });
        }
        if self.common.is_json() || to_recover.is_empty() {
            Ok(())
        } else {
            print(
                "The partitions have leaders again. New replicas are being built: 'corelog cluster moves' shows the progress. Until \
                 they are in sync, these partitions refuse acks=all if min.insync.replicas is above 1, and one disk \
                 acknowledges other writes: 'corelog cluster health' lists them. If you use transactions, run 'corelog txn list --hanging'.\n",
            )
        }
    }
}

/// Fails if the controller quorum is lost, because only the controller can force a leader.
pub(super) fn check_controller_quorum(health: &ClusterHealth) -> Result<(), CommandError> {
    let mut problems = health.problems.iter();
    match problems.find(|finding| finding.kind == QUORUM_LOST) {
        Some(problem) => Err(CommandError::refused(problem.message.clone())),
        None => Ok(()),
    }
}

/// Requests an unclean election until the partition has a leader, or an empty start if the `listed`
/// report has announced one. It gives up no more than `consent` allows.
pub(super) async fn recover_partition(
    client: &Client,
    listed: &OfflinePartitionReport,
    consent: &RecoveryConsent,
) -> Result<(), String> {
    let partition = &listed.partition;
    let lost = consent.lost_nodes.as_deref().unwrap_or_default();
    loop {
        // A replica may have turned out to be corrupt meanwhile. So check again what would be
        // given up now.
        let current = client.offline_partition(partition).await;
        let Some(current) = current.map_err(|error| error.to_string())? else {
            return Ok(());
        };
        if matches!(current.prospect, RecoveryProspect::AwaitsReport | RecoveryProspect::CanElect) {
            return Err(format!("{partition} was not recovered: {}", current.description));
        }
        check_losses_accepted(lost, &current)?;

        let election = match listed.prospect {
            RecoveryProspect::NoReplica => client.restart_partition_empty(partition, consent).await,
            _ => client.elect_unclean(partition, consent).await,
        };
        if election.map_err(|error| error.to_string())? == UncleanElectionStatus::Done {
            return Ok(());
        }
    }
}

/// Prints how to restore the tiered topics among the partitions of a recovery. Only the bucket
/// shows whether their lost replicas had uploaded more. It uses standard error, to keep JSON
/// intact.
pub(super) async fn print_restore_advice(client: &Client, reports: &[&OfflinePartitionReport]) {
    let mut topics =
        BTreeSet::from_iter(reports.iter().map(|report| report.partition.topic.as_str()));
    if topics.is_empty() {
        return;
    }

    let names = Vec::from_iter(topics.iter().copied());
    match client.describe_tier(&names).await {
        Ok(tier) => {
            topics.retain(|topic| tier.topics.contains_key(*topic));
            format_restore_advice(tier.location.as_ref(), &topics).lines().for_each(print_stderr);
        }
        Err(error) => print_stderr(&format!(
            "warning: cannot check whether these topics are tiered: {error}. If 'corelog tier status' lists one, \
             'corelog tier restore' may bring back more of its records"
        )),
    }
}

/// Fails if recovering the partition would give up the records of a node that is not in `lost`.
pub(super) fn check_losses_accepted(
    lost: &[i32],
    report: &OfflinePartitionReport,
) -> Result<(), String> {
    let Some(node) = nodes_to_give_up(report).find(|node| !lost.contains(node)) else {
        return Ok(());
    };

    let required: BTreeSet<i32> = nodes_to_give_up(report).chain(lost.iter().copied()).collect();
    Err(format!(
        "{} was not recovered: the replica on node {node} is corrupt or has lost its state, and may have records that \
         no other replica has. To continue without them, pass --lost {}",
        report.partition,
        format_node_ids(required)
    ))
}

/// Returns the nodes whose records a recovery of the partition would give up.
fn nodes_to_give_up(report: &OfflinePartitionReport) -> impl Iterator<Item = i32> {
    report.lost_nodes.iter().copied()
}

fn unreachable_nodes(health: &ClusterHealth) -> BTreeSet<i32> {
    let lost = health.nodes.iter().filter(|node| !node.is_reachable);
    lost.map(|node| node.node.0).collect()
}

/// Joins node ids with commas, as `--lost` takes them.
fn format_node_ids(nodes: impl IntoIterator<Item = i32>) -> String {
    let nodes: Vec<String> = nodes.into_iter().map(|node| node.to_string()).collect();
    nodes.join(",")
}

/// Checks `--lost`, so that no records are given up by mistake. It must name every unreachable
/// node, and otherwise only nodes whose replica an offline partition has lost.
pub(super) fn validate_lost_nodes(
    lost: &[i32],
    health: &ClusterHealth,
    offline: &[OfflinePartitionReport],
) -> Result<(), String> {
    let unreachable = unreachable_nodes(health);
    for node in lost {
        if health.nodes.iter().all(|status| status.node.0 != *node) {
            let remedy = if unreachable.is_empty() {
                "no node is lost".to_owned()
            } else {
                format!("pass --lost {}", format_node_ids(unreachable))
            };
            return Err(format!(
                "the cluster has no node {node}. If it was removed, it has no replicas that could be given up: {remedy}"
            ));
        }

        if !unreachable.contains(node)
            && !offline.iter().flat_map(nodes_to_give_up).any(|id| id == *node)
        {
            return Err(format!("node {node} can be reached: it is not lost"));
        }
    }

    let unnamed = unreachable.iter().find(|node| !lost.contains(node));
    match unnamed {
        None => Ok(()),
        Some(node) => Err(format!(
            "node {node} can't be reached either: start it, or pass --lost {} if it is lost, too",
            format_node_ids(unreachable.iter().copied())
        )),
    }
}

/// Formats the offline partitions, followed by advice unless `--lost` was given.
fn format_listing(
    offline: &[OfflinePartitionReport],
    lost: &[i32],
    health: &ClusterHealth,
) -> String {
    if offline.is_empty() {
        return "all partitions have a leader\n".to_owned();
    }

    let mut listing = format_partitions(offline) + &side_effects(offline).format();
    if lost.is_empty() {
        listing += "\n";
        listing += &recovery_advice(offline, &unreachable_nodes(health));
    }
    listing
}

/// Returns what the recovery of these partitions does to other features.
pub(super) fn side_effects<'a>(
    offline: impl IntoIterator<Item = &'a OfflinePartitionReport>,
) -> RecoverySideEffects<'a> {
    let mut effects = RecoverySideEffects::default();
    for report in offline {
        let topic = report.partition.topic.as_str();
        let jumps = report.continues_at.is_some();
        effects.has_jump |= jumps;
        if jumps && report.is_mirrored_in_reverse {
            effects.mirrored_in_reverse.insert(topic);
        }
        if report.starts_empty_despite_bucket {
            effects.starting_empty.insert(topic);
        }
    }
    effects
}

/// Returns the clause that tells with which offsets a partition continues.
pub(super) fn describe_offsets(report: &OfflinePartitionReport) -> String {
    match report.continues_at {
        Some(offset) => format!("; new records start at offset {offset}"),
        None if report.loses_nothing => "; no record is lost, so the offsets don't jump".to_owned(),
        None => String::new(),
    }
}

/// Formats one line per offline partition, with what remains of its replicas.
fn format_partitions(offline: &[OfflinePartitionReport]) -> String {
    let lines = offline.iter().map(|report| {
        let topic = &report.partition.topic;
        let index = report.partition.partition;
        let jump = describe_offsets(report);
        format!("{topic}:{index}  {}{jump}\n", report.description)
    });
    lines.collect()
}

/// Returns advice on how these partitions can get a leader again.
fn recovery_advice(offline: &[OfflinePartitionReport], unreachable: &BTreeSet<i32>) -> String {
    let any_has = |prospect| offline.iter().any(|report| report.prospect == prospect);
    if !any_has(RecoveryProspect::NeedsNodes) && !any_has(RecoveryProspect::NoReplica) {
        let status = if any_has(RecoveryProspect::AwaitsReport) {
            "Some nodes have not reported their replicas yet"
        } else {
            "Nothing has to be given up"
        };
        return format!("{status}: check again in a few seconds.\n");
    }

    let mut lost: BTreeSet<i32> = offline.iter().flat_map(nodes_to_give_up).collect();
    let mut advice = String::new();
    let reachable: Vec<i32> = lost.difference(unreachable).copied().collect();
    if !reachable.is_empty() {
        advice += &format!(
            "Replicas on these nodes are corrupt or have lost their state: {}. Their remaining data stays on their disks, \
             for 'corelog log salvage'.\n",
            format_node_ids(reachable)
        );
    }

    lost.extend(unreachable);
    if lost.is_empty() {
        return "The replica set was changing: 'corelog cluster partitions elect TOPIC --unclean' lets these partitions continue \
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
            "{opening} lost for good, recover the partitions from the remaining replicas: --lost {}{}\n",
            format_node_ids(lost),
            side_effects(offline).needed_flag()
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
            leader_count: 0,
            replica_count: 0,
            cores: Some(1),
        };
        ClusterHealth { nodes: (1..=4).map(node).collect(), ..ClusterHealth::default() }
    }

    #[test]
    fn each_lost_node_is_named_and_no_other_one() {
        let offline = [offline_partition(RecoveryProspect::NeedsNodes, &[2, 4])];
        let check = |named: &[i32], expected: &str| match validate_lost_nodes(
            named,
            &health(&[2, 3]),
            &offline,
        ) {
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

    fn offline_partition(prospect: RecoveryProspect, lost: &[i32]) -> OfflinePartitionReport {
        OfflinePartitionReport {
            partition: TopicPartition::new("orders", PartitionIndex(0)),
            description: "node 1 has some".to_owned(),
            prospect,
            lost_nodes: lost.to_vec(),
            continues_at: None,
            loses_nothing: false,
            starts_empty_despite_bucket: false,
            is_mirrored_in_reverse: false,
        }
    }

    /// The advice gives up nodes only if a partition needs that.
    #[test]
    fn the_advice_follows_from_what_partitions_miss() {
        let check =
            |offline: &[&OfflinePartitionReport], unreachable: &[i32], expected: &[&str]| {
                let offline: Vec<OfflinePartitionReport> =
                    offline.iter().map(|report| (*report).clone()).collect();
                let text = recovery_advice(&offline, &unreachable.iter().copied().collect());
                let has_all = expected.iter().all(|words| text.contains(words));
                assert!(has_all && text.lines().count() == expected.len(), "{text}");
            };

        let soon = &offline_partition(RecoveryProspect::CanElect, &[]);
        let silent = &offline_partition(RecoveryProspect::AwaitsReport, &[]);
        let two = &offline_partition(RecoveryProspect::NeedsNodes, &[2, 3]);
        let none = &offline_partition(RecoveryProspect::NoReplica, &[2, 3]);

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
    fn a_listing_names_what_a_recovery_breaks() {
        let check = |change: fn(&mut OfflinePartitionReport), expected: &[&str]| {
            let mut report = offline_partition(RecoveryProspect::NeedsNodes, &[2]);
            report.is_mirrored_in_reverse = true;
            change(&mut report);

            let listing = format_listing(&[report], &[2], &health(&[2]));
            assert_eq!(listing.lines().count(), expected.len(), "{listing}");
            for (line, words) in listing.lines().zip(expected) {
                assert!(line.contains(words), "{listing}");
            }
        };

        check(|report| report.loses_nothing = true, &["the offsets don't jump"]);
        check(
            |report| report.continues_at = Some(corelog_base::Offset(7)),
            &["start at offset 7", "maxOffsetsPerTrigger", "reverse mirror of orders"],
        );
        check(|report| report.starts_empty_despite_bucket = true, &["orders:0", "--start-empty"]);
    }

    #[test]
    fn a_listing_explains_how_to_recover() {
        let offline = [offline_partition(RecoveryProspect::NeedsNodes, &[2, 3])];
        let listing = format_listing(&offline, &[], &health(&[2, 3]));
        assert!(listing.starts_with("orders:0  node 1 has") && listing.ends_with("--lost 2,3\n"));

        assert_eq!(format_listing(&offline, &[2, 3], &health(&[2, 3])).lines().count(), 1);
        assert_eq!(format_listing(&[], &[], &health(&[])), "all partitions have a leader\n");
    }
}
