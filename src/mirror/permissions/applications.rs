//! Compares what the applications of some topics may do before and after a switch.

use std::collections::BTreeSet;

use corelog_base::MirrorRole;
use corelog_client::AclOperation::{self, Alter, ClusterAction, Delete, Read, Write};
use corelog_client::{Acl, AclResource};

use super::acl_index::{AclIndex, EVERYONE, ResourceAcls, denies};
use super::fence_acls::fence_acl;
use super::findings::{PermissionFindings, permission_difference};
use super::snapshot::{AclListing, ClusterPermissions, PermissionSnapshot};
use crate::difference::SwitchDirection;
use crate::topic_record::TopicRecord;
use crate::{Difference, Severity};

/// The operations on topics that applications need. Kafka Streams needs Delete to purge its
/// repartition topics.
const COMPARED_TOPIC_OPERATIONS: [AclOperation; 3] = [Read, Write, Delete];

/// Returns the principals that ACLs allow to read or write the topics at the old primary, except
/// for the mirror's own.
pub(super) fn principals<'a>(snapshot: &'a PermissionSnapshot<'_>) -> BTreeSet<&'a str> {
    let mut principals = BTreeSet::new();
    let Some(acls) = snapshot.primaries().0.acl_index() else {
        return principals;
    };

    for record in snapshot.moving_topics() {
        let acls = acls.for_resource(AclResource::Topic, record.name());
        let grants = acls.grants(Read).chain(acls.grants(Write));
        principals.extend(grants.map(|acl| acl.principal.as_str()));
    }

    principals.retain(|principal| !is_mirror_principal(snapshot, principal));
    principals
}

/// Adds a finding for each permission that applications would lose or gain in the switch.
pub(super) fn check(snapshot: &PermissionSnapshot<'_>, findings: &mut PermissionFindings) {
    let (old, new) = snapshot.primaries();
    let principals = principals(snapshot);
    let no_acls = AclIndex::default();
    let (before, after) = match (&old.acls, &new.acls) {
        (AclListing::Listed(before), AclListing::Listed(after)) => (before, after),
        (AclListing::NoAuthorizer, AclListing::Listed(after)) => (&no_acls, after),
        (_, AclListing::NoAuthorizer) if !principals.is_empty() => {
            let message = format!("the {} enforces no ACLs, but the {} does", new.side, old.side);
            let remedy = "Secure it first, unless every client may use these topics.";
            let difference = permission_difference(snapshot.wider_access_severity(), message);
            return findings.add(difference.with_remedy(remedy));
        }
        _ => return,
    };

    let comparison = AclComparison { snapshot, old, new, before, after, principals };
    for record in snapshot.moving_topics() {
        comparison.check_topic(record, findings);
    }
    for group in snapshot.groups {
        comparison.check_group(group, findings);
    }
    comparison.check_transactional_ids(findings);
}

/// Returns whether this is the mirror's own principal in either cluster.
fn is_mirror_principal(snapshot: &PermissionSnapshot<'_>, principal: &str) -> bool {
    snapshot.source.is_mirror_principal(principal)
        || snapshot.destination.is_mirror_principal(principal)
}

/// The ACLs of the old and the new primary.
struct AclComparison<'a> {
    snapshot: &'a PermissionSnapshot<'a>,
    old: &'a ClusterPermissions,
    new: &'a ClusterPermissions,
    /// The old primary's ACLs. Empty if it has no authorizer.
    before: &'a AclIndex,
    /// The new primary's ACLs.
    after: &'a AclIndex,
    /// The principals of the applications that use the topics; see [`principals`].
    principals: BTreeSet<&'a str>,
}

impl AclComparison<'_> {
    /// Adds findings for the permissions on one topic that differ between the primaries.
    fn check_topic(&self, record: &TopicRecord, findings: &mut PermissionFindings) {
        let topic = record.name();
        let mut before = self.before.for_resource(AclResource::Topic, topic);
        let mut after = self.after.for_resource(AclResource::Topic, topic);

        let at_source = if record.role() == MirrorRole::Mirror { &mut before } else { &mut after };
        // The fence's ACLs belong to the switch, so they are not a difference.
        for principal in &record.note.fence {
            at_source.remove(&fence_acl(topic, principal));
        }

        for operation in COMPARED_TOPIC_OPERATIONS {
            for grant in before.grants(operation) {
                if self.is_lost(grant, operation, &before, &after) {
                    findings.add_for_topic(
                        topic,
                        self.lost_permission(grant, operation, "the topic", &after),
                    );
                }
            }

            for grant in after.grants(operation) {
                if let Some(difference) = self.gained_permission(grant, operation, &before, &after)
                {
                    findings.add_for_topic(topic, difference);
                }
            }

            for deny in before.iter().filter(|acl| denies(acl, operation)) {
                if after.allows(deny, operation) {
                    let message = format!(
                        "only the {} denies {operation:?} to {}",
                        self.old.side, deny.principal
                    );
                    let remedy = format!("Run 'corelog acl deny' against the {}.", self.new.side);
                    let severity = self.snapshot.wider_access_severity();
                    findings.add_for_topic(
                        topic,
                        permission_difference(severity, message).with_remedy(remedy),
                    );
                }
            }
        }

        if let Some(difference) = self.lost_default_access("the topic", &before, &after) {
            findings.add_for_topic(topic, difference);
        }
    }

    /// Adds findings for the applications that would lose Read on a group.
    fn check_group(&self, group: &str, findings: &mut PermissionFindings) {
        let before = self.before.for_resource(AclResource::Group, group);
        let after = self.after.for_resource(AclResource::Group, group);
        let resource = format!("group '{group}'");

        for grant in before.grants(Read) {
            if self.is_lost(grant, Read, &before, &after) {
                findings
                    .add(self.lost_permission(grant, Read, &resource, &after).with_group(group));
            }
        }

        if let Some(difference) = self.lost_default_access(&resource, &before, &after) {
            findings.add(difference.with_group(group));
        }
    }

    /// Adds findings for the applications that would lose Write on their transactional ids.
    fn check_transactional_ids(&self, findings: &mut PermissionFindings) {
        for grant in self.before.transaction_grants() {
            let before = self.before.for_pattern_of(grant);
            let after = self.after.for_pattern_of(grant);
            if self.is_lost(grant, Write, &before, &after) {
                let resource =
                    format!("the {} transactional id '{}'", grant.pattern.name(), grant.name);
                findings.add(self.lost_permission(grant, Write, &resource, &after));
            }
        }
    }

    /// Returns whether `grant` allows an application of these topics an operation that the new
    /// primary doesn't.
    fn is_lost(
        &self,
        grant: &Acl,
        operation: AclOperation,
        before: &ResourceAcls<'_>,
        after: &ResourceAcls<'_>,
    ) -> bool {
        let principal = grant.principal.as_str();
        let uses_topics = self.principals.contains(principal)
            || self.principals.contains(EVERYONE)
            || (principal == EVERYONE && !self.principals.is_empty());
        uses_topics
            && !is_mirror_principal(self.snapshot, principal)
            && before.allows(grant, operation)
            && !after.allows(grant, operation)
    }

    /// Describes a permission that only the new primary grants, perhaps because the old primary
    /// revoked it while the mirror process was down.
    fn gained_permission(
        &self,
        grant: &Acl,
        operation: AclOperation,
        before: &ResourceAcls<'_>,
        after: &ResourceAcls<'_>,
    ) -> Option<Difference> {
        let principal = &grant.principal;
        // Kafka may allow everyone where no ACL is found. A deny has a finding of its own.
        let may_allow_everyone = !self.old.is_corelog && before.is_empty();
        let was_granted = (before.grants(operation))
            .any(|acl| acl.principal == *principal || acl.principal == EVERYONE);
        if self.old.acl_index().is_none()
            || may_allow_everyone
            || was_granted
            || !after.allows(grant, operation)
            || is_mirror_principal(self.snapshot, principal)
            || is_administrator(self.after, grant)
        {
            return None;
        }

        let side = self.new.side;
        let message = format!("only the {side} allows {operation:?} to {principal}");
        let remedy = format!("If that is not meant, run 'corelog acl revoke' against the {side}.");
        let severity = self.snapshot.wider_access_severity();
        Some(permission_difference(severity, message).with_remedy(remedy))
    }

    /// Describes a lost permission. It blocks the switch only if the new primary has ACLs for the
    /// principal, because an application may have another name there.
    fn lost_permission(
        &self,
        grant: &Acl,
        operation: AclOperation,
        resource: &str,
        after: &ResourceAcls<'_>,
    ) -> Difference {
        let principal = &grant.principal;
        let old = self.old.side;
        let new = self.new.side;
        let remedy = match self.snapshot.direction {
            SwitchDirection::ToDestination => {
                "Allow it there with 'corelog acl allow', or with 'corelog mirror run --acls'."
            }
            SwitchDirection::ToSource => "Allow it there with 'corelog acl allow'.",
        };

        if !self.after.has_principal(principal) {
            let message =
                format!("{principal} may use {resource} at the {old}, but has no ACL at the {new}");
            return permission_difference(Severity::Warning, message).with_remedy(remedy);
        }

        let may_allow_everyone = !self.new.is_corelog && after.is_empty();
        let severity = if may_allow_everyone || is_administrator(self.before, grant) {
            Severity::Warning
        } else {
            Severity::Blocking
        };
        let message = format!(
            "{principal} has {operation:?} on {resource} at the {old}, but not at the {new}"
        );
        permission_difference(severity, message).with_remedy(remedy)
    }

    /// Returns a warning if applications may have used a resource without an ACL, and no ACL allows
    /// them to use it after the switch.
    fn lost_default_access(
        &self,
        resource: &str,
        before: &ResourceAcls<'_>,
        after: &ResourceAcls<'_>,
    ) -> Option<Difference> {
        let has_application = |index: &AclIndex, acls: &ResourceAcls<'_>| {
            acls.grants(Read).chain(acls.grants(Write)).any(|acl| {
                !is_mirror_principal(self.snapshot, &acl.principal) && !is_administrator(index, acl)
            })
        };

        let may_allow_everyone = !self.old.is_corelog || self.old.acl_index().is_none();
        if !may_allow_everyone
            || has_application(self.before, before)
            || has_application(self.after, after)
        {
            return None;
        }

        let message = format!(
            "no ACL allows an application to use {resource}. The {} may allow everyone, but the {} enforces ACLs",
            self.old.side, self.new.side
        );
        Some(permission_difference(Severity::Warning, message).with_remedy(
            "Allow the applications their topics, groups and transactional ids there, with 'corelog acl allow'.",
        ))
    }
}

/// Returns whether the principal of `acl` has Alter or ClusterAction on the cluster. It is then an
/// operator, a broker or a mirror, and not an application.
fn is_administrator(acls: &AclIndex, acl: &Acl) -> bool {
    let on_cluster = acls.for_cluster();
    let mut grants = on_cluster.grants(Alter).chain(on_cluster.grants(ClusterAction));
    acl.principal != EVERYONE && grants.any(|grant| grant.principal == acl.principal)
}
