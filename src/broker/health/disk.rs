//! What a core's disk means for the cluster's health: it is full, has failed, or has corrupt records.

use std::ops::Range;

use corelog_base::{GroupId, Offset};
use corelog_log::CoreStats;

use crate::repair::Repairs;
use crate::replica::Replica;
use crate::replica::condition::Condition;
use crate::status::findings::{Finding, FindingKind, Findings, Subject};
use crate::view::View;

const DISK_FULL: FindingKind = FindingKind::problem("disk_full");
const FAILED: FindingKind = FindingKind::problem("replica_failed");
/// Other replicas may have what is corrupt here.
const CORRUPT: FindingKind = FindingKind::problem("corrupt_replica");
const CORRUPT_ONLY: FindingKind = FindingKind::problem("corrupt_only_replica");

pub(super) fn find(view: &View<'_>, log: &CoreStats, repairs: &Repairs, found: &mut Findings) {
    if log.lacks_headroom {
        let why = "its disk is full and the journal's headroom is used up, so it can't delete records either: free space \
                   by other means";
        found.set(DISK_FULL, Subject::Node, Finding::new(why));
    } else if log.disk_full {
        let why = "its disk is full up to its reserve or a quota, so it takes no records: free space, delete records or \
                   shorten retention";
        found.set(DISK_FULL, Subject::Node, Finding::new(why));
    }
    for (group, range) in repairs.under_way() {
        found.set(CORRUPT, Subject::Group(group), repair(view, group, range));
    }
    for (group, replica) in view.replicas {
        if let Some(finding) = corrupt_segment(view, *group, replica) {
            found.set(CORRUPT_ONLY, Subject::Group(*group), finding);
        }
    }
    for (group, condition) in view.conditions.all() {
        let replica = view.replicas.get(&group);
        let failure = replica.and_then(|replica| replica.check_health().err());
        let failure = failure.map_or_else(String::new, |error| format!(" ({error})"));
        let (kind, why) = match condition {
            Condition::ReadOnly => (
                CORRUPT_ONLY,
                format!(
                    "the only replica is corrupt, so the partition is read only{failure}: copy what is sound, then \
                     delete the topic"
                ),
            ),
            Condition::Corrupt => (
                CORRUPT,
                "this replica's log is corrupt, and waits to be rebuilt from the leader".to_owned(),
            ),
            Condition::Failed { .. } => (
                FAILED,
                format!(
                    "this replica has failed and takes no records{failure}: check the disk, then restart the node"
                ),
            ),
            _ => continue,
        };
        found.set(kind, Subject::Group(group), Finding::new(why));
    }
}

/// If fetching can't repair it, the replica is rebuilt. That waits until the others are a quorum without it.
fn repair(view: &View<'_>, group: GroupId, Range { start, end }: &Range<Offset>) -> Finding {
    let why = format!(
        "offsets {start} to {end} are corrupt in this replica, and are being fetched from the others"
    );
    let configuration = view.consensus.configuration(group);
    if configuration.is_none_or(|all| all.has_quorum(|voter| voter.node != view.node)) {
        return Finding::new(why);
    }
    let why = format!("{why}. If this lasts, it must be rebuilt, which needs a third replica");
    match view.image.nodes().count() {
        ..3 => Finding::new(format!("{why}: add a third node")),
        _ => Finding::new(why).with_command("corelog topic alter {topic} --replicas 3"),
    }
}

/// Corrupt records above the log start that no other voter has. The rest of the partition goes on.
fn corrupt_segment(view: &View<'_>, group: GroupId, replica: &Replica) -> Option<Finding> {
    let log_start = replica.partition().log_start();
    let Range { start, end } = replica.upkeep.corrupt_above(log_start)?;
    let configuration = view.consensus.configuration(group);
    if configuration.is_some_and(|configuration| configuration.voters.len() > 1) {
        return None;
    }
    let end: Offset = end.min(replica.partition().high_watermark());
    let why = format!(
        "the only replica has corrupt records from offset {start} to {end}, which readers are refused"
    );
    // A topic that is only compacted takes no log start.
    Some(if replica.assigned.settings.cleanup.delete {
        Finding::new(format!(
            "{why}. Copy what is sound, then give up all records below {end}"
        ))
        .with_command(format!(
            "corelog topic trim {{topic}} -p {{partition}} -o {end}"
        ))
    } else {
        Finding::new(format!("{why}. Copy what is sound to a new topic"))
    })
}
