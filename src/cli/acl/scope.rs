//! Translates the flags of `corelog acl`, such as `--read` and `--admin`, into ACLs.

use std::collections::BTreeSet;

use clap::Args;
use corelog_client::{Acl, AclOperation, AclPattern, AclPermission, AclResource};
use corelog_schema::topic_of;

use crate::output::error::CommandError;
use crate::values::names::split_names;

/// The name that Kafka's ACLs use for the cluster resource.
const CLUSTER_RESOURCE_NAME: &str = "kafka-cluster";

/// The flags that select the resources and operations to allow or deny. Each may be repeated.
#[derive(Args, Default, PartialEq)]
pub(crate) struct AclScopeArgs {
    /// Consume these topics, separated by commas. 'orders-*' matches a prefix, and '*' matches all
    /// topics.
    #[arg(long, value_name = "TOPIC", value_delimiter = ',', value_parser = parse_topic_pattern)]
    read: Vec<NamePattern>,
    /// Produce to these topics.
    #[arg(long, value_name = "TOPIC", value_delimiter = ',', value_parser = parse_topic_pattern)]
    write: Vec<NamePattern>,
    /// Create, change, trim and delete these topics.
    #[arg(long, value_name = "TOPIC", value_delimiter = ',', value_parser = parse_topic_pattern)]
    manage: Vec<NamePattern>,
    /// Join these groups, and commit their offsets. Commas and '*' work as for topics, and '\,' is
    /// a comma within a name.
    #[arg(long, value_name = "GROUP", value_parser = parse_name_patterns)]
    group: Vec<NamePatterns>,
    /// Run transactions with these transactional ids, which are written like groups.
    #[arg(long, alias = "txn", value_name = "ID", value_parser = parse_name_patterns)]
    transactional_id: Vec<NamePatterns>,
    /// See the cluster, its health, and all topics, groups and settings, but no records.
    #[arg(long)]
    monitor: bool,
    /// Do everything, including managing users and ACLs.
    #[arg(long)]
    admin: bool,
    /// Individual Kafka operations, such as describe or alter-configs. They apply to --topic,
    /// --subject, --group, --transactional-id and --cluster.
    #[arg(long, value_name = "OPERATION", value_delimiter = ',', value_parser = parse_operation, conflicts_with_all = ["read", "write", "manage", "monitor", "admin"])]
    operation: Vec<AclOperation>,
    /// With --operation: these topics.
    #[arg(long, value_name = "TOPIC", value_delimiter = ',', value_parser = parse_topic_pattern, requires = "operation")]
    topic: Vec<NamePattern>,
    /// With --operation: the topic whose ACLs apply to this subject of the schema registry. The
    /// name is taken as it is, and may have any characters.
    #[arg(long, value_name = "SUBJECT", value_parser = parse_subject, requires = "operation")]
    subject: Vec<NamePattern>,
    /// With --operation: the cluster.
    #[arg(long, requires = "operation")]
    cluster: bool,
}

/// A resource name in an ACL, and whether it matches literally or as a prefix.
#[derive(Clone, PartialEq, Debug)]
struct NamePattern(AclPattern, String);

/// The patterns in one value of a flag.
type NamePatterns = Vec<NamePattern>;

/// Parses a list of names or patterns that may have escaped commas.
fn parse_name_patterns(text: &str) -> Result<NamePatterns, String> {
    let names = split_names(text);
    names.iter().map(|name| parse_name_pattern(name)).collect()
}

/// Parses `NAME`, `PREFIX*` or `*`.
fn parse_name_pattern(text: &str) -> Result<NamePattern, String> {
    match text.strip_suffix('*') {
        _ if text.is_empty() => Err("the name must not be empty: use '*' for all".to_owned()),
        Some("") => Ok(literal_pattern("*")),
        Some(prefix) if !prefix.contains('*') => {
            Ok(NamePattern(AclPattern::Prefixed, prefix.to_owned()))
        }
        None if !text.contains('*') => Ok(literal_pattern(text)),
        _ => Err("'*' is only allowed at the end, as in 'orders-*'".to_owned()),
    }
}

/// Parses a topic name or pattern. Rejects characters that neither a topic nor a usual subject has,
/// because such an ACL would silently match nothing. Subjects have paths and contexts.
fn parse_topic_pattern(text: &str) -> Result<NamePattern, String> {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || "._-*/:".contains(c);
    if text.trim().chars().all(is_legal) {
        parse_name_pattern(text.trim())
    } else {
        Err(
            "a topic name consists of ASCII letters, digits, '.', '_' and '-'; a pattern ends with '*'. \
             A subject of the schema registry with other characters needs --operation and --subject"
                .to_owned(),
        )
    }
}

/// Returns the name of the topic whose ACLs apply to a subject.
fn parse_subject(text: &str) -> Result<NamePattern, String> {
    match topic_of(text.trim_start_matches(":.:")) {
        "" | "*" => Err("name one subject, or use --topic '*' for all".to_owned()),
        topic => Ok(literal_pattern(topic)),
    }
}

fn literal_pattern(name: &str) -> NamePattern {
    NamePattern(AclPattern::Literal, name.to_owned())
}

/// Parses an operation such as `describe-configs`. Also accepts Kafka's spellings,
/// `DescribeConfigs` and `DESCRIBE_CONFIGS`.
fn parse_operation(text: &str) -> Result<AclOperation, String> {
    let normalize = |text: &str| text.replace(['-', '_'], "").to_ascii_lowercase();
    let operations = AclOperation::ALL.iter().copied();
    operations.clone().find(|candidate| normalize(candidate.name()) == normalize(text)).ok_or_else(
        || {
            let names: Vec<&str> = operations.map(AclOperation::name).collect();
            format!("the operations are {}", names.join(", "))
        },
    )
}

impl AclScopeArgs {
    /// Returns whether none of the flags was given.
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether the flags cover reading topics, but no group. A consumer that has no group
    /// can read only partitions that it assigns to itself.
    pub(crate) fn reads_without_group(&self) -> bool {
        !self.read.is_empty() && self.group.is_empty() && !self.admin
    }

    /// Expands the flags into one ACL per resource and operation, for any host.
    ///
    /// # Errors
    /// If the flags select no ACL.
    pub(crate) fn to_acls(
        &self,
        principal: &str,
        permission: AclPermission,
    ) -> Result<BTreeSet<Acl>, CommandError> {
        use AclOperation::{Alter, AlterConfigs, Create, Delete, Read, Write};
        use AclResource::{Cluster, Group, Topic, TransactionalId};

        let mut acls = BTreeSet::new();
        let mut add = |resource, names: &[NamePattern], operations: &[AclOperation]| {
            for NamePattern(pattern, name) in names {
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
        let operations_or = |default| {
            if self.operation.is_empty() { vec![default] } else { self.operation.clone() }
        };

        add(Topic, &self.read, &[Read]);
        add(Topic, &self.write, &[Write]);
        add(Topic, &self.manage, &[Create, Delete, Alter, AlterConfigs]);
        add(Topic, &self.topic, &self.operation);
        add(Topic, &self.subject, &self.operation);
        add(Group, &self.group.concat(), &operations_or(Read));
        add(TransactionalId, &self.transactional_id.concat(), &operations_or(Write));

        if self.cluster {
            add(Cluster, &[literal_pattern(CLUSTER_RESOURCE_NAME)], &self.operation);
        }

        for (resource, name) in
            [(Topic, "*"), (Group, "*"), (TransactionalId, "*"), (Cluster, CLUSTER_RESOURCE_NAME)]
        {
            let operations = self.role_operations(resource);
            add(resource, &[literal_pattern(name)], operations);
        }

        match (acls.is_empty(), self.operation.is_empty()) {
            (false, _) => Ok(acls),
            (true, true) => Err(CommandError::usage(
                "name a permission: --read TOPIC, --write TOPIC, --manage TOPIC, --group GROUP, --transactional-id ID, \
                 --monitor or --admin",
            )),
            (true, false) => Err(CommandError::usage(
                "--operation needs --topic, --subject, --group, --transactional-id or --cluster",
            )),
        }
    }

    /// Returns the operations that `--admin` or `--monitor` selects on all resources of a type.
    fn role_operations(&self, resource: AclResource) -> &'static [AclOperation] {
        use AclOperation::{All, Describe, DescribeConfigs};
        match (self.admin, self.monitor) {
            (true, _) => &[All],
            (false, true) if resource == AclResource::TransactionalId => &[Describe],
            (false, true) => &[Describe, DescribeConfigs],
            (false, false) => &[],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_operations_as_people_write_them() {
        assert_eq!(parse_topic_pattern("*"), Ok(literal_pattern("*")));
        assert_eq!(parse_topic_pattern(" a.b"), Ok(literal_pattern("a.b")));
        assert_eq!(
            parse_topic_pattern("a-*"),
            Ok(NamePattern(AclPattern::Prefixed, "a-".to_owned()))
        );
        for invalid in ["", "*a", "a*b*", "**", "'a-*'", "a b", "^a.+"] {
            assert!(parse_topic_pattern(invalid).is_err(), "{invalid}");
        }

        for text in ["describe-configs", "DescribeConfigs", "DESCRIBE_CONFIGS"] {
            assert_eq!(parse_operation(text), Ok(AclOperation::DescribeConfigs));
        }
    }
}
