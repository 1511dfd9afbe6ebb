//! The ACLs that the flags of `corelog acl` stand for.

use std::collections::BTreeSet;

use clap::Args;
use corelog_client::{Acl, AclOperation, AclPattern, AclPermission, AclResource};

use super::common::Failure;

const CLUSTER: &str = "kafka-cluster";

/// What is allowed or denied. Each flag may be repeated.
#[derive(Args, Default, PartialEq)]
pub(crate) struct Scope {
    /// Consume these topics. 'orders-*' is all that begin so, and '*' is all. Commas separate several.
    #[arg(long, value_name = "TOPIC", value_delimiter = ',', value_parser = topic)]
    read: Vec<Name>,
    /// Produce to these topics.
    #[arg(long, value_name = "TOPIC", value_delimiter = ',', value_parser = topic)]
    write: Vec<Name>,
    /// Create, change, trim and delete these topics.
    #[arg(long, value_name = "TOPIC", value_delimiter = ',', value_parser = topic)]
    manage: Vec<Name>,
    /// Be a member of this group, and commit its offsets. It takes '*' as topics do.
    #[arg(long, value_name = "GROUP", value_parser = name)]
    group: Vec<Name>,
    /// Write transactions under this id. It takes '*' as topics do.
    #[arg(long, alias = "txn", value_name = "ID", value_parser = name)]
    transactional_id: Vec<Name>,
    /// See the cluster, its health, and all topics, groups and settings, but no records.
    #[arg(long)]
    monitor: bool,
    /// Do everything, also manage users and ACLs.
    #[arg(long)]
    admin: bool,
    /// Exactly these of Kafka's operations, such as describe or alter-configs, on --topic, --group,
    /// --transactional-id and --cluster.
    #[arg(long, value_name = "OPERATION", value_delimiter = ',', value_parser = operation, conflicts_with_all = ["read", "write", "manage", "monitor", "admin"])]
    operation: Vec<AclOperation>,
    /// With --operation: these topics.
    #[arg(long, value_name = "TOPIC", value_delimiter = ',', value_parser = topic, requires = "operation")]
    topic: Vec<Name>,
    /// With --operation: the cluster.
    #[arg(long, requires = "operation")]
    cluster: bool,
}

#[derive(Clone, PartialEq, Debug)]
struct Name(AclPattern, String);

fn name(text: &str) -> Result<Name, String> {
    match text.strip_suffix('*') {
        _ if text.is_empty() => Err("a name is not empty: '*' stands for all".to_owned()),
        Some("") => Ok(literal("*")),
        Some(prefix) if !prefix.contains('*') => Ok(Name(AclPattern::Prefixed, prefix.to_owned())),
        None if !text.contains('*') => Ok(literal(text)),
        _ => Err("'*' can only stand at the end, as in 'orders-*'".to_owned()),
    }
}

/// An ACL for a name that no topic can have would do nothing, and say nothing.
fn topic(text: &str) -> Result<Name, String> {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || "._-*".contains(c);
    if text.trim().chars().all(is_legal) {
        name(text.trim())
    } else {
        Err(
            "a topic's name has ASCII letters, digits, '.', '_' and '-', and here may end with '*'"
                .to_owned(),
        )
    }
}

fn literal(name: &str) -> Name {
    Name(AclPattern::Literal, name.to_owned())
}

/// Also in Kafka's spellings, `DescribeConfigs` and `DESCRIBE_CONFIGS`.
fn operation(text: &str) -> Result<AclOperation, String> {
    let bare = |text: &str| text.replace(['-', '_'], "").to_ascii_lowercase();
    let all = AclOperation::ALL.iter().copied();
    all.clone()
        .find(|known| bare(known.name()) == bare(text))
        .ok_or_else(|| {
            let names: Vec<&str> = all.map(AclOperation::name).collect();
            format!("the operations are {}", names.join(", "))
        })
}

impl Scope {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// A consumer that has no group can read only partitions that it assigns to itself.
    pub(crate) fn reads_without_group(&self) -> bool {
        !self.read.is_empty() && self.group.is_empty() && !self.admin
    }

    /// One ACL for each resource and operation, from any host.
    pub(crate) fn acls(
        &self,
        principal: &str,
        permission: AclPermission,
    ) -> Result<BTreeSet<Acl>, Failure> {
        use AclOperation::{
            All, Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write,
        };
        use AclResource::{Cluster, Group, Topic, TransactionalId};
        let mut acls = BTreeSet::new();
        let mut add = |resource, names: &[Name], operations: &[AclOperation]| {
            for Name(pattern, name) in names {
                acls.extend(operations.iter().map(|operation| Acl {
                    principal: principal.to_owned(),
                    permission,
                    resource,
                    name: name.clone(),
                    pattern: *pattern,
                    operation: *operation,
                    host: "*".to_owned(),
                }));
            }
        };
        let named_or = |usual| {
            if self.operation.is_empty() {
                vec![usual]
            } else {
                self.operation.clone()
            }
        };
        add(Topic, &self.read, &[Read]);
        add(Topic, &self.write, &[Write]);
        add(Topic, &self.manage, &[Create, Delete, Alter, AlterConfigs]);
        add(Topic, &self.topic, &self.operation);
        add(Group, &self.group, &named_or(Read));
        add(TransactionalId, &self.transactional_id, &named_or(Write));
        if self.cluster {
            add(Cluster, &[literal(CLUSTER)], &self.operation);
        }
        for (resource, name) in [
            (Topic, "*"),
            (Group, "*"),
            (TransactionalId, "*"),
            (Cluster, CLUSTER),
        ] {
            let operations: &[AclOperation] = match (self.admin, self.monitor) {
                (true, _) => &[All],
                (false, true) if resource == TransactionalId => &[Describe],
                (false, true) => &[Describe, DescribeConfigs],
                (false, false) => &[],
            };
            add(resource, &[literal(name)], operations);
        }
        match (acls.is_empty(), self.operation.is_empty()) {
            (false, _) => Ok(acls),
            (true, true) => Err(Failure::usage(
                "say what: --read TOPIC, --write TOPIC, --manage TOPIC, --group GROUP, --transactional-id ID, \
                 --monitor or --admin",
            )),
            (true, false) => Err(Failure::usage(
                "--operation needs --topic, --group, --transactional-id or --cluster",
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_operations_as_people_write_them() {
        assert_eq!(topic("*"), Ok(literal("*")));
        assert_eq!(topic(" a.b"), Ok(literal("a.b")));
        assert_eq!(
            topic("a-*"),
            Ok(Name(AclPattern::Prefixed, "a-".to_owned()))
        );
        for wrong in ["", "*a", "a*b*", "**", "'a-*'", "a b", "^a.+"] {
            assert!(topic(wrong).is_err(), "{wrong}");
        }
        for text in ["describe-configs", "DescribeConfigs", "DESCRIBE_CONFIGS"] {
            assert_eq!(operation(text), Ok(AclOperation::DescribeConfigs));
        }
    }
}
