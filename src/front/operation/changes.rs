//! Writes one line to the node's log and to the audit log for each metadata change that a client
//! has requested.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use corelog_base::PairChange;
use corelog_broker::{AdminRequest, Error, Outcomes};
use corelog_cluster::{
    ConfigChange, ConfigOperation, ConfigResource, ConfigType, Definition, Image, MirrorRequest,
    NodeState, PolicyRequest, QuotaChange, Reassignment, TopicSpec, UserChange, broker_definitions,
};

use super::rights::Rights;
use crate::audit::{Event, Line, Outcome, cut, text};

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
pub struct Changes/*>PendingChangeLog*/<'a> {
    /// The source of the client's identity and of the audit log.
    rights/*>authorizer*/: &'a Rights<'a>,
    /// One description per part of the request.
    sentences/*>descriptions*/: Vec<Sentence>,
}

/// The log text for one metadata change. It takes one line per detail, or one line if it has no
/// details.
pub struct Sentence/*>ChangeDescription*/ {
    /// The start of each line, such as "changed the configs of topic orders".
    start/*>summary*/: String,
    /// The text after the summary on each line, such as "retention.ms=5".
    endings/*>details*/: Vec<String>,
}

impl From<String> for Sentence {
    fn from(summary: String) -> Self {
        let details = Vec::new();
        Self { start: summary, endings: details }
    }
}

impl<'a> Changes<'a> {
    pub fn new(authorizer: &'a Rights<'a>, descriptions: Vec<impl Into<Sentence>>) -> Self {
        let descriptions = descriptions.into_iter().map(Into::into).collect();
        Self { rights: authorizer, sentences: descriptions }
    }

    /// Logs the changes that have succeeded or may still happen. A refused change gets no line. The
    /// outcomes must be in the order of the descriptions.
    pub fn end/*>log_outcomes*/<T>(mut self, outcomes: &Outcomes<T>) {
        let descriptions = std::mem::take(&mut self.sentences);
        for (description, outcome) in descriptions.iter().zip(outcomes) {
            match outcome {
                Ok(_) => self.tell(description, Outcome::Done),
                Err(Error::TimedOut | Error::Stopping) => self.tell(description, Outcome::Unknown),
                Err(_) => {}
            }
        }
    }

    /// Writes all lines of one change.
    fn tell/*>log_change*/(&self, description: &Sentence, outcome: Outcome) {
        if description.endings.is_empty() {
            self.write(&description.start, outcome);
        }
        for detail in &description.endings {
            self.write(&format!("{}: {detail}", description.start), outcome);
        }
    }

    /// Writes one line with the client's identity to the node's log and to the audit log.
    fn write/*>write_line*/(&self, description: &str, outcome: Outcome) {
        let authorizer = self.rights;
        let change = cut(description, CHANGE_BYTES_MAX);
        let prefix = match outcome {
            Outcome::Done => "",
            Outcome::Unknown => "requested, but not confirmed: ",
        };
        tracing::info!(
            principal = text(authorizer.session.principal().as_str()),
            address = %authorizer.session.peer(),
            client_id = text(&authorizer.origin.client(authorizer.session)),
            "{prefix}{}",
            printable(&change)
        );
        authorizer.access.audit().put(|| Line {
            change: Some(change),
            outcome: Some(outcome),
            ..authorizer.line(Event::Change)
        });
    }
}

impl Drop for Changes<'_> {
    fn drop(&mut self) {
        for description in &self.sentences {
            self.tell(description, Outcome::Unknown);
        }
    }
}

/// Escapes unprintable characters, so that a client's text can neither start a log line nor control
/// a terminal.
fn printable/*>escape_unprintable*/(description: &str) -> String {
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
pub(super) fn of_admin/*>describe_request*/(image: &Image, request: &AdminRequest) -> Vec<Sentence> {
    let AdminRequest::AlterConfigs {
        resources,
        replace,
        validate_only: false,
    } = request
    else {
        return single_lines(image, request)
            .into_iter()
            .map(Sentence::from)
            .collect();
    };
    let verb = if *replace { "replaced" } else { "changed" };
    let descriptions = resources.iter().map(|(resource, changes)| Sentence {
        start: format!("{verb} the configs of {}", text(&owner(resource))),
        endings: distinct(changes, |change| &change.name)
            .map(config)
            .collect(),
    });
    descriptions.collect()
}

/// Returns the last entry for each known config, and then up to [`UNKNOWN_CONFIGS_MAX`] unknown
/// ones. So the result is bounded, however long the request is.
fn distinct/*>distinct_configs*/<T>(configs: &[T], name: fn(&T) -> &String) -> impl Iterator<Item = &T> {
    let mut known = BTreeMap::new();
    let mut unknown = Vec::new();
    for config in configs {
        if definition(name(config)).is_some() {
            known.insert(name(config), config);
        } else if unknown.len() < UNKNOWN_CONFIGS_MAX {
            unknown.push(config);
        }
    }
    known.into_values().chain(unknown)
}

/// Returns one log line per part of an admin request other than a change of configs.
fn single_lines/*>describe_single_line_changes*/(image: &Image, request: &AdminRequest) -> Vec<String> {
    match request {
        AdminRequest::CreateTopics {
            topics,
            validate_only: false,
        } => topics.iter().map(created).collect(),
        AdminRequest::DeleteTopics(ids) => each(ids, |id| match image.topic(*id) {
            Some(topic) => format!("deleted topic {}", topic.name),
            None => format!("deleted the topic with the id {id}"),
        }),
        AdminRequest::AddPartitions {
            topics,
            validate_only: false,
        } => each(topics, |new| {
            format!("raised topic {} to {} partitions", new.topic, new.total)
        }),
        AdminRequest::Reassign { partitions, .. } => each(partitions, reassigned),
        AdminRequest::SetCopies(topics) => each(topics, |(topic, count)| {
            format!("set the replication factor of topic {topic} to {count}")
        }),
        AdminRequest::SetNodeState { node, state } => vec![match state {
            NodeState::Active => format!("undrained node {node}"),
            NodeState::Draining => format!("started to drain node {node}"),
            NodeState::Leaving => format!("started to remove node {node}"),
        }],
        AdminRequest::Finalize {
            level,
            validate_only: false,
        } => vec![format!("finalized feature level {level}")],
        AdminRequest::Policy(request) => of_policy(request),
        AdminRequest::Mirror(parts) => each(parts, |part| mirrored(image, part)),
        // All other requests only validate, or come from nodes and never from clients.
        _ => Vec::new(),
    }
}

/// Returns one log line per change of users, ACLs or quotas. No line contains a credential.
fn of_policy/*>describe_policy_request*/(request: &PolicyRequest) -> Vec<String> {
    match request {
        PolicyRequest::AlterUsers(changes) => each(changes, user),
        PolicyRequest::CreateAcls(acls) => each(acls, |acl| format!("created the ACL: {acl}")),
        PolicyRequest::DeleteAcls(acls) => each(acls, |acl| format!("deleted the ACL: {acl}")),
        PolicyRequest::AlterQuotas {
            changes,
            validate_only: false,
        } => each(changes, quota),
        PolicyRequest::SetEntry { new, .. } if new.key == corelog_cluster::ACL_SCOPE_FEATURE => {
            vec![match new.value.as_deref() {
                Some([0]) => "left the enforcement of ACLs to each node's settings".into(),
                _ => "made all nodes enforce ACLs".into(),
            }]
        }
        PolicyRequest::AlterQuotas { .. }
        | PolicyRequest::FirstUser { .. }
        | PolicyRequest::SetEntry { .. } => Vec::new(),
    }
}

fn each/*>describe_each*/<T>(parts: &[T], describe: impl Fn(&T) -> String) -> Vec<String> {
    parts.iter().map(describe).collect()
}

/// Returns the log line for a created topic, with the counts and configs that the client has set.
fn created/*>describe_new_topic*/(topic: &TopicSpec) -> String {
    let mut description = format!("created topic {}", topic.name);
    let counts = [
        ("partitions", topic.partitions),
        ("replicas", topic.replication.into()),
    ];
    for (name, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
        let _ = write!(description, ", {name}={count}");
    }
    for (name, value) in distinct(&topic.configs, |(name, _)| name) {
        let _ = write!(description, ", {name}={}", shown(name, value.as_deref()));
    }
    description
}

/// Returns the log line for the creation of a mirror topic or for a change of mirroring.
fn mirrored/*>describe_mirror_request*/(image: &Image, request: &MirrorRequest) -> String {
    let (summary, target) = match request {
        MirrorRequest::Create(new, target) => (created(new), target),
        MirrorRequest::Pair(change) => return pair_changed(change),
        MirrorRequest::Set(id, target) => {
            let name = image.topic(*id).map(|topic| topic.name.clone());
            let name = name.unwrap_or_else(|| id.to_string());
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
fn pair_changed/*>describe_pair_change*/(change: &PairChange) -> String {
    match change {
        PairChange::SetPattern(stored, _) => {
            format!("stored the mirror pattern {}", text(&stored.pattern))
        }
        PairChange::RemovePattern(stored) => {
            format!("removed the mirror pattern {}", text(&stored.pattern))
        }
        PairChange::Exclude(topic, _) => format!("excluded topic {} from mirroring", text(topic)),
        PairChange::Include(topic) => format!("included topic {} in mirroring", text(topic)),
        PairChange::FollowSettings(update) => {
            let mut description = format!("followed the source of topic {}", text(&update.topic));
            for (name, value) in &update.values {
                description += &format!(", {}={}", text(name), shown(name, Some(value)));
            }
            description
        }
    }
}

/// Returns the name of a config resource for the log, such as "topic orders".
fn owner/*>describe_resource*/(resource: &ConfigResource) -> String {
    match resource {
        ConfigResource::Topic(name) => format!("topic {name}"),
        ConfigResource::Brokers => "all brokers".into(),
        ConfigResource::Broker(node) => format!("broker {node}"),
        ConfigResource::Group(name) => format!("group {name}"),
    }
}

/// Formats the change of one config for the log, such as `retention.ms=5`.
fn config/*>describe_config_change*/(change: &ConfigChange) -> String {
    let name = text(&change.name);
    let value = shown(&change.name, change.value.as_deref());
    match change.operation {
        ConfigOperation::Set => format!("{name}={value}"),
        ConfigOperation::Delete => format!("{name} removed"),
        ConfigOperation::Append => format!("{name}+={value}"),
        ConfigOperation::Subtract => format!("{name}-={value}"),
    }
}

/// Returns a config's normalized value for the log, or `[hidden]` for a password or an unknown
/// config. An unconfirmed request may have a password under any unknown name.
fn shown/*>loggable_value*/(name: &str, value: Option<&str>) -> String {
    let Some(config) = definition(name).filter(|config| config.kind != ConfigType::Password) else {
        return "[hidden]".into();
    };
    // Normalize first. Blanks, leading zeros and repeated elements could push the relevant part
    // beyond the truncation.
    let value = value.unwrap_or_default();
    let normalized = config
        .parse(value)
        .unwrap_or_else(|_| value.trim().to_owned());
    let mut seen = BTreeSet::new();
    let elements = normalized.split(',').filter(|element| seen.insert(*element));
    match config.kind {
        ConfigType::List => text(&elements.collect::<Vec<_>>().join(",")),
        _ => text(&normalized),
    }
}

/// Finds the definition of a topic, group or broker config by its name.
fn definition/*>find_config_definition*/(name: &str) -> Option<&'static Definition> {
    let tables = [
        corelog_cluster::topic_definitions(),
        corelog_cluster::group_definitions(),
        broker_definitions(),
    ];
    tables
        .into_iter()
        .flatten()
        .find(|config| config.name == name)
}

/// Returns the log line for a reassignment that is started or cancelled.
fn reassigned/*>describe_reassignment*/(reassignment: &Reassignment) -> String {
    let partition = format!("{}-{}", reassignment.topic, reassignment.partition.0);
    match &reassignment.nodes {
        Some(nodes) => {
            let nodes = each(nodes, ToString::to_string).join(", ");
            format!("started to reassign partition {partition} to nodes {nodes}")
        }
        None => format!("cancelled the reassignment of partition {partition}"),
    }
}

/// Returns the log line for a change of a user's credentials. It names only the mechanisms.
fn user/*>describe_user_change*/(change: &UserChange) -> String {
    let set = change.set.iter();
    let set = set.map(|credential| format!("{} set", credential.mechanism().name()));
    let deleted = change.delete.iter();
    let deleted = deleted.map(|mechanism| format!("{} removed", mechanism.name()));
    let mechanisms: Vec<String> = set.chain(deleted).collect();
    format!(
        "changed the credentials of user {}: {}",
        change.name,
        mechanisms.join(", ")
    )
}

/// Returns the log line for a change of one entity's quotas.
fn quota/*>describe_quota_change*/(change: &QuotaChange) -> String {
    let values = each(&change.values, |(kind, value)| match value {
        Some(value) => format!("{}={value}", kind.key()),
        None => format!("{} removed", kind.key()),
    });
    format!(
        "changed the quotas of {}: {}",
        change.entity,
        values.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clients_text_stays_one_line_and_unknown_values_are_hidden() {
        let escaped = printable("group \"ä\"\nERROR \u{1b}[2J\u{2028}");
        assert_eq!(escaped, r#"group "ä"\nERROR \u{1b}[2J\u{2028}"#);
        let set = |name: &str| {
            config(&ConfigChange {
                name: name.into(),
                operation: ConfigOperation::Set,
                value: Some("5".into()),
            })
        };
        assert_eq!(set("retention.ms"), "retention.ms=5");
        assert_eq!(set("ssl.key.password"), "ssl.key.password=[hidden]");
    }
}
