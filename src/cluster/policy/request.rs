//! What is asked of the controller, and the changes that follow from it.

use super::acl::Acl;
use super::entries::SecurityEntry;
use super::quotas::QuotaChange;
use super::state::{Policy, PolicyChange};
use super::users::{Credential, UserChange};
use crate::{Error, Kind};

/// Of one request, as in Kafka.
pub const POLICY_PARTS_MAX: usize = 10_000;

/// Each element of a list is a *part*, which succeeds or fails on its own. The other requests have one part.
#[derive(Clone, PartialEq, Debug)]
pub enum PolicyRequest {
    AlterUsers(Vec<UserChange>),
    /// Creates the user and the ACLs together. It changes nothing if there has ever been a user.
    FirstUser {
        name: String,
        credentials: Vec<Credential>,
        acls: Vec<Acl>,
    },
    /// An ACL that exists already is no error.
    CreateAcls(Vec<Acl>),
    /// An ACL that doesn't exist is no error.
    DeleteAcls(Vec<Acl>),
    AlterQuotas {
        changes: Vec<QuotaChange>,
        validate_only: bool,
    },
    /// Compare and set. It succeeds if the entry is as `expected`, or has the new value already.
    SetEntry {
        expected: SecurityEntry,
        new: SecurityEntry,
    },
}

impl PolicyRequest {
    /// None stands for an entry that doesn't exist.
    pub fn set_entry(key: &str, expected: Option<Vec<u8>>, value: Option<Vec<u8>>) -> Self {
        let [expected, new] = [expected, value].map(|value| SecurityEntry {
            key: key.to_owned(),
            value,
        });
        Self::SetEntry { expected, new }
    }

    pub fn part_count(&self) -> usize {
        match self {
            Self::AlterUsers(changes) => changes.len(),
            Self::CreateAcls(acls) | Self::DeleteAcls(acls) => acls.len(),
            Self::AlterQuotas { changes, .. } => changes.len(),
            Self::FirstUser { .. } | Self::SetEntry { .. } => 1,
        }
    }

    /// The changes for one part. There are none if all is as asked already.
    pub(crate) fn plan(&self, policy: &Policy, part: usize) -> Result<Vec<PolicyChange>, Error> {
        let change = match self {
            Self::AlterUsers(changes) => alter_user(policy, &changes[part])?,
            Self::FirstUser { .. } if policy.users.has_ever_had_user() => None,
            Self::FirstUser {
                name,
                credentials,
                acls,
            } => return first_user(policy, name, credentials, acls),
            Self::CreateAcls(acls) => create_acl(policy, &acls[part])?,
            Self::DeleteAcls(acls) => {
                let known = Some(&acls[part]).filter(|acl| policy.acls.contains(acl));
                known.cloned().map(PolicyChange::AclDeleted)
            }
            Self::AlterQuotas { changes, .. } => alter_quotas(policy, &changes[part])?,
            Self::SetEntry { expected, new } => set_entry(policy, expected, new)?,
        };
        Ok(change.into_iter().collect())
    }
}

fn alter_user(policy: &Policy, change: &UserChange) -> Result<Option<PolicyChange>, Error> {
    let after = policy.users.changed(change)?;
    let differs = after != policy.users.of(&change.name);
    Ok(differs.then(|| PolicyChange::User(change.name.clone(), after)))
}

fn first_user(
    policy: &Policy,
    name: &str,
    credentials: &[Credential],
    acls: &[Acl],
) -> Result<Vec<PolicyChange>, Error> {
    let user = UserChange {
        name: name.to_owned(),
        set: credentials.to_vec(),
        delete: Vec::new(),
    };
    let mut changes = Vec::from_iter(alter_user(policy, &user)?);
    for acl in acls {
        changes.extend(create_acl(policy, acl)?);
    }
    Ok(changes)
}

fn create_acl(policy: &Policy, acl: &Acl) -> Result<Option<PolicyChange>, Error> {
    acl.check()?;
    if policy.acls.contains(acl) {
        return Ok(None);
    }
    policy.acls.check_space(acl)?;
    Ok(Some(PolicyChange::AclCreated(acl.clone())))
}

fn alter_quotas(policy: &Policy, change: &QuotaChange) -> Result<Option<PolicyChange>, Error> {
    let after = policy.quotas.changed(change)?;
    let differs = match policy.quotas.of(&change.entity) {
        Some(before) => *before != after,
        None => !after.is_empty(),
    };
    Ok(differs.then(|| PolicyChange::Quotas(change.entity.clone(), after)))
}

fn set_entry(
    policy: &Policy,
    expected: &SecurityEntry,
    new: &SecurityEntry,
) -> Result<Option<PolicyChange>, Error> {
    let holds = |entry: &SecurityEntry| policy.entries.get(&entry.key) == entry.value.as_deref();
    if holds(new) {
        return Ok(None);
    }
    if !holds(expected) {
        let why = format!("{} has changed meanwhile: try again", expected.key);
        return Err(Error::new(Kind::Conflict, why));
    }
    policy.entries.check_space(new)?;
    Ok(Some(PolicyChange::Entry(new.clone())))
}
