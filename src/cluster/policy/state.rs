//! The whole security policy, and the changes to it that the metadata's log stores.

use std::sync::Arc;

use super::acl::Acl;
use super::authorizer::Acls;
use super::entries::{SecurityEntries, SecurityEntry};
use super::quotas::{QuotaEntity, QuotaLimits, Quotas};
use super::users::{UserCredential, Users};

/// The cluster's users, ACLs, quotas and security entries. Clones share each part until it changes.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct SecurityPolicy {
    pub(crate) users: Arc<Users>,
    pub(crate) acls: Arc<Acls>,
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) entries: Arc<SecurityEntries>,
}

/// One change of the users, ACLs, quotas or security entries, as stored in the metadata's log.
#[derive(Clone, PartialEq, Debug)]
pub enum PolicyChange {
    /// Replaces all credentials of a user. An empty list deletes the user.
    User(String, Vec<UserCredential>),
    AclCreated(Acl),
    AclDeleted(Acl),
    /// Replaces all quotas of an entity.
    Quotas(QuotaEntity, QuotaLimits),
    /// Sets or deletes a security entry.
    Entry(SecurityEntry),
}

impl SecurityPolicy {
    /// Applies a change, and increments the revision of the affected part.
    pub(crate) fn apply(&mut self, change: &PolicyChange) {
        match change {
            PolicyChange::User(name, credentials) => {
                let users = Arc::make_mut(&mut self.users);
                users.set(name, credentials);
                users.revision += 1;
            }
            PolicyChange::AclCreated(acl) => {
                let acls = Arc::make_mut(&mut self.acls);
                acls.insert(acl);
                acls.revision += 1;
            }
            PolicyChange::AclDeleted(acl) => {
                let acls = Arc::make_mut(&mut self.acls);
                acls.remove(acl);
                acls.revision += 1;
            }
            PolicyChange::Quotas(entity, limits) => {
                let quotas = Arc::make_mut(&mut self.quotas);
                quotas.set(entity, limits);
                quotas.revision += 1;
            }
            PolicyChange::Entry(entry) => {
                let entries = Arc::make_mut(&mut self.entries);
                entries.set(entry);
                entries.revision += 1;
            }
        }
    }

    /// Returns the changes that rebuild this policy from an empty one, for a snapshot.
    pub(crate) fn to_changes(&self) -> impl Iterator<Item = PolicyChange> {
        let users = self.users.iter();
        let users = users
            .map(|(name, credentials)| PolicyChange::User(name.to_owned(), credentials.to_vec()));
        let acls = self.acls.iter().cloned().map(PolicyChange::AclCreated);
        let quotas = self.quotas.iter();
        let quotas =
            quotas.map(|(entity, limits)| PolicyChange::Quotas(entity.clone(), limits.clone()));
        let entries = self.entries.with_prefix("").map(|(key, value)| {
            let key = key.to_owned();
            let value = Some(value.to_vec());
            PolicyChange::Entry(SecurityEntry { key, value })
        });

        users.chain(acls).chain(quotas).chain(entries)
    }

    /// Returns the revisions of the users, ACLs, quotas and security entries, in this order.
    pub(crate) fn revisions(&self) -> [u64; 4] {
        let users = self.users.revision;
        let acls = self.acls.revision;
        [users, acls, self.quotas.revision, self.entries.revision]
    }

    /// Rebuilds a policy from the results of [`SecurityPolicy::to_changes`] and
    /// [`SecurityPolicy::revisions`].
    pub(crate) fn restore(changes: &[PolicyChange], revisions: [u64; 4]) -> Self {
        let mut policy = Self::default();
        changes.iter().for_each(|change| policy.apply(change));

        // Applying the changes has counted the revisions from 0, so put the stored ones back.
        let [users, acls, quotas, entries] = revisions;
        Arc::make_mut(&mut policy.users).revision = users;
        Arc::make_mut(&mut policy.acls).revision = acls;
        Arc::make_mut(&mut policy.quotas).revision = quotas;
        Arc::make_mut(&mut policy.entries).revision = entries;

        policy
    }
}
