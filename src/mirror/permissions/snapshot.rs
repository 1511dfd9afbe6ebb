//! The input of the permission rules, which do no I/O themselves.

use corelog_base::MirrorRole;
use corelog_client::{Acl, AclOperation, AclResource};

use super::acl_index::AclIndex;
use super::login::LoginPermissions;
use crate::Severity;
use crate::difference::{SwitchDirection, SwitchFlags};
use crate::topic_record::TopicRecord;

/// The permissions at both clusters, and the switch that they are compared for.
pub(super) struct PermissionSnapshot<'a> {
    pub source: ClusterPermissions,
    pub destination: ClusterPermissions,
    /// The destination's records of the compared topics.
    pub records: Vec<TopicRecord>,
    /// The groups that read the topics.
    pub groups: &'a [&'a str],
    pub direction: SwitchDirection,
    /// The flags of the switch command. `None` in `mirror run`.
    pub switch: Option<SwitchFlags<'a>>,
}

/// The permissions at one cluster.
pub(super) struct ClusterPermissions {
    /// The cluster's name in messages: "source" or "destination".
    pub side: &'static str,
    pub is_corelog: bool,
    /// The mirror's principal, from a flag or from the login's user name. The broker may map the
    /// login to another principal.
    pub principal: Option<String>,
    pub login: LoginPermissions,
    pub acls: AclListing,
}

/// The outcome of a DescribeAcls request.
pub(super) enum AclListing {
    Listed(AclIndex),
    /// Every client may do everything.
    NoAuthorizer,
    /// The broker refused the request with this error message.
    Refused(String),
}

impl PermissionSnapshot<'_> {
    /// Returns the permissions at the old and the new primary, in this order.
    pub(super) fn primaries(&self) -> (&ClusterPermissions, &ClusterPermissions) {
        match self.direction {
            SwitchDirection::ToDestination => (&self.source, &self.destination),
            SwitchDirection::ToSource => (&self.destination, &self.source),
        }
    }

    /// Returns the command's flags if the switch is a promotion.
    pub(super) fn promotion_flags(&self) -> Option<SwitchFlags<'_>> {
        self.switch.filter(|_| self.direction == SwitchDirection::ToDestination)
    }

    /// Returns the topics whose applications have yet to move to the new primary.
    pub(super) fn moving_topics(&self) -> impl Iterator<Item = &TopicRecord> {
        let is_promotion = self.direction == SwitchDirection::ToDestination;
        self.records
            .iter()
            .filter(move |record| (record.role() == MirrorRole::Mirror) == is_promotion)
    }

    /// Returns the severity of a difference that may open a topic to further principals. It blocks
    /// a switch. In `mirror run` it only warns, because it keeps no group from moving.
    pub(super) fn wider_access_severity(&self) -> Severity {
        if self.switch.is_some() { Severity::Blocking } else { Severity::Warning }
    }
}

impl ClusterPermissions {
    /// Returns the ACLs, unless the cluster has no authorizer or refused to list them.
    pub(super) fn acl_index(&self) -> Option<&AclIndex> {
        match &self.acls {
            AclListing::Listed(acls) => Some(acls),
            AclListing::NoAuthorizer | AclListing::Refused(_) => None,
        }
    }

    pub(super) fn is_mirror_principal(&self, principal: &str) -> bool {
        self.principal.as_deref() == Some(principal)
    }

    /// Returns an ACL that allows the mirror's principal to describe this topic. It confirms that
    /// the cluster uses that name for the mirror, and has the mirror's host.
    pub(super) fn acl_of_mirror(&self, topic: &str) -> Option<&Acl> {
        let acls = self.acl_index()?.for_resource(AclResource::Topic, topic);
        acls.grants(AclOperation::Describe).find(|acl| self.is_mirror_principal(&acl.principal))
    }
}
