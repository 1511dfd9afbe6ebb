//! Follows the source's ACLs, and finds the users that the destination lacks.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{MirrorTarget, Role};
use corelog_client::{
    Acl, AclOperation, AclPattern, AclPermission, AclResource, Client, Error as ClientError,
    Kind as ClientKind,
};
use corelog_wire::kafka::ErrorCode;

use crate::groups::{Side, list_groups};
use crate::permissions::{AclIndex, EVERYONE};
use crate::{Error, Note, Sides};

/// An ACL has disappeared once so many listings in a row lack it. One listing may be from a broker that lags.
const ABSENCES_MIN: u8 = 2;
const ACLS_AT_ONCE: usize = 500;

/// How the clusters differ in who may do what, in words.
#[derive(Clone, Default)]
pub(crate) struct Access {
    pub missing_users: Vec<String>,
    pub missing_acls: Vec<String>,
    pub extra_acls: Vec<String>,
    pub warnings: Vec<String>,
}

#[derive(Default)]
pub(crate) struct AclFollower {
    /// The source's own ACLs, each with the number of the latest listings that lacked it.
    seen: BTreeMap<Acl, u8>,
    /// The ACLs whose change the last round did not follow. They stay spared while a moved group
    /// restarts, and has no members.
    spared: BTreeSet<Acl>,
}

struct Listings {
    source: BTreeSet<Acl>,
    destination: BTreeSet<Acl>,
    /// By topic. They were read after the source's ACLs.
    targets: BTreeMap<String, MirrorTarget>,
}

#[derive(Default, PartialEq, Debug)]
struct Plan {
    add: Vec<Acl>,
    remove: Vec<Acl>,
    /// They may be of a fence, or concern an application that has moved, so the operator decides.
    withheld: Vec<Acl>,
    extra: Vec<Acl>,
}

#[derive(Clone, Copy)]
enum Change {
    Add,
    Remove,
}

impl Access {
    pub(crate) async fn of_users(sides: &Sides) -> Self {
        let mut access = Self::default();
        match missing_users(sides).await {
            Ok(users) => access.missing_users = users,
            Err(error) => access.warnings.push(error.to_string()),
        }
        access
    }
}

async fn missing_users(sides: &Sides) -> Result<Vec<String>, Error> {
    let wanted = match sides.source.users().await {
        Ok(users) => users,
        Err(error) if error.kind == ClientKind::Unsupported => Vec::new(),
        // A listing of groups doesn't fail without this permission. It is only shorter.
        Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
            return Err(Error::of(
                error,
                "users and groups may be missing: allow Describe on the source cluster",
            ));
        }
        Err(error) => return Err(Error::of(error, "ask the source")),
    };
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    let held = sides
        .destination
        .users()
        .await
        .map_err(|error| Error::of(error, "ask the destination"))?;
    let held: BTreeSet<_> = held.into_iter().map(|user| user.name).collect();
    Ok(wanted
        .into_iter()
        .map(|user| user.name)
        .filter(|name| !held.contains(name))
        .collect())
}

impl AclFollower {
    /// A failed listing changes nothing, in the destination or in what is remembered.
    pub(crate) async fn round(&mut self, sides: &Sides, access: &mut Access) -> Result<(), Error> {
        let source = sides
            .source
            .acls()
            .await
            .map_err(|error| Error::of(error, "--acls: ask the source"))?;
        let failed = |error| Error::of(error, "--acls: ask the destination");
        let destination = sides.destination.acls().await.map_err(failed)?;
        let topics = sides.destination.mirrored_topics().await.map_err(failed)?;
        let listings = Listings {
            source: source.into_iter().collect(),
            destination: destination.into_iter().collect(),
            targets: topics
                .into_iter()
                .map(|topic| (topic.name, topic.target))
                .collect(),
        };
        let mut plan = self.plan(&listings);
        let mut moved = BTreeSet::new();
        let mut gaps = Vec::new();
        if plan.restrictions().next().is_some() {
            let side = Side::new(&sides.destination, "destination");
            let mut groups = list_groups(&side, &mut gaps).await?;
            groups.retain(|group| !["Empty", "Dead"].contains(&group.state.as_str()));
            moved = listings.moved_principals(groups.iter().map(|group| group.id.as_str()));
        }
        self.spare(&mut plan, &moved);
        if let Some(gap) = gaps.first()
            && plan.postpone(&listings.group_owners()) > 0
        {
            let warning = format!("--acls postpones restrictions for users of groups: {gap}");
            access.warnings.push(warning);
        }
        for principal in BTreeSet::from_iter(self.spared.iter().map(|acl| &acl.principal)) {
            access.warnings.push(format!(
                "the source has restricted {principal}, but --acls doesn't follow that, because applications that have moved may need these ACLs. To restrict it at the destination too, use 'corelog acl'"
            ));
        }
        access.missing_acls = plan.withheld.iter().map(words).collect();
        access.extra_acls = plan.extra.iter().map(words).collect();
        // Changes that forbid come first. If one is refused, nothing more is allowed on that type of resource.
        let mut blocked = BTreeSet::new();
        for (change, acls, permission, forbids) in [
            (Change::Add, &plan.add, AclPermission::Deny, true),
            (Change::Remove, &plan.remove, AclPermission::Allow, true),
            (Change::Add, &plan.add, AclPermission::Allow, false),
            (Change::Remove, &plan.remove, AclPermission::Deny, false),
        ] {
            let mut acls = acls.clone();
            acls.retain(|acl| {
                acl.permission == permission && (forbids || !blocked.contains(&acl.resource))
            });
            for (acl, error) in change
                .apply(&sides.destination, &acls)
                .await
                .map_err(failed)?
            {
                blocked.extend(forbids.then_some(acl.resource));
                access.warnings.push(format!(
                    "the destination refuses the ACL '{}': {error}",
                    words(&acl)
                ));
            }
        }
        Ok(())
    }

    fn plan(&mut self, listings: &Listings) -> Plan {
        let Listings {
            source,
            destination,
            ..
        } = listings;
        let mut plan = Plan::default();
        self.seen.retain(|acl, absences| {
            *absences = if source.contains(acl) {
                0
            } else {
                absences.saturating_add(1)
            };
            destination.contains(acl) && !listings.is_of_promoted(acl)
        });
        for acl in source.iter().filter(|acl| !listings.is_of_promoted(acl)) {
            let missing = (!destination.contains(acl)).then(|| acl.clone());
            if !listings.may_be_fence(acl) {
                self.seen.insert(acl.clone(), 0);
                plan.add.extend(missing);
            } else if !listings.is_noted(acl) {
                plan.withheld.extend(missing);
            }
        }
        for acl in destination.difference(source) {
            match self.seen.get(acl) {
                Some(absences) if *absences >= ABSENCES_MIN => plan.remove.push(acl.clone()),
                Some(_) => {}
                None => plan.extra.push(acl.clone()),
            }
        }
        plan
    }

    /// Takes the changes out of the plan that would lock out an application that has moved.
    /// Operators lock it out of the source, so that it can't go back by mistake.
    fn spare(&mut self, plan: &mut Plan, moved: &BTreeSet<String>) {
        let is_spared = |acl: &&Acl| self.spared.contains(*acl) || may_concern(acl, moved);
        self.spared = plan.restrictions().filter(is_spared).cloned().collect();
        plan.withhold(&self.spared);
    }
}

impl Plan {
    /// Takes out the restrictions that may concern these principals, for this round only.
    /// Returns their number.
    fn postpone(&mut self, principals: &BTreeSet<String>) -> usize {
        let concerned = self
            .restrictions()
            .filter(|acl| may_concern(acl, principals));
        let postponed: BTreeSet<Acl> = concerned.cloned().collect();
        self.withhold(&postponed);
        postponed.len()
    }

    /// Takes out these restrictions, and the changes that would open more without them than the
    /// source has ever allowed.
    fn withhold(&mut self, restrictions: &BTreeSet<Acl>) {
        let scopes = BTreeSet::from_iter(
            restrictions
                .iter()
                .map(|acl| (acl.permission, acl.resource, acl.principal.as_str())),
        );
        let overlaps = |acl: &Acl, wanted: AclPermission| {
            scopes.iter().any(|(permission, resource, principal)| {
                *permission == wanted
                    && *resource == acl.resource
                    && (*principal == acl.principal
                        || [*principal, &acl.principal].contains(&EVERYONE))
            })
        };
        // A new allow needs the deny that limits it.
        self.withheld.extend(self.add.extract_if(.., |acl| {
            restrictions.contains(&*acl)
                || (acl.permission == AclPermission::Allow && overlaps(acl, AclPermission::Deny))
        }));
        // An old deny may limit an allow that stays, or stand in for a deny that is withheld.
        self.extra.extend(self.remove.extract_if(.., |acl| {
            restrictions.contains(&*acl)
                || (acl.permission == AclPermission::Deny
                    && (overlaps(acl, AclPermission::Allow) || overlaps(acl, AclPermission::Deny)))
        }));
    }

    /// The changes that take a permission away.
    fn restrictions(&self) -> impl Iterator<Item = &Acl> {
        let added = self
            .add
            .iter()
            .filter(|acl| acl.permission == AclPermission::Deny);
        let removed = self
            .remove
            .iter()
            .filter(|acl| acl.permission == AclPermission::Allow);
        added.chain(removed)
    }
}

impl Listings {
    /// The principals that the destination allows to use a promoted topic, or one of the groups
    /// that have members there.
    fn moved_principals<'a>(&'a self, groups: impl Iterator<Item = &'a str>) -> BTreeSet<String> {
        let acls = AclIndex::of(self.destination.iter().cloned());
        let promoted = self
            .targets
            .iter()
            .filter(|(_, target)| target.role != Role::Mirror);
        let topics = promoted.map(|(name, _)| acls.on(AclResource::Topic, name));
        let groups = groups.map(|group| acls.on(AclResource::Group, group));
        let mut moved = BTreeSet::new();
        for resource in topics.chain(groups) {
            for operation in [AclOperation::Read, AclOperation::Write] {
                let grants = resource
                    .grants(operation)
                    .filter(|acl| acl.resource != AclResource::Group || names_group_owner(acl));
                moved.extend(grants.map(|acl| acl.principal.clone()));
            }
        }
        moved
    }

    /// The principals that a group with members could show to have moved.
    fn group_owners(&self) -> BTreeSet<String> {
        let grants = self.destination.iter().filter(|acl| names_group_owner(acl));
        grants.map(|acl| acl.principal.clone()).collect()
    }

    fn target(&self, acl: &Acl) -> Option<&MirrorTarget> {
        self.targets.get(&acl.name).filter(|_| names_one_topic(acl))
    }

    /// The source no longer decides about a promoted topic.
    fn is_of_promoted(&self, acl: &Acl) -> bool {
        self.target(acl)
            .is_some_and(|target| target.role != Role::Mirror)
    }

    /// The note can't decide this: a listing may show a fence that was lifted and erased a moment later. But a fence is
    /// recorded before it is set, so a topic whose record has never changed has none.
    fn may_be_fence(&self, acl: &Acl) -> bool {
        let denies_write =
            acl.permission == AclPermission::Deny && acl.operation == AclOperation::Write;
        let is_untouched = self.target(acl).is_some_and(|target| target.revision == 1);
        denies_write && names_one_topic(acl) && acl.host == "*" && !is_untouched
    }

    fn is_noted(&self, acl: &Acl) -> bool {
        let note = self.target(acl).and_then(|target| Note::of(target).ok());
        note.is_some_and(|note| note.fence.contains(&acl.principal))
    }
}

impl Change {
    /// Gives the ACLs that were refused one by one.
    async fn apply(
        self,
        client: &Client,
        acls: &[Acl],
    ) -> Result<Vec<(Acl, ClientError)>, ClientError> {
        let mut refused = Vec::new();
        for acls in acls.chunks(ACLS_AT_ONCE) {
            let (verb, outcomes) = match self {
                Self::Add => ("added", client.create_acls(acls).await?),
                Self::Remove => ("removed", client.delete_acls(acls).await?),
            };
            for (acl, outcome) in acls.iter().zip(outcomes) {
                match outcome {
                    Ok(()) => tracing::info!("{verb} the ACL '{}'", words(acl)),
                    Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
                        return Err(error);
                    }
                    Err(error) => refused.push((acl.clone(), error)),
                }
            }
        }
        Ok(refused)
    }
}

/// Whether a change of the ACL may affect one of these principals.
fn may_concern(acl: &Acl, principals: &BTreeSet<String>) -> bool {
    principals.contains(&acl.principal)
        || (acl.principal == EVERYONE && !principals.is_empty())
        // Any user may have moved, and needs its own groups and transactional ids.
        || principals.contains(EVERYONE)
}

/// Whether the ACL tells whose members a group has. One for all groups or all users doesn't.
fn names_group_owner(acl: &Acl) -> bool {
    acl.resource == AclResource::Group
        && acl.permission == AclPermission::Allow
        && acl.name != "*"
        && acl.principal != EVERYONE
}

fn names_one_topic(acl: &Acl) -> bool {
    acl.resource == AclResource::Topic && acl.pattern == AclPattern::Literal && acl.name != "*"
}

fn words(acl: &Acl) -> String {
    let Acl {
        principal,
        name,
        host,
        ..
    } = acl;
    let permission = acl.permission.name();
    let operation = acl.operation.name();
    let pattern = acl.pattern.name();
    let resource = acl.resource.name();
    format!("{permission} {principal} {operation} on {pattern} {resource} {name} from {host}")
}

#[cfg(test)]
#[path = "acls_test.rs"]
mod tests;
