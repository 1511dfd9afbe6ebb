//! One line for each change of the metadata that a client has asked for: in the node's log, and in the audit log.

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

/// No valid change is longer, because its names and values are cut one by one. So padding hides nothing.
const CHANGE_BYTES_MAX: usize = 64 << 10;
/// Of one resource, so many configs are named that don't exist. They change nothing.
const UNKNOWN_CONFIGS_MAX: usize = 8;

/// Changes that are on their way to the controller, one sentence per part of the request.
///
/// A client may close its connection before the answer. The change happens all the same, so a drop writes the lines too.
pub struct Changes<'a> {
    rights: &'a Rights<'a>,
    sentences: Vec<Sentence>,
}

/// It takes one line per ending, or one line if it has none.
pub struct Sentence {
    start: String,
    endings: Vec<String>,
}

impl From<String> for Sentence {
    fn from(start: String) -> Self {
        let endings = Vec::new();
        Self { start, endings }
    }
}

impl<'a> Changes<'a> {
    pub fn new(rights: &'a Rights<'a>, sentences: Vec<impl Into<Sentence>>) -> Self {
        let sentences = sentences.into_iter().map(Into::into).collect();
        Self { rights, sentences }
    }

    /// The outcomes are in the order of the sentences. A part that was refused has changed nothing, and gets no line.
    pub fn end<T>(mut self, outcomes: &Outcomes<T>) {
        let sentences = std::mem::take(&mut self.sentences);
        for (sentence, outcome) in sentences.iter().zip(outcomes) {
            match outcome {
                Ok(_) => self.tell(sentence, Outcome::Done),
                Err(Error::TimedOut | Error::Stopping) => self.tell(sentence, Outcome::Unknown),
                Err(_) => {}
            }
        }
    }

    fn tell(&self, sentence: &Sentence, outcome: Outcome) {
        if sentence.endings.is_empty() {
            self.write(&sentence.start, outcome);
        }
        for ending in &sentence.endings {
            self.write(&format!("{}: {ending}", sentence.start), outcome);
        }
    }

    fn write(&self, sentence: &str, outcome: Outcome) {
        let rights = self.rights;
        let change = cut(sentence, CHANGE_BYTES_MAX);
        let doubt = match outcome {
            Outcome::Done => "",
            Outcome::Unknown => "asked for, and not confirmed: ",
        };
        tracing::info!(
            principal = text(rights.session.principal().as_str()),
            address = %rights.session.peer(),
            client_id = text(&rights.origin.client(rights.session)),
            "{doubt}{}",
            printable(&change)
        );
        rights.access.audit().put(|| Line {
            change: Some(change),
            outcome: Some(outcome),
            ..rights.line(Event::Change)
        });
    }
}

impl Drop for Changes<'_> {
    fn drop(&mut self) {
        for sentence in &self.sentences {
            self.tell(sentence, Outcome::Unknown);
        }
    }
}

/// A client's text can neither start a line of the log nor steer a terminal.
fn printable(sentence: &str) -> String {
    let mut shown = String::new();
    for character in sentence.chars() {
        match character {
            '"' | '\'' | '\\' => shown.push(character),
            _ => shown.extend(character.escape_debug()),
        }
    }
    shown
}

/// There are none for a request that only validates.
pub(super) fn of_admin(image: &Image, request: &AdminRequest) -> Vec<Sentence> {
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
    let sentences = resources.iter().map(|(resource, changes)| Sentence {
        start: format!("{verb} the configs of {}", text(&owner(resource))),
        endings: distinct(changes, |change| &change.name)
            .map(config)
            .collect(),
    });
    sentences.collect()
}

/// The last change of each config. Their number is bounded, however long the request is.
fn distinct<T>(configs: &[T], name: fn(&T) -> &String) -> impl Iterator<Item = &T> {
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

fn single_lines(image: &Image, request: &AdminRequest) -> Vec<String> {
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
        // Nodes ask for all others, never clients.
        _ => Vec::new(),
    }
}

/// No sentence has a credential.
fn of_policy(request: &PolicyRequest) -> Vec<String> {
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

fn each<T>(parts: &[T], sentence: impl Fn(&T) -> String) -> Vec<String> {
    parts.iter().map(sentence).collect()
}

fn created(topic: &TopicSpec) -> String {
    let mut sentence = format!("created topic {}", topic.name);
    let counts = [
        ("partitions", topic.partitions),
        ("replicas", topic.replication.into()),
    ];
    for (name, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
        let _ = write!(sentence, ", {name}={count}");
    }
    for (name, value) in distinct(&topic.configs, |(name, _)| name) {
        let _ = write!(sentence, ", {name}={}", shown(name, value.as_deref()));
    }
    sentence
}

fn mirrored(image: &Image, request: &MirrorRequest) -> String {
    let (start, target) = match request {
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
    format!("{start}: role={role}, source={source}, reverse={reverse}")
}

fn pair_changed(change: &PairChange) -> String {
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
            let mut sentence = format!("followed the source of topic {}", text(&update.topic));
            for (name, value) in &update.values {
                sentence += &format!(", {}={}", text(name), shown(name, Some(value)));
            }
            sentence
        }
    }
}

fn owner(resource: &ConfigResource) -> String {
    match resource {
        ConfigResource::Topic(name) => format!("topic {name}"),
        ConfigResource::Brokers => "all brokers".into(),
        ConfigResource::Broker(node) => format!("broker {node}"),
        ConfigResource::Group(name) => format!("group {name}"),
    }
}

fn config(change: &ConfigChange) -> String {
    let name = text(&change.name);
    let value = shown(&change.name, change.value.as_deref());
    match change.operation {
        ConfigOperation::Set => format!("{name}={value}"),
        ConfigOperation::Delete => format!("{name} removed"),
        ConfigOperation::Append => format!("{name}+={value}"),
        ConfigOperation::Subtract => format!("{name}-={value}"),
    }
}

/// Only values of known configs are shown. A request that is not confirmed may have had a password under any other name.
fn shown(name: &str, value: Option<&str>) -> String {
    let Some(known) = definition(name).filter(|known| known.kind != ConfigType::Password) else {
        return "[hidden]".into();
    };
    // Blanks, leading zeros and repeated elements would push the meaning beyond the cut.
    let value = value.unwrap_or_default();
    let normal = known
        .parse(value)
        .unwrap_or_else(|_| value.trim().to_owned());
    let mut seen = BTreeSet::new();
    let elements = normal.split(',').filter(|element| seen.insert(*element));
    match known.kind {
        ConfigType::List => text(&elements.collect::<Vec<_>>().join(",")),
        _ => text(&normal),
    }
}

fn definition(name: &str) -> Option<&'static Definition> {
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

fn reassigned(reassignment: &Reassignment) -> String {
    let partition = format!("{}-{}", reassignment.topic, reassignment.partition.0);
    match &reassignment.nodes {
        Some(nodes) => {
            let nodes = each(nodes, ToString::to_string).join(", ");
            format!("started to reassign partition {partition} to nodes {nodes}")
        }
        None => format!("cancelled the reassignment of partition {partition}"),
    }
}

fn user(change: &UserChange) -> String {
    let set = change.set.iter();
    let set = set.map(|credential| format!("{} set", credential.mechanism().name()));
    let deleted = change.delete.iter();
    let deleted = deleted.map(|mechanism| format!("{} removed", mechanism.name()));
    let all: Vec<String> = set.chain(deleted).collect();
    format!(
        "changed the credentials of user {}: {}",
        change.name,
        all.join(", ")
    )
}

fn quota(change: &QuotaChange) -> String {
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
        let shown = printable("group \"ä\"\nERROR \u{1b}[2J\u{2028}");
        assert_eq!(shown, r#"group "ä"\nERROR \u{1b}[2J\u{2028}"#);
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
