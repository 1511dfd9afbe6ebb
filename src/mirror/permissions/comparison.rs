//! Reads the permissions of both clusters, and applies the rules to them.

use std::collections::BTreeSet;

use corelog_wire::kafka::ErrorCode;

use super::acl_index::AclIndex;
use super::findings::{Findings, finding};
use super::login::Login;
use super::snapshot::{AclListing, ClusterPermissions, PermissionSnapshot};
use super::{applications, fence_acls, needs};
use crate::cluster::Cluster;
use crate::difference::Scope;
use crate::record::Record;
use crate::{Difference, Error, Severity, Step, back};

/// Compares the permissions for the scope's topics, and for the `groups` that read them. The number
/// of requests doesn't depend on the number of topics.
pub(crate) async fn differences(
    scope: &Scope<'_>,
    groups: &[&str],
) -> Result<Vec<Difference>, Error> {
    let sides = scope.sides;
    let topics = Vec::from_iter(scope.topics.iter().map(|topic| topic.name.as_str()));
    if topics.is_empty() {
        return Ok(Vec::new());
    }
    let mut source = read(Cluster::source(&sides.source), &topics).await?;
    source.is_corelog = sides.source_has_roles;
    if let Some(principal) = scope.switch.and_then(|flags| flags.principal) {
        source.principal = Some(principal.to_owned());
    }
    let snapshot = PermissionSnapshot {
        source,
        destination: read(Cluster::destination(&sides.destination), &topics).await?,
        records: scope
            .topics
            .iter()
            .cloned()
            .map(Record::of)
            .collect::<Result<_, _>>()?,
        groups,
        direction: scope.direction,
        switch: scope.switch,
    };
    let mut differences = judge(&snapshot);
    let is_before_fence = snapshot
        .records
        .iter()
        .any(|record| record.note.step == Step::None);
    if snapshot.switch.is_none() || !is_before_fence {
        return Ok(differences);
    }
    differences.extend(missing_users(scope, &snapshot).await?);
    let is_refused = differences.iter().any(|difference| difference.severity == Severity::Fatal);
    if snapshot.promotion().is_some_and(|flags| flags.reverse) && !is_refused {
        // Only a trial shows which ACL this version of Kafka needs for markers.
        match back::check(sides, topics[0]).await {
            Ok(()) => {}
            Err(error) if error.is_retriable() => return Err(error),
            Err(error) => differences.push(
                finding(Severity::Fatal, error.to_string())
                    .with_remedy("Change that at the source, or leave out --reverse."),
            ),
        }
    }
    Ok(differences)
}

/// Applies all permission rules to a snapshot, without I/O.
pub(super) fn judge/*>evaluate*/(snapshot: &PermissionSnapshot<'_>) -> Vec<Difference> {
    let mut findings = Findings::default();
    for cluster in [&snapshot.source, &snapshot.destination] {
        if let AclListing::Refused(error) = &cluster.acls {
            let message = format!(
                "the ACLs of the {} can't be compared: {error}",
                cluster.side
            );
            let remedy = "Allow Describe on that cluster, or compare the applications' permissions yourself.";
            findings.add(finding(Severity::Warning, message).with_remedy(remedy));
        }
    }
    needs::check(snapshot, &mut findings);
    fence_acls::check(snapshot, &mut findings);
    applications::check(snapshot, &mut findings);
    findings.into_differences()
}

/// Reads a cluster's ACLs, and the login's authorized operations on the cluster and on `topics`.
/// The result has `is_corelog` set, which the caller corrects for the source.
async fn read/*>read_permissions*/(cluster: Cluster<'_>, topics: &[&str]) -> Result<ClusterPermissions, Error> {
    let acls = match cluster.client.acls().await {
        Ok(acls) => AclListing::Listed(AclIndex::of(acls)),
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => {
            AclListing::NoAuthorizer
        }
        Err(error) if !error.is_retriable() => AclListing::Refused(error.to_string()),
        Err(error) => return Err(cluster.failed("list the ACLs", error)),
    };
    let user = cluster
        .client
        .security()
        .login()
        .and_then(|login| login.user());
    Ok(ClusterPermissions {
        side: cluster.side,
        is_corelog: true,
        principal: user.map(|user| format!("User:{user}")),
        login: Login::read(cluster, topics).await?,
        acls,
    })
}

/// Returns a warning for each application that has a SCRAM password only at the old primary.
/// `mirror run` reports all such users separately.
async fn missing_users(
    scope: &Scope<'_>,
    snapshot: &PermissionSnapshot<'_>,
) -> Result<Vec<Difference>, Error> {
    let (old, new) = snapshot.primaries();
    let principals = applications::principals(snapshot);
    let mut users = Vec::new();
    for (client, side) in [
        (scope.old_primary(), old.side),
        (scope.new_primary(), new.side),
    ] {
        match client.users().await {
            Ok(listed) => users.push(BTreeSet::from_iter(
                listed.into_iter().map(|user| user.name),
            )),
            // Hosted clusters keep their users elsewhere, and refuse this request.
            Err(error) if !error.is_retriable() => return Ok(Vec::new()),
            Err(error) => return Err(Error::of(error, format!("list the users at the {side}"))),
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
        finding(
            Severity::Warning,
            format!("user '{user}' has no password at the {}", new.side),
        )
        .with_remedy("Run 'corelog user create' there, unless it logs in another way.")
    };
    Ok(missing.map(warning).collect())
}
