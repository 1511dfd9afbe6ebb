//! Writes one line to the node's log and to the audit log for each metadata change that a client
//! has requested.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Write;

use corelog_base::{PairChange, TimestampMs};
use corelog_broker::{AdminRequest, Error, Outcomes};
use corelog_cluster::{
    ConfigChange, ConfigDefinition, ConfigOperation, ConfigResource, ConfigType,
    DIRECTORY_COPY_FEATURE, DirectoryCopies, MetadataImage, MirrorRequest, NodeState,
    PolicyRequest, QuotaChange, Reassignment, TopicSpec, UserChange, broker_definitions,
};

use super::TimeSlice;
use super::authorizer::Authorizer;
use crate::access::{AccessControl, ClientIdentity};
use crate::audit::{AuditEvent, AuditLine, AuditOutcome, audit_text, truncate_text};

/// The length at which the description of a change is truncated.
///
/// No valid change is longer, because its names and values are truncated one by one. So a client
/// can't hide a change behind padding.
const CHANGE_BYTES_MAX: usize = 64 << 10;
/// The maximum number of unknown config names that are logged per resource. Such configs change
/// nothing.
const UNKNOWN_CONFIGS_MAX: usize = 8;

/// Holds the descriptions of metadata changes in flight, and logs them once their outcomes are
/// known.
///
/// A client may close its connection before the response. The changes still happen, so dropping
/// this value logs them as unconfirmed.
pub struct PendingChangeLog<'a> {
    /// The source of the client's identity and of the audit log.
    authorizer: &'a Authorizer<'a>,
    /// The changes that are not logged yet, each with its outcome as far as it is known.
    changes: VecDeque<(ChangeDescription, AuditOutcome)>,
}

/// The log text for one metadata change. It takes one line per detail, or one line if it has no
/// details.
pub struct ChangeDescription {
    /// The start of each line, such as "changed the configs of topic orders".
    summary: String,
    /// The text after the summary on each line, such as "retention.ms=5".
    details: Vec<String>,
}

impl From<String> for ChangeDescription {
    fn from(summary: String) -> Self {
        let details = Vec::new();
        Self { summary, details }
    }
}

impl<'a> PendingChangeLog<'a> {
    pub fn new(
        authorizer: &'a Authorizer<'a>,
        descriptions: Vec<impl Into<ChangeDescription>>,
    ) -> Self {
        let unconfirmed = descriptions.into_iter().map(|each| (each.into(), AuditOutcome::Unknown));
        Self { authorizer, changes: unconfirmed.collect() }
    }

    /// Logs the changes that have succeeded or may still happen. A refused change gets no line. The
    /// outcomes must be in the order of the descriptions.
    pub fn log_outcomes<T>(mut self, outcomes: &Outcomes<T>) {
        self.set_outcomes(outcomes);
        // Dropping writes the lines.
    }

    /// Logs as [`PendingChangeLog::log_outcomes`] does, and lets other tasks run in between. If it
    /// is cancelled, the remaining changes are logged at once.
    pub(super) async fn log_outcomes_in_slices<T>(mut self, outcomes: &Outcomes<T>) {
        self.set_outcomes(outcomes);

        let rt = self.authorizer.broker.runtime();
        let mut time_slice = TimeSlice::begin(rt);
        while let Some((description, outcome)) = self.changes.pop_front() {
            self.log_change(&description, outcome);
            time_slice.yield_if_expired(rt).await;
        }
    }

    /// Records the outcome of each change, and drops those that were refused.
    fn set_outcomes<T>(&mut self, outcomes: &Outcomes<T>) {
        let changes = std::mem::take(&mut self.changes);
        for ((description, _), outcome) in changes.into_iter().zip(outcomes) {
            match outcome {
                Ok(_) => self.changes.push_back((description, AuditOutcome::Done)),
                Err(Error::TimedOut | Error::Stopping) => {
                    self.changes.push_back((description, AuditOutcome::Unknown))
                }
                Err(_) => {}
            }
        }
    }

    /// Writes all lines of one change.
    fn log_change(&self, description: &ChangeDescription, outcome: AuditOutcome) {
        if description.details.is_empty() {
            self.write_line(&description.summary, outcome);
        }
        for detail in &description.details {
            self.write_line(&format!("{}: {detail}", description.summary), outcome);
        }
    }

    /// Writes one line with the client's identity to the node's log and to the audit log.
    fn write_line(&self, description: &str, outcome: AuditOutcome) {
        let authorizer = self.authorizer;
        let client_id = authorizer.origin.client_name(authorizer.session);
        let line = || authorizer.audit_line(AuditEvent::Change);
        let author = ChangeAuthor { client: &authorizer.session.identity(), client_id: &client_id };
        author.log(authorizer.access, description, outcome, line);
    }
}

impl Drop for PendingChangeLog<'_> {
    fn drop(&mut self) {
        for (description, outcome) in &self.changes {
            self.log_change(description, *outcome);
        }
    }
}

/// The client that has requested a change.
struct ChangeAuthor<'a> {
    client: &'a ClientIdentity,
    /// The client's own name, or that of the HTTP service that it has called.
    client_id: &'a str,
}

impl ChangeAuthor<'_> {
    /// Writes one line to the node's log, and one that extends `base_line` to the audit log.
    fn log(
        &self,
        access: &AccessControl,
        description: &str,
        outcome: AuditOutcome,
        base_line: impl FnOnce() -> AuditLine,
    ) {
        let change = truncate_text(description, CHANGE_BYTES_MAX);
        let prefix = match outcome {
            AuditOutcome::Done => "",
            AuditOutcome::Unknown => "requested, but not confirmed: ",
        };

        tracing::info!(
            principal = audit_text(self.client.principal.as_str()),
            address = %self.client.address,
            client_id = audit_text(self.client_id),
            "{prefix}{}",
            escape_unprintable(&change)
        );

        access.audit().record(|| AuditLine {
            change: Some(change),
            outcome: Some(outcome),
            ..base_line()
        });
    }
}

/// Logs a change that the client of an HTTP service has requested. `api` names the service.
pub fn log_http_change(
    access: &AccessControl,
    client: &ClientIdentity,
    api: &'static str,
    description: &str,
    outcome: AuditOutcome,
    now: TimestampMs,
) {
    let line = || client.http_audit_line(now, AuditEvent::Change, api);
    ChangeAuthor { client, client_id: api }.log(access, description, outcome, line);
}

/// Escapes unprintable characters, so that a client's text can neither start a log line nor control
/// a terminal.
fn escape_unprintable(description: &str) -> String {
    let mut escaped = String::new();
    for character in description.chars() {
        match character {
            '"' | '\'' | '\\' => escaped.push(character),
            _ => escaped.extend(character.escape_debug()),
        }
    }
    escaped
}

/// Returns one description per part of an admin request, or none if the request only validates.
pub(super) fn describe_request(
    image: &MetadataImage,
    request: &AdminRequest,
) -> Vec<ChangeDescription> {
    let AdminRequest::AlterConfigs { resources, replace, validate_only: false } = request else {
        return describe_single_line_changes(image, request)
            .into_iter()
            .map(ChangeDescription::from)
            .collect();
    };

    let verb = if *replace { "replaced" } else { "changed" };
    let descriptions = resources.iter().map(|(resource, changes)| ChangeDescription {
        summary: format!("{verb} the configs of {}", audit_text(&describe_resource(resource))),
        details: distinct_configs(changes, |change| &change.name)
            .map(describe_config_change)
            .collect(),
    });
    descriptions.collect()
}

/// Returns the last entry for each known config, and then up to [`UNKNOWN_CONFIGS_MAX`] unknown
/// ones. So the result is bounded, however long the request is.
fn distinct_configs<T>(configs: &[T], name: fn(&T) -> &String) -> impl Iterator<Item = &T> {
    let mut known = BTreeMap::new();
    let mut unknown = Vec::new();
    for config in configs {
        if find_config_definition(name(config)).is_some() {
            known.insert(name(config), config);
        } else if unknown.len() < UNKNOWN_CONFIGS_MAX {
            unknown.push(config);
        }
    }

    known.into_values().chain(unknown)
}

/// Returns one log line per part of an admin request other than a change of configs.
fn describe_single_line_changes(image: &MetadataImage, request: &AdminRequest) -> Vec<String> {
    match request {
        AdminRequest::CreateTopics { topics, validate_only: false } => {
            topics.iter().map(describe_new_topic).collect()
        }
        AdminRequest::DeleteTopics(ids) => describe_each(ids, |id| match image.topic(*id) {
            Some(topic) => format!("deleted topic {}", topic.name),
            None => format!("deleted the topic with the id {id}"),
        }),
        AdminRequest::AddPartitions { topics, validate_only: false } => {
            describe_each(topics, |new| {
                format!("raised topic {} to {} partitions", new.topic, new.total)
            })
        }
        AdminRequest::Reassign { partitions, .. } => {
            describe_each(partitions, describe_reassignment)
        }
        AdminRequest::SetReplicationFactor(topics) => describe_each(topics, |(topic, count)| {
            format!("set the replication factor of topic {topic} to {count}")
        }),
        AdminRequest::SetNodeState { node, state } => vec![match state {
            NodeState::Active => format!("undrained node {node}"),
            NodeState::Draining => format!("started to drain node {node}"),
            NodeState::Leaving => format!("started to remove node {node}"),
        }],
        AdminRequest::FinalizeFeatureLevel { level, validate_only: false } => {
            vec![format!("finalized feature level {level}")]
        }
        AdminRequest::Policy(request) => describe_policy_request(request),
        AdminRequest::Mirror(parts) => {
            describe_each(parts, |part| describe_mirror_request(image, part))
        }
        // All other requests only validate, or come from nodes and never from clients.
        _ => Vec::new(),
    }
}

/// Returns one log line per change of users, ACLs or quotas. No line contains a credential.
fn describe_policy_request(request: &PolicyRequest) -> Vec<String> {
    match request {
        PolicyRequest::AlterUsers(changes) => describe_each(changes, describe_user_change),
        PolicyRequest::CreateAcls(acls) => {
            describe_each(acls, |acl| format!("created the ACL: {acl}"))
        }
        PolicyRequest::DeleteAcls(acls) => {
            describe_each(acls, |acl| format!("deleted the ACL: {acl}"))
        }
        PolicyRequest::AlterQuotas { changes, validate_only: false } => {
            describe_each(changes, describe_quota_change)
        }
        PolicyRequest::SetEntry { new, .. } if new.key == corelog_cluster::ACL_SCOPE_FEATURE => {
            vec![match new.value.as_deref() {
                Some([0]) => "left the enforcement of ACLs to each node's settings".into(),
                _ => "made all nodes enforce ACLs".into(),
            }]
        }
        PolicyRequest::SetEntry { new, .. } if new.key == DIRECTORY_COPY_FEATURE => {
            let copies = new.value.as_deref().and_then(DirectoryCopies::decode).unwrap_or_default();
            let cause = if copies.latest_restored == copies.latest { "restored" } else { "moved" };
            vec![format!("confirmed that the data directory was {cause}")]
        }
        PolicyRequest::AlterQuotas { .. }
        | PolicyRequest::FirstUser { .. }
        | PolicyRequest::SetEntry { .. } => Vec::new(),
    }
}

fn describe_each<T>(parts: &[T], describe: impl Fn(&T) -> String) -> Vec<String> {
    parts.iter().map(describe).collect()
}

/// Returns the log line for a created topic, with the counts and configs that the client has set.
fn describe_new_topic(topic: &TopicSpec) -> String {
    let mut description = format!("created topic {}", topic.name);

    let counts = [("partitions", topic.partitions), ("replicas", topic.replication.into())];
    for (name, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
        let _ = write!(description, ", {name}={count}");
    }

    for (name, value) in distinct_configs(&topic.configs, |(name, _)| name) {
        let _ = write!(description, ", {name}={}", loggable_value(name, value.as_deref()));
    }

    description
}

/// Returns the log line for the creation of a mirror topic or for a change of mirroring.
fn describe_mirror_request(image: &MetadataImage, request: &MirrorRequest) -> String {
    let (summary, target) = match request {
        MirrorRequest::Create(new, target) => (describe_new_topic(new), target),
        MirrorRequest::Pair(change) => return describe_pair_change(change),
        MirrorRequest::Set(id, target) => {
            let name = match image.topic(*id) {
                Some(topic) => topic.name.clone(),
                None => id.to_string(),
            };
            (format!("changed the mirroring of topic {name}"), target)
        }
    };

    let role = target.role.name();
    let source = target.source;
    let reverse = target.reverse;
    format!("{summary}: role={role}, source={source}, reverse={reverse}")
}

/// Returns the log line for a change of mirror patterns, of excluded topics, or of the configs that
/// follow the source.
fn describe_pair_change(change: &PairChange) -> String {
    match change {
        PairChange::SetPattern(stored, _) => {
            format!("stored the mirror pattern {}", audit_text(&stored.pattern))
        }
        PairChange::RemovePattern(stored) => {
            format!("removed the mirror pattern {}", audit_text(&stored.pattern))
        }
        PairChange::Exclude(topic, _) => {
            format!("excluded topic {} from mirroring", audit_text(topic))
        }
        PairChange::Include(topic) => format!("included topic {} in mirroring", audit_text(topic)),
        PairChange::FollowSettings(update) => {
            let mut description =
                format!("followed the source of topic {}", audit_text(&update.topic));
            for (name, value) in &update.values {
                description +=
                    &format!(", {}={}", audit_text(name), loggable_value(name, Some(value)));
            }
            description
        }
    }
}

/// Returns the name of a config resource for the log, such as "topic orders".
fn describe_resource(resource: &ConfigResource) -> String {
    match resource {
        ConfigResource::Topic(name) => format!("topic {name}"),
        ConfigResource::Brokers => "all brokers".into(),
        ConfigResource::Broker(node) => format!("broker {node}"),
        ConfigResource::Group(name) => format!("group {name}"),
    }
}

/// Formats the change of one config for the log, such as `retention.ms=5`.
fn describe_config_change(change: &ConfigChange) -> String {
    let name = audit_text(&change.name);
    let value = loggable_value(&change.name, change.value.as_deref());
    match change.operation {
        ConfigOperation::Set => format!("{name}={value}"),
        ConfigOperation::Delete => format!("{name} removed"),
        ConfigOperation::Append => format!("{name}+={value}"),
        ConfigOperation::Subtract => format!("{name}-={value}"),
    }
}

/// Returns a config's normalized value for the log, or `[hidden]` for a password or an unknown
/// config. An unconfirmed request may have a password under any unknown name.
fn loggable_value(name: &str, value: Option<&str>) -> String {
    let config = match find_config_definition(name) {
        Some(config) if config.kind != ConfigType::Password => config,
        _ => return "[hidden]".into(),
    };

    // Normalize first. Blanks, leading zeros and repeated elements could push the relevant part
    // beyond the truncation.
    let value = value.unwrap_or_default();
    let normalized = config.parse(value).unwrap_or_else(|_| value.trim().to_owned());

    if config.kind != ConfigType::List {
        return audit_text(&normalized);
    }

    let mut seen = BTreeSet::new();
    let elements: Vec<&str> =
        normalized.split(',').filter(|element| seen.insert(*element)).collect();
    audit_text(&elements.join(","))
}

/// Finds the definition of a topic, group or broker config by its name.
fn find_config_definition(name: &str) -> Option<&'static ConfigDefinition> {
    let tables = [
        corelog_cluster::topic_definitions(),
        corelog_cluster::group_definitions(),
        broker_definitions(),
    ];
    tables.into_iter().flatten().find(|config| config.name == name)
}

/// Returns the log line for a reassignment that is started or cancelled.
fn describe_reassignment(reassignment: &Reassignment) -> String {
    let partition = format!("{}-{}", reassignment.topic, reassignment.partition.0);
    match &reassignment.nodes {
        Some(nodes) => {
            let nodes = describe_each(nodes, ToString::to_string).join(", ");
            format!("started to reassign partition {partition} to nodes {nodes}")
        }
        None => format!("cancelled the reassignment of partition {partition}"),
    }
}

/// Returns the log line for a change of a user's credentials. It names only the mechanisms.
fn describe_user_change(change: &UserChange) -> String {
    let set = change.set.iter().map(|credential| format!("{} set", credential.mechanism().name()));
    let deleted = change.delete.iter().map(|mechanism| format!("{} removed", mechanism.name()));
    let mechanisms: Vec<String> = set.chain(deleted).collect();

    format!("changed the credentials of user {}: {}", change.name, mechanisms.join(", "))
}

/// Returns the log line for a change of one entity's quotas.
fn describe_quota_change(change: &QuotaChange) -> String {
    let values = describe_each(&change.values, |(kind, value)| match value {
        Some(value) => format!("{}={value}", kind.key()),
        None => format!("{} removed", kind.key()),
    });
    format!("changed the quotas of {}: {}", change.entity, values.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clients_text_stays_one_line_and_unknown_values_are_hidden() {
        let escaped = escape_unprintable("group \"ä\"\nERROR \u{1b}[2J\u{2028}");
        assert_eq!(escaped, r#"group "ä"\nERROR \u{1b}[2J\u{2028}"#);

        let set = |name: &str| {
            describe_config_change(&ConfigChange {
                name: name.into(),
                operation: ConfigOperation::Set,
                value: Some("5".into()),
            })
        };
        assert_eq!(set("retention.ms"), "retention.ms=5");
        assert_eq!(set("ssl.key.password"), "ssl.key.password=[hidden]");
    }
}
