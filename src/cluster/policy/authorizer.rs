//! All ACLs, and what they decide. The rules are those of Kafka's `StandardAuthorizer`.
//!
//! ACLs are kept by principal, and each principal's are sorted by resource. So a decision looks at two principals, the
//! requester and `User:*`, and finds the ACLs of a resource by binary searches. It allocates nothing.

use core::net::IpAddr;
use std::collections::BTreeMap;
use std::sync::Arc;

use corelog_base::Principal;

use super::acl::{Acl, AclFilter, Hosts, WILDCARD};
use crate::acl_terms::{AclOperation, PatternType, Permission, ResourceType};
use crate::{Error, Kind};

/// A snapshot of the metadata is one entry of its log, so the number of ACLs and the sum of their texts are bounded.
const ACLS_MAX: usize = 50_000;
const TEXT_BYTES_MAX: usize = 4 << 20;

const EVERYBODY: &str = "User:*";

/// A clone shares the ACLs of each principal.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Acls {
    by_principal: BTreeMap<Arc<str>, Arc<Vec<Arc<Rule>>>>,
    count: usize,
    text_bytes: usize,
    pub(super) revision: u64,
}

/// A client that asks for something.
#[derive(Clone, Copy, Debug)]
pub struct Requester<'a> {
    pub principal: &'a Principal,
    pub address: IpAddr,
}

/// With the ACL that has decided.
#[must_use]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decision<'a> {
    Allowed(&'a Acl),
    Denied(&'a Acl),
    /// No ACL applies, so the request is refused.
    NoAcl,
}

#[derive(PartialEq, Eq, Debug)]
struct Rule {
    acl: Acl,
    hosts: Hosts,
}

impl<'a> Decision<'a> {
    pub fn is_allowed(self) -> bool {
        matches!(self, Self::Allowed(_))
    }

    pub fn acl(self) -> Option<&'a Acl> {
        match self {
            Self::Allowed(acl) | Self::Denied(acl) => Some(acl),
            Self::NoAcl => None,
        }
    }
}

impl Acls {
    /// Any ACL that denies wins. Otherwise an ACL must allow the operation, or one that implies it.
    pub fn authorize(
        &self,
        who: Requester<'_>,
        operation: AclOperation,
        resource_type: ResourceType,
        name: &str,
    ) -> Decision<'_> {
        let rules = self
            .rules_for(who, resource_type)
            .flat_map(|[literal, prefixed]| {
                let literal = named(literal, name).iter().chain(named(literal, WILDCARD));
                literal.chain(prefixes(prefixed, name))
            });
        decide(rules, who, operation)
    }

    /// Whether there is a name, of an existing resource or not, for which the operation is allowed.
    pub fn authorize_any(
        &self,
        who: Requester<'_>,
        operation: AclOperation,
        resource_type: ResourceType,
    ) -> Decision<'_> {
        let allowing = self.rules_for(who, resource_type).flatten().flatten();
        let allowing = allowing.filter(|rule| rule.acl.permission == Permission::Allow);
        let mut decision = Decision::NoAcl;
        for rule in allowing.filter(|rule| rule.applies(who, operation)) {
            let name = rule.acl.name.as_str();
            // Only a prefix or the wildcard can deny all the names that a prefix or the wildcard allows.
            let (exact, start) = match rule.acl.pattern_type {
                PatternType::Literal if name == WILDCARD => ("", ""),
                PatternType::Literal => (name, name),
                PatternType::Prefixed => ("", name),
            };
            let around = self
                .rules_for(who, resource_type)
                .flat_map(|[literal, prefixed]| {
                    let literal = named(literal, exact).iter().chain(named(literal, WILDCARD));
                    literal.chain(prefixes(prefixed, start))
                });
            match decide(around, who, operation) {
                denied @ Decision::Denied(_) => decision = denied,
                _ => return Decision::Allowed(&rule.acl),
            }
        }
        decision
    }

    /// By principal, then by resource.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        let rules = self.by_principal.values().flat_map(|rules| rules.iter());
        rules.map(|rule| &rule.acl)
    }

    pub fn matching(&self, filter: &AclFilter<'_>) -> Vec<&Acl> {
        let matches = |acl: &&Acl| filter.matches(acl);
        let Some(principal) = filter.principal else {
            return self.iter().filter(matches).collect();
        };
        let own = self.rules_of(principal).iter();
        own.map(|rule| &rule.acl).filter(matches).collect()
    }

    pub fn contains(&self, acl: &Acl) -> bool {
        place(self.rules_of(&acl.principal), acl).is_ok()
    }

    pub fn len(&self) -> usize {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// About what all ACLs take in a message.
    pub fn bytes(&self) -> usize {
        self.text_bytes + self.count * 16
    }

    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Refuses one more ACL if the cluster has as many as it may.
    pub(super) fn check_space(&self, acl: &Acl) -> Result<(), Error> {
        if self.count < ACLS_MAX && self.text_bytes + acl.text_bytes() <= TEXT_BYTES_MAX {
            return Ok(());
        }
        let why = format!(
            "a cluster has at most {ACLS_MAX} ACLs, with {} MiB of names: delete some, or replace many by one \
             with a prefix",
            TEXT_BYTES_MAX >> 20
        );
        Err(Error::new(Kind::PolicyViolation, why))
    }

    pub(super) fn insert(&mut self, acl: &Acl) {
        let rules = self.by_principal.entry(acl.principal.as_str().into());
        let rules = Arc::make_mut(rules.or_default());
        if let Err(at) = place(rules, acl) {
            let (acl, hosts) = (acl.clone(), Hosts::of(&acl.host));
            self.count += 1;
            self.text_bytes += acl.text_bytes();
            rules.insert(at, Arc::new(Rule { acl, hosts }));
        }
    }

    pub(super) fn remove(&mut self, acl: &Acl) {
        let Some(rules) = self.by_principal.get_mut(acl.principal.as_str()) else {
            return;
        };
        if let Ok(at) = place(rules, acl) {
            Arc::make_mut(rules).remove(at);
            self.count -= 1;
            self.text_bytes -= acl.text_bytes();
        }
        if rules.is_empty() {
            self.by_principal.remove(acl.principal.as_str());
        }
    }

    fn rules_of(&self, principal: &str) -> &[Arc<Rule>] {
        self.by_principal.get(principal).map_or(&[], |rules| rules)
    }

    /// The literal and the prefixed rules about one type of resource: the requester's, then everybody's.
    fn rules_for(
        &self,
        who: Requester<'_>,
        resource_type: ResourceType,
    ) -> std::array::IntoIter<[&[Arc<Rule>]; 2], 2> {
        let of = |principal| {
            let rules = self.rules_of(principal);
            let rules = &rules[rules.partition_point(|r| r.acl.resource_type < resource_type)..];
            let rules = &rules[..rules.partition_point(|r| r.acl.resource_type == resource_type)];
            let literals = rules.partition_point(|r| r.acl.pattern_type == PatternType::Literal);
            [&rules[..literals], &rules[literals..]]
        };
        [of(who.principal.as_str()), of(EVERYBODY)].into_iter()
    }
}

impl Rule {
    fn applies(&self, who: Requester<'_>, operation: AclOperation) -> bool {
        let own = self.acl.operation;
        let is_implied = self.acl.permission == Permission::Allow && own.implies(operation);
        (own == operation || own == AclOperation::All || is_implied)
            && self.hosts.contains(who.address)
    }
}

fn decide<'a>(
    rules: impl Iterator<Item = &'a Arc<Rule>>,
    who: Requester<'_>,
    operation: AclOperation,
) -> Decision<'a> {
    let mut allowing = None;
    for rule in rules.filter(|rule| rule.applies(who, operation)) {
        match rule.acl.permission {
            Permission::Deny => return Decision::Denied(&rule.acl),
            Permission::Allow => allowing = allowing.or(Some(&rule.acl)),
        }
    }
    allowing.map_or(Decision::NoAcl, Decision::Allowed)
}

fn place(rules: &[Arc<Rule>], acl: &Acl) -> Result<usize, usize> {
    rules.binary_search_by(|rule| rule.acl.cmp(acl))
}

/// Of rules that are sorted by name, those with this name.
fn named<'a>(rules: &'a [Arc<Rule>], name: &str) -> &'a [Arc<Rule>] {
    let rules = &rules[rules.partition_point(|rule| rule.acl.name.as_str() < name)..];
    &rules[..rules.partition_point(|rule| rule.acl.name == name)]
}

/// Of rules that are sorted by name, those whose names are prefixes of `name`, the longest first.
///
/// Every prefix of `orders-eu` sorts at or before it. If the last rule there is `orders-ch`, no prefix longer than the
/// common `orders-` is left, so the search goes on from there. Each step shortens the name or yields a rule.
fn prefixes<'a>(mut rules: &'a [Arc<Rule>], name: &str) -> impl Iterator<Item = &'a Arc<Rule>> {
    let mut name = name.as_bytes();
    std::iter::from_fn(move || {
        loop {
            let end = rules.partition_point(|rule| rule.acl.name.as_bytes() <= name);
            let (last, before) = rules[..end].split_last()?;
            rules = before;
            let own = last.acl.name.as_bytes();
            let common = own.iter().zip(name).take_while(|(a, b)| a == b).count();
            name = &name[..common];
            if common == own.len() {
                return Some(last);
            }
        }
    })
}

#[cfg(test)]
#[path = "authorizer_test.rs"]
mod tests;
