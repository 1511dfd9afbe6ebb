//! The image's users, ACLs and quotas.

use std::sync::Arc;

use super::MetadataImage;
use crate::policy::{Acls, Quotas, SecurityEntries, SecurityPolicy, Users};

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

    /// Returns the users, ACLs, quotas and security entries together.
    pub(crate) fn policy(&self) -> &SecurityPolicy {
        &self.policy
    }
}
