//! The permissions that the mirror itself needs for a switch, and for its way back.

use corelog_client::Acl;
use corelog_client::AclOperation::{
    self, Alter, AlterConfigs, ClusterAction, Describe, Read, Write,
};
use corelog_client::AclResource::{self, Cluster, Group, Topic};

use super::acl_index::AclIndex;
use super::applications;
use super::findings::{Findings, finding};
use super::snapshot::{ClusterPermissions, PermissionSnapshot};
use crate::Severity::{self, Blocking, Fatal, Warning};
use crate::difference::SwitchDirection;

/// An operation on a type of resource, what needs it, and the severity if it is forbidden.
type Need = (AclOperation, AclResource, &'static str, Severity);

const ROLES: &[Need] = &[(Alter, Cluster, "a change of roles", Fatal)];
const FENCE: &[Need] = &[(Alter, Cluster, "the fence", Fatal)];
const WAY_BACK_TO_KAFKA: &[Need] = &[
    (Write, Topic, "the way back", Fatal),
    (Read, Group, "the way back", Blocking),
];
/// These can be accepted, because `mirror run` may have another login than the command.
const WAY_BACK_TO_CORELOG: &[Need] = &[
    (ClusterAction, Cluster, "the way back", Blocking),
    (Write, Topic, "the way back", Blocking),
    (Read, Group, "the way back", Blocking),
];
const LATER_CHANGES: &[Need] = &[
    (Alter, Topic, "taking new partitions back", Warning),
    (AlterConfigs, Topic, "taking changed settings back", Warning),
];
const FAILBACK: &[Need] = &[(Read, Group, "taking offsets back", Blocking)];
const NEW_OFFSETS: &[Need] = &[(Write, Topic, "--new-offsets", Fatal)];

pub(super) fn check(snapshot: &PermissionSnapshot<'_>, findings: &mut Findings) {
    for need in needs_at_source(snapshot) {
        check_need(snapshot, &snapshot.source, need, findings);
    }
    if snapshot.switch.is_some() {
        for need in ROLES {
            check_need(snapshot, &snapshot.destination, *need, findings);
        }
        check_transactional_ids(snapshot, findings);
    }
}

fn needs_at_source(snapshot: &PermissionSnapshot<'_>) -> Vec<Need> {
    let is_corelog = snapshot.source.is_corelog;
    let way_back = if is_corelog {
        WAY_BACK_TO_CORELOG
    } else {
        WAY_BACK_TO_KAFKA
    };
    let has_fence = snapshot.records.iter().any(|record| record.note.has_fence);
    let lists = match (snapshot.direction, snapshot.switch) {
        (SwitchDirection::ToDestination, None) => Vec::new(),
        (SwitchDirection::ToDestination, Some(flags)) => vec![
            (FENCE, !flags.no_fence || (flags.reverse && is_corelog)),
            (way_back, flags.reverse),
            (LATER_CHANGES, flags.reverse),
        ],
        (SwitchDirection::ToSource, None) => vec![(way_back, true)],
        (SwitchDirection::ToSource, Some(flags)) => {
            vec![
                (FENCE, has_fence),
                (FAILBACK, true),
                (NEW_OFFSETS, flags.new_offsets),
            ]
        }
    };
    let needed = lists.into_iter().filter(|(_, applies)| *applies);
    needed.flat_map(|(needs, _)| needs).copied().collect()
}

fn check_need(
    snapshot: &PermissionSnapshot<'_>,
    cluster: &ClusterPermissions,
    (operation, resource, purpose, severity): Need,
    findings: &mut Findings,
) {
    let side = cluster.side;
    let missing = |what: &str| {
        finding(
            severity,
            format!("{purpose} needs {operation:?} on {what} at the {side}"),
        )
        .with_remedy("Allow that for the mirror's user, and remove any ACL that denies it.")
    };
    match resource {
        Topic => {
            for record in &snapshot.records {
                if cluster.login.may(operation, Topic, record.name()) == Some(false) {
                    findings.add_for_topic(record.name(), missing("the topic"));
                }
            }
        }
        Group => {
            for group in forbidden_groups(snapshot, cluster, operation) {
                findings.add(missing(&format!("group '{group}'")).with_group(group));
            }
        }
        _ if cluster.login.lacks_on_cluster(operation) => findings.add(missing("the cluster")),
        _ => {}
    }
}

/// A cluster's ACLs and one of the mirror's, if ACLs are known to govern the mirror's login.
fn governing_acls<'a>(
    snapshot: &PermissionSnapshot<'_>,
    cluster: &'a ClusterPermissions,
) -> Option<(&'a AclIndex, &'a Acl)> {
    let acls = cluster.listed().filter(|_| cluster.login.is_restricted())?;
    let mirror = snapshot
        .records
        .iter()
        .find_map(|record| cluster.acl_of_mirror(record.name()))?;
    Some((acls, mirror))
}

/// The groups on which the ACLs don't allow the mirror this operation. Brokers report operations
/// only for groups that exist, and by another request for each type of group.
fn forbidden_groups<'a>(
    snapshot: &PermissionSnapshot<'a>,
    cluster: &ClusterPermissions,
    operation: AclOperation,
) -> Vec<&'a str> {
    let Some((acls, mirror)) = governing_acls(snapshot, cluster) else {
        return Vec::new();
    };
    let is_forbidden = |group: &&str| {
        let acls = acls.on(Group, group);
        !acls.allows(mirror, operation) && (cluster.is_corelog || !acls.is_empty())
    };
    snapshot
        .groups
        .iter()
        .copied()
        .filter(is_forbidden)
        .collect()
}

/// A switch waits for open transactions in Kafka, and aborts them in corelog.
fn check_transactional_ids(snapshot: &PermissionSnapshot<'_>, findings: &mut Findings) {
    let (old, _) = snapshot.primaries();
    let Some((acls, mirror)) = governing_acls(snapshot, old) else {
        return;
    };
    let (operation, verb) = if old.is_corelog {
        (Write, "abort")
    } else {
        (Describe, "name")
    };
    let applications = applications::principals(snapshot);
    for grant in acls.transaction_grants() {
        let principal = grant.principal.as_str();
        if applications.contains(principal) && !acls.on_pattern_of(grant).allows(mirror, operation)
        {
            let message = format!("the switch can't {verb} the open transactions of {principal}");
            findings.add(finding(Warning, message).with_remedy(format!(
                "Stop its producers first, or allow the mirror's user {operation:?} on its transactional ids at the {}.",
                old.side
            )));
        }
    }
}
