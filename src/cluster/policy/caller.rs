//! The client behind a change, as the controller judges it. The node that has passed the change on may have old metadata.

use core::net::IpAddr;

use corelog_base::Principal;

use super::acl::CLUSTER_RESOURCE;
use super::authorizer::{Acls, Requester};
use super::users::{Credential, Users};
use crate::acl_terms::{AclOperation, ResourceType};
use crate::{Error, Kind};

/// What a node vouches for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Caller {
    pub principal: Principal,
    pub address: IpAddr,
    /// It is a super user of that node, or has a node's key.
    pub needs_no_acl: bool,
    /// None unless it has logged in as a stored user.
    pub login: Option<StoredLogin>,
}

/// The credential that a client's password has matched.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredLogin {
    pub credential: Credential,
    /// The password came in the clear, so the credential must be the user's newest.
    pub is_cleartext: bool,
}

/// An operation on a resource that a change needs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Action {
    pub operation: AclOperation,
    pub resource_type: ResourceType,
    pub name: String,
}

impl Caller {
    /// # Errors
    /// `Forbidden` if the login has been revoked, or the ACLs don't allow the action.
    pub fn authorize(&self, users: &Users, acls: &Acls, action: &Action) -> Result<(), Error> {
        let principal = &self.principal;
        let why = if self.is_revoked(users) {
            format!("{principal} was deleted, or has a new password")
        } else if self.needs_no_acl || self.is_allowed(acls, action) {
            return Ok(());
        } else {
            format!(
                "the controller's ACLs don't allow {principal} {}",
                action.operation.name()
            )
        };
        Err(Error::new(Kind::Forbidden(action.resource_type), why))
    }

    fn is_revoked(&self, users: &Users) -> bool {
        let stored = users.of(self.principal.name());
        self.login.as_ref().is_some_and(|login| {
            if login.is_cleartext {
                stored.first() != Some(&login.credential)
            } else {
                !stored.contains(&login.credential)
            }
        })
    }

    fn is_allowed(&self, acls: &Acls, action: &Action) -> bool {
        let who = Requester {
            principal: &self.principal,
            address: self.address,
        };
        let allows = |kind, name| {
            acls.authorize(who, action.operation, kind, name)
                .is_allowed()
        };
        let is_enough_on_cluster = matches!(
            action.operation,
            AclOperation::Create | AclOperation::Delete
        );
        allows(action.resource_type, action.name.as_str())
            || is_enough_on_cluster && allows(ResourceType::Cluster, CLUSTER_RESOURCE)
    }
}
