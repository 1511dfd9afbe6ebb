//! What a node's settings say about authorization.

use std::collections::BTreeSet;
use std::sync::Arc;

use corelog_base::Principal;

use crate::audit::Audit;

/// One per node. The default enforces nothing and has no audit log.
#[derive(Clone, Default, Debug)]
pub struct Access {
    /// None if ACLs are not enforced.
    super_users: Option<Arc<BTreeSet<Principal>>>,
    audit: Audit,
}

impl Access {
    /// Nothing is allowed without an ACL, except to these principals and to a node's own key.
    pub fn enforcing(super_users: impl IntoIterator<Item = Principal>) -> Self {
        Self {
            super_users: Some(Arc::new(super_users.into_iter().collect())),
            audit: Audit::default(),
        }
    }

    #[must_use]
    pub fn with_audit(self, audit: Audit) -> Self {
        Self { audit, ..self }
    }

    pub fn is_enforced(&self) -> bool {
        self.super_users.is_some()
    }

    pub fn audit(&self) -> &Audit {
        &self.audit
    }
}
