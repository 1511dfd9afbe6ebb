//! The image's users, ACLs and quotas.

use std::sync::Arc;

use super::Image;
use crate::policy::{Acls, Policy, Quotas, SecurityEntries, Users};

impl Image {
    pub fn users(&self) -> &Users {
        &self.policy.users
    }

    /// A caller that keeps a clone makes the next change copy the index of principals.
    pub fn acls(&self) -> &Arc<Acls> {
        &self.policy.acls
    }

    pub fn quotas(&self) -> &Quotas {
        &self.policy.quotas
    }

    pub fn security_entries(&self) -> &SecurityEntries {
        &self.policy.entries
    }

    pub(crate) fn policy(&self) -> &Policy {
        &self.policy
    }
}
