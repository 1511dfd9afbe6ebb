//! The finding about recovered partitions that wait for their new replicas.

use corelog_base::NodeId;
use corelog_cluster::PartitionRegistration;
use corelog_metrics::{Finding, FindingKind, FindingSubject, Findings};

use super::NodeReports;

/// The warning that a recovered partition has fewer in-sync replicas than `min.insync.replicas`.
const RECOVERED_BELOW_MIN_ISR: FindingKind = FindingKind::warning("recovered_below_min_isr");

/// Adds a warning for each recovered partition that has a leader, and yet refuses writes.
pub(super) fn add_findings(reports: &NodeReports<'_>, findings: &mut Findings) {
    let message = "the recovered partition has fewer in-sync replicas than min.insync.replicas, so it \
        refuses acks=all. In an internal topic, its groups or transactions wait. That ends once new \
        replicas have caught up: start their nodes, or remove those that are gone and add others";

    for topic in reports.image.topics() {
        let min_isr = topic.settings().min_insync_replicas as usize;
        for partition in topic.partitions() {
            if is_recovered_below(reports, partition, min_isr) {
                let finding = Finding::new(message).with_command("corelog cluster moves");
                let subject = FindingSubject::Group(partition.group);
                findings.set(RECOVERED_BELOW_MIN_ISR, subject, finding);
            }
        }
    }
}

/// Returns whether a partition is getting its replicas back after a recovery, and its leader has
/// fewer than `min_isr` of them in sync.
fn is_recovered_below(
    reports: &NodeReports<'_>,
    partition: &PartitionRegistration,
    min_isr: usize,
) -> bool {
    let group = partition.group;
    let Some((factor, leader)) = partition.recovery_factor().zip(reports.leader_report(group))
    else {
        return false;
    };

    let is_in_sync = |node: &NodeId| {
        reports.is_replica_usable(group, *node)
            && leader.out_of_sync.iter().all(|replica| replica.node != *node)
    };
    // The leader is in sync with itself.
    let in_sync_count = partition.target_nodes().into_iter().filter(is_in_sync).count().max(1);
    in_sync_count < min_isr.min(factor)
}
