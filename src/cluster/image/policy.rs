//! The image's users, ACLs and quotas.

use std::sync::Arc;

use super::MetadataImage;
use crate::policy::{Acls, PolicyRequest, Quotas, SecurityEntries, SecurityPolicy, Users};
use crate::record::LEVEL_OF_SAFE_DEFAULTS;

impl MetadataImage {
    pub fn users(&self) -> &Users {
        &self.policy.users
    }

    /// Returns the ACLs. While a caller holds a clone of the `Arc`, the next change has to copy the
    /// index of principals.
    pub fn acls(&self) -> &Arc<Acls> {
        &self.policy.acls
    }

    pub fn quotas(&self) -> &Quotas {
        &self.policy.quotas
    }

    /// Returns the key-value store for security state, such as the scope of ACL enforcement.
    pub fn security_entries(&self) -> &SecurityEntries {
        &self.policy.entries
    }

    /// Returns whether each node that may become the controller ends a password together with its
    /// certificate authority. Older versions can read the records, so no finalization is needed.
    pub fn ties_passwords_to_authority(&self) -> bool {
        !self.is_forming()
            && self.nodes().all(|node| *node.supported_levels.end() >= LEVEL_OF_SAFE_DEFAULTS)
    }

    /// Returns the request that ties the password of `user` to a certificate authority, or `None`
    /// if it is tied to that one. If it was tied to another one, the request ends the password.
    pub fn password_authority_request(&self, user: &str, authority: &str) -> Option<PolicyRequest> {
        self.policy.authority_request(user, authority)
    }

    /// Returns whether `user` has lost its password to a new authority, and awaits that one's.
    pub fn awaits_password(&self, user: &str) -> bool {
        self.policy.awaits_password(user)
    }

    /// Returns the users, ACLs, quotas and security entries together.
    pub(crate) fn policy(&self) -> &SecurityPolicy {
        &self.policy
    }
}
