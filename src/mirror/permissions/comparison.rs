//! Reads the permissions of both clusters, and applies the rules to them.

use std::collections::BTreeSet;

use corelog_wire::kafka::ErrorCode;

use super::acl_index::AclIndex;
use super::findings::{PermissionFindings, permission_difference};
use super::login::LoginPermissions;
use super::snapshot::{AclListing, ClusterPermissions, PermissionSnapshot};
use super::{applications, fence_acls, requirements};
use crate::cluster::ClusterClient;
use crate::difference::ComparisonScope;
use crate::topic_record::TopicRecord;
use crate::{Difference, Error, Severity, SwitchStep, reverse};

/// Compares the permissions for the scope's topics, and for the `groups` that read them. The number
/// of requests doesn't depend on the number of topics.
pub(crate) async fn differences(
    scope: &ComparisonScope<'_>,
    groups: &[&str],
) -> Result<Vec<Difference>, Error> {
    let sides = scope.sides;
    let topics = Vec::from_iter(scope.topics.iter().map(|topic| topic.name.as_str()));
    if topics.is_empty() {
        return Ok(Vec::new());
    }

    let mut source = read_permissions(ClusterClient::source(&sides.source), &topics).await?;
    source.is_corelog = sides.source_has_roles;
    if let Some(principal) = scope.switch.and_then(|flags| flags.principal) {
        source.principal = Some(principal.to_owned());
    }

    let snapshot = PermissionSnapshot {
        source,
        destination: read_permissions(ClusterClient::destination(&sides.destination), &topics)
            .await?,
        records: scope.topics.iter().cloned().map(TopicRecord::decode).collect::<Result<_, _>>()?,
        groups,
        direction: scope.direction,
        switch: scope.switch,
    };
    let mut differences = evaluate(&snapshot);

    let is_before_fence =
        snapshot.records.iter().any(|record| record.note.step == SwitchStep::None);
    if snapshot.switch.is_none() || !is_before_fence {
        return Ok(differences);
    }

    differences.extend(missing_users(scope, &snapshot).await?);

    let is_refused = differences.iter().any(|difference| difference.severity == Severity::Fatal);
    if snapshot.promotion_flags().is_some_and(|flags| flags.reverse) && !is_refused {
        // Only a trial shows which ACL this version of Kafka needs for markers.
        match reverse::check_write_permissions(sides, topics[0]).await {
            Ok(()) => {}
            Err(error) if error.is_retriable() => return Err(error),
            Err(error) => differences.push(
                permission_difference(Severity::Fatal, error.to_string())
                    .with_remedy("Change that at the source, or leave out --reverse."),
            ),
        }
    }

    Ok(differences)
}

/// Applies all permission rules to a snapshot, without I/O.
pub(super) fn evaluate(snapshot: &PermissionSnapshot<'_>) -> Vec<Difference> {
    let mut findings = PermissionFindings::default();
    for cluster in [&snapshot.source, &snapshot.destination] {
        if let AclListing::Refused(error) = &cluster.acls {
            let message = format!("the ACLs of the {} can't be compared: {error}", cluster.side);
            let remedy = "Allow Describe on that cluster, or compare the applications' permissions yourself.";
            let severity = snapshot.wider_access_severity();
            findings.add(permission_difference(severity, message).with_remedy(remedy));
        }
    }

    requirements::check(snapshot, &mut findings);
    fence_acls::check(snapshot, &mut findings);
    applications::check(snapshot, &mut findings);

    findings.into_differences()
}

/// Reads a cluster's ACLs, and the login's authorized operations on the cluster and on `topics`.
/// The result has `is_corelog` set, which the caller corrects for the source.
async fn read_permissions(
    cluster: ClusterClient<'_>,
    topics: &[&str],
) -> Result<ClusterPermissions, Error> {
    let acls = match cluster.client.acls().await {
        Ok(acls) => AclListing::Listed(AclIndex::new(acls)),
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => {
            AclListing::NoAuthorizer
        }
        Err(error) if !error.is_retriable() => AclListing::Refused(error.to_string()),
        Err(error) => return Err(cluster.request_error("list the ACLs", error)),
    };

    let user = cluster.client.security().login().and_then(|login| login.user());
    Ok(ClusterPermissions {
        side: cluster.side,
        is_corelog: true,
        principal: user.map(|user| format!("User:{user}")),
        login: LoginPermissions::read(cluster, topics).await?,
        acls,
    })
}

/// Returns a warning for each application that has a SCRAM password only at the old primary.
/// `mirror run` reports all such users separately.
async fn missing_users(
    scope: &ComparisonScope<'_>,
    snapshot: &PermissionSnapshot<'_>,
) -> Result<Vec<Difference>, Error> {
    let (old, new) = snapshot.primaries();
    let principals = applications::principals(snapshot);

    let mut users = Vec::new();
    for (client, side) in [(scope.old_primary(), old.side), (scope.new_primary(), new.side)] {
        match client.users().await {
            Ok(listed) => users.push(BTreeSet::from_iter(listed.into_iter().map(|user| user.name))),
            // Hosted clusters keep their users elsewhere, and refuse this request.
            Err(error) if !error.is_retriable() => return Ok(Vec::new()),
            Err(error) => {
                return Err(Error::from_client(error, format!("list the users at the {side}")));
            }
        }
    }

    let missing = users[0].difference(&users[1]);
    // Unless ACLs name the topics' users, any user may be one of their applications.
    let missing = missing.filter(|user| {
        principals.is_empty()
            || principals.contains("User:*")
            || principals.contains(format!("User:{user}").as_str())
    });

    let warning = |user| {
        permission_difference(
            Severity::Warning,
            format!("user '{user}' has no password at the {}", new.side),
        )
        .with_remedy("Run 'corelog user create' there, unless it logs in another way.")
    };
    Ok(missing.map(warning).collect())
}
