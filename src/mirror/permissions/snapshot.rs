//! The input of the rules about permissions, which do no I/O themselves.

use corelog_base::Role;
use corelog_client::{Acl, AclOperation, AclResource};

use super::acl_index::AclIndex;
use super::login::Login;
use crate::difference::{SwitchDirection, SwitchFlags};
use crate::record::Record;

/// The permissions at both clusters, and the switch that they are compared for.
pub(super) struct PermissionSnapshot<'a> {
    pub source: ClusterPermissions,
    pub destination: ClusterPermissions,
    pub records: Vec<Record>,
    /// The groups that read the topics.
    pub groups: &'a [&'a str],
    pub direction: SwitchDirection,
    /// None in `mirror run`.
    pub switch: Option<SwitchFlags<'a>>,
}

/// The permissions at one cluster.
pub(super) struct ClusterPermissions {
    /// "source" or "destination".
    pub side: &'static str,
    pub is_corelog: bool,
    /// The mirror's principal, by a flag or by the user name of the login. The broker may map the
    /// login to another principal.
    pub principal: Option<String>,
    pub login: Login,
    pub acls: AclListing,
}

/// A cluster's answer to DescribeAcls.
pub(super) enum AclListing {
    Listed(AclIndex),
    /// Every client may do everything.
    NoAuthorizer,
    /// With the broker's error.
    Refused(String),
}

impl PermissionSnapshot<'_> {
    /// The cluster that takes the writes before the switch, and the one that takes them after it.
    pub(super) fn primaries(&self) -> (&ClusterPermissions, &ClusterPermissions) {
        match self.direction {
            SwitchDirection::ToDestination => (&self.source, &self.destination),
            SwitchDirection::ToSource => (&self.destination, &self.source),
        }
    }

    /// The flags, if the switch is a promotion.
    pub(super) fn promotion(&self) -> Option<SwitchFlags<'_>> {
        self.switch
            .filter(|_| self.direction == SwitchDirection::ToDestination)
    }

    /// The topics whose applications have yet to move.
    pub(super) fn moving(&self) -> impl Iterator<Item = &Record> {
        let is_promotion = self.direction == SwitchDirection::ToDestination;
        self.records
            .iter()
            .filter(move |record| (record.role() == Role::Mirror) == is_promotion)
    }
}

impl ClusterPermissions {
    pub(super) fn listed(&self) -> Option<&AclIndex> {
        match &self.acls {
            AclListing::Listed(acls) => Some(acls),
            AclListing::NoAuthorizer | AclListing::Refused(_) => None,
        }
    }

    pub(super) fn is_mirror(&self, principal: &str) -> bool {
        self.principal.as_deref() == Some(principal)
    }

    /// An ACL that lets the mirror's principal see this topic. It confirms that the cluster knows
    /// the mirror by that name, and has the mirror's host.
    pub(super) fn acl_of_mirror(&self, topic: &str) -> Option<&Acl> {
        let acls = self.listed()?.on(AclResource::Topic, topic);
        acls.grants(AclOperation::Describe)
            .find(|acl| self.is_mirror(&acl.principal))
    }
}
