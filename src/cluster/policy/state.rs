//! The parts together, and the changes that the metadata's log holds.

use std::sync::Arc;

use super::acl::Acl;
use super::authorizer::Acls;
use super::entries::{SecurityEntries, SecurityEntry};
use super::quotas::{QuotaEntity, QuotaLimits, Quotas};
use super::users::{Credential, Users};

/// A clone shares each part until it changes.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Policy {
    pub(crate) users: Arc<Users>,
    pub(crate) acls: Arc<Acls>,
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) entries: Arc<SecurityEntries>,
}

#[derive(Clone, PartialEq, Debug)]
pub enum PolicyChange {
    /// All credentials of a user. Without any, the user is deleted.
    User(String, Vec<Credential>),
    AclCreated(Acl),
    AclDeleted(Acl),
    /// All quotas of an entity.
    Quotas(QuotaEntity, QuotaLimits),
    Entry(SecurityEntry),
}

impl Policy {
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

    /// The changes that make its content from nothing.
    pub(crate) fn changes(&self) -> impl Iterator<Item = PolicyChange> {
        let users = self.users.iter();
        let users = users.map(|(name, all)| PolicyChange::User(name.to_owned(), all.to_vec()));
        let acls = self.acls.iter().cloned().map(PolicyChange::AclCreated);
        let quotas = self.quotas.iter();
        let quotas = quotas.map(|(entity, all)| PolicyChange::Quotas(entity.clone(), all.clone()));
        let entries = self.entries.with_prefix("").map(|(key, value)| {
            let key = key.to_owned();
            let value = Some(value.to_vec());
            PolicyChange::Entry(SecurityEntry { key, value })
        });
        users.chain(acls).chain(quotas).chain(entries)
    }

    /// Of users, ACLs, quotas and security entries.
    pub(crate) fn revisions(&self) -> [u64; 4] {
        let users = self.users.revision;
        let acls = self.acls.revision;
        [users, acls, self.quotas.revision, self.entries.revision]
    }

    /// The reverse of [`Policy::changes`] and [`Policy::revisions`].
    pub(crate) fn restore(changes: &[PolicyChange], revisions: [u64; 4]) -> Self {
        let mut policy = Self::default();
        changes.iter().for_each(|change| policy.apply(change));
        let [users, acls, quotas, entries] = revisions;
        Arc::make_mut(&mut policy.users).revision = users;
        Arc::make_mut(&mut policy.acls).revision = acls;
        Arc::make_mut(&mut policy.quotas).revision = quotas;
        Arc::make_mut(&mut policy.entries).revision = entries;
        policy
    }
}
