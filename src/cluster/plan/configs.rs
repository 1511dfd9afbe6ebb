//! Configurations of topics and brokers change.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{CollectTree, NodeId, Unit};

use super::pairs::{check_mirror_compaction, note_chosen_settings};
use super::pins::unpin;
use crate::config::{
    Access, BALANCE, CORDONED, ConfigType, Contradiction, DEAD_LETTER_TOPIC, Definition, Layers,
    broker_definition, find_group_definition, find_topic_definition, group_definitions, nearest,
};
use crate::record::{
    ConfigScope, ConfigsChanged, LEVEL_OF_MIRROR_FACTS, LEVEL_OF_SAFETY_RULES, Record,
};
use crate::{Durability, Error, Image, Kind, broker_definitions, topic_definitions};

/// What configurations belong to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ConfigResource {
    /// By name.
    Topic(String),
    /// All brokers: Kafka's BROKER with an empty name.
    Brokers,
    Broker(NodeId),
    /// A group of consumers, by its id. It need not exist.
    Group(String),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConfigOperation {
    Set,
    /// Back to what the layer below says.
    Delete,
    /// Adds elements to a list.
    Append,
    /// Removes elements from a list.
    Subtract,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigChange {
    pub name: String,
    pub operation: ConfigOperation,
    /// As sent; None is refused but by `Delete`.
    pub value: Option<String>,
}

impl ConfigChange {
    /// The topic that this change names for a share group's dead letters.
    pub fn dead_letter_topic(&self) -> Option<&str> {
        let is_set =
            self.name == crate::DEAD_LETTER_TOPIC && self.operation != ConfigOperation::Delete;
        Some(self.value.as_deref()?.trim()).filter(|name| is_set && !name.is_empty())
    }
}

/// A legal topic configuration and its value in normal form.
pub(super) fn topic_config(
    name: &str,
    value: Option<&str>,
) -> Result<(&'static Definition, String), Error> {
    let Some(definition) = find_topic_definition(name) else {
        let known = topic_definitions().iter().map(|d| d.name);
        return Err(unknown("topic", name, known));
    };
    Ok((definition, parse(definition, value)?))
}

fn unknown(whose: &str, name: &str, known: impl Iterator<Item = &'static str>) -> Error {
    let hint = match nearest(name, known) {
        Some(known) => format!(": did you mean {known}?"),
        None => String::new(),
    };
    let why = format!("there is no {whose} configuration {name}{hint}");
    Error::new(Kind::InvalidConfig, why)
}

fn parse(definition: &Definition, value: Option<&str>) -> Result<String, Error> {
    let Some(value) = value else {
        let why = format!("configuration {} has no value", definition.name);
        return Err(Error::new(Kind::InvalidConfig, why));
    };
    // Only requests are refused: files and stored values keep the meaning that they had.
    let unit = Unit::of_setting(definition.name);
    if let Some(both) = unit.and_then(|unit| unit.ambiguity(value)) {
        let why = format!("invalid value {value:?} for {}: it {both}", definition.name);
        return Err(Error::new(Kind::InvalidConfig, why));
    }
    let parsed = definition.parse(value);
    parsed.map_err(|why| Error::new(Kind::InvalidConfig, why))
}

/// What the changes are made on.
struct Target<'a> {
    scope: ConfigScope,
    /// What is set there now.
    current: &'a BTreeMap<String, String>,
}

/// The record that changes configurations; none if nothing changes. With `replace` the changes,
/// all `Set`, are all that there is: what is not named goes back to its default, but for `corelog.balance.enable`.
///
/// # Errors
/// `UnknownTopic`, `InvalidConfig`, `InvalidRequest`.
pub fn plan_configs(
    image: &Image,
    resource: &ConfigResource,
    changes: &[ConfigChange],
    replace: bool,
) -> Result<Vec<Record>, Error> {
    let records = plan_config_records(image, resource, changes, replace)?;
    check_mirror_compaction(image, &records)?;
    Ok(records)
}

/// Plans changes of settings, including those that only the mirror process may make.
pub(super) fn plan_config_records(
    image: &Image,
    resource: &ConfigResource,
    changes: &[ConfigChange],
    replace: bool,
) -> Result<Vec<Record>, Error> {
    let empty = BTreeMap::new();
    let target = target(image, resource, &empty)?;
    let mut wanted = target.current.clone();
    if replace {
        // Kafka's tools don't know this one. Without it, partitions would leave the nodes that somebody has named.
        wanted.retain(|name, _| name == BALANCE);
    }
    let mut seen = BTreeSet::new();
    for change in changes {
        if !seen.insert(change.name.as_str()) {
            let why = format!("configuration {} is changed twice", change.name);
            return Err(Error::new(Kind::InvalidRequest, why));
        }
        if is_gone_already(&target, change) {
            continue;
        }
        let definition = definition(&target, change)?;
        match operate(image, &target, definition, change)? {
            Some(value) => wanted.insert(definition.name.to_string(), value),
            None => wanted.remove(definition.name),
        };
    }
    if let ConfigResource::Topic(name) = resource
        && image
            .topic_named(name)
            .is_some_and(|topic| topic.mirror().is_some())
    {
        keep_on_disk(name, &mut wanted)?;
    }
    let contradictions = contradictions(image, &target, &wanted);
    let mut beside = Vec::new();
    if let ConfigScope::Topic(id) = target.scope
        && let Some(topic) = image.topic(id)
    {
        beside.extend(unpin(topic, changes, replace));
        // A request that replaces all settings also repeats those that nobody has chosen.
        let named = if replace { &[] } else { changes };
        beside.extend(note_chosen_settings(topic, &wanted, named));
    }
    let changes = difference(target.current, wanted);
    if changes.is_empty() {
        return Ok(beside);
    }
    refuse(contradictions, &changes)?;
    for (name, value) in &changes {
        check_use(image, &target.scope, name, value.as_deref().unwrap_or(""))?;
    }
    let changed = Record::ConfigsChanged(ConfigsChanged {
        scope: target.scope,
        changes,
    });
    Ok([changed].into_iter().chain(beside).collect())
}

/// A partition's role stands in its log, so that log must lose nothing. The topic never inherits its durability.
pub(super) fn keep_on_disk(
    topic: &str,
    configs: &mut BTreeMap<String, String>,
) -> Result<(), Error> {
    let disk = Durability::Disk.name();
    let own = configs.entry("durability".to_owned());
    let own = own.or_insert_with(|| disk.to_owned()).as_str();
    if own == disk {
        return Ok(());
    }
    let why = format!(
        "a topic that takes part in mirroring needs durability={disk}, so topic {topic} can't have {own}"
    );
    Err(Error::new(Kind::InvalidConfig, why))
}

/// The rules of a value that depend on where it is set, or on the cluster.
fn check_use(image: &Image, scope: &ConfigScope, name: &str, value: &str) -> Result<(), Error> {
    let (kind, why) = match name {
        _ if value.is_empty() => return Ok(()),
        // A node of an older version would pass over these values.
        DEAD_LETTER_TOPIC | CORDONED if image.level() < LEVEL_OF_SAFETY_RULES => {
            let why =
                format!("needs feature level {LEVEL_OF_SAFETY_RULES}: finalize the upgrade first");
            (Kind::InvalidConfig, why)
        }
        "mirror.hold.ms" if image.level() < LEVEL_OF_MIRROR_FACTS => {
            let why =
                format!("needs feature level {LEVEL_OF_MIRROR_FACTS}: finalize the upgrade first");
            (Kind::InvalidConfig, why)
        }
        DEAD_LETTER_TOPIC if value.starts_with("__") => {
            (Kind::InvalidConfig, "must not start with __".into())
        }
        CORDONED if *scope == ConfigScope::Brokers => (
            Kind::InvalidRequest,
            "is set for one broker: name it".into(),
        ),
        CORDONED if split(value).count() > 1 => (
            Kind::InvalidRequest,
            "is * or the broker's one data directory".into(),
        ),
        _ => return Ok(()),
    };
    Err(Error::new(kind, format!("{name} {why}")))
}

/// What would contradict itself if all of this were set.
fn contradictions(
    image: &Image,
    target: &Target<'_>,
    wanted: &BTreeMap<String, String>,
) -> Vec<Contradiction> {
    let layers = image.layers();
    match target.scope {
        ConfigScope::Topic(_) => layers.topic_contradictions(wanted),
        ConfigScope::Group(_) => layers.group_contradictions(wanted),
        ConfigScope::Brokers => Layers {
            broker: None,
            brokers: Some(wanted),
            ..layers
        }
        .broker_contradictions(),
        ConfigScope::Broker(_) => Layers {
            broker: Some(wanted),
            ..layers
        }
        .broker_contradictions(),
    }
}

/// A contradiction is refused where a part of it changes: what stood there before must not hinder
/// other changes.
pub(super) fn refuse<T>(
    contradictions: Vec<Contradiction>,
    changes: &BTreeMap<String, T>,
) -> Result<(), Error> {
    let mut found = contradictions.into_iter();
    let found = found.find(|(pair, _)| changes.keys().any(|name| pair.has(name)));
    found.map_or(Ok(()), |(_, why)| Err(Error::new(Kind::InvalidConfig, why)))
}

/// Tools remove what they know, whether it is there or not: throttles of moving replicas, or settings that
/// another cluster has. What nobody knows here is not set, and stays so.
fn is_gone_already(target: &Target<'_>, change: &ConfigChange) -> bool {
    let name = change.name.as_str();
    let is_known = match target.scope {
        ConfigScope::Topic(_) => find_topic_definition(name).is_some(),
        ConfigScope::Group(_) => find_group_definition(name).is_some(),
        ConfigScope::Brokers | ConfigScope::Broker(_) => broker_definition(name).is_some(),
    };
    change.operation == ConfigOperation::Delete && !is_known
}

fn difference(
    current: &BTreeMap<String, String>,
    wanted: BTreeMap<String, String>,
) -> BTreeMap<String, Option<String>> {
    let gone = current.keys().filter(|name| !wanted.contains_key(*name));
    let mut changes: BTreeMap<String, Option<String>> =
        gone.map(|name| (name.clone(), None)).collect_tree();
    let set = wanted
        .into_iter()
        .filter(|(name, value)| current.get(name) != Some(value));
    changes.extend(set.map(|(name, value)| (name, Some(value))));
    changes
}

fn target<'a>(
    image: &'a Image,
    resource: &ConfigResource,
    empty: &'a BTreeMap<String, String>,
) -> Result<Target<'a>, Error> {
    Ok(match resource {
        ConfigResource::Topic(name) => {
            let Some(topic) = image.topic_named(name) else {
                return Err(Error::new(
                    Kind::UnknownTopic,
                    format!("there is no topic {name}"),
                ));
            };
            Target {
                scope: ConfigScope::Topic(topic.id),
                current: topic.configs(),
            }
        }
        ConfigResource::Group(group) if group.is_empty() => {
            let why = "configurations are of one group: name it";
            return Err(Error::new(Kind::InvalidRequest, why));
        }
        ConfigResource::Group(group) => Target {
            scope: ConfigScope::Group(group.clone()),
            current: image.group_configs(group).unwrap_or(empty),
        },
        ConfigResource::Brokers => Target {
            scope: ConfigScope::Brokers,
            current: image.brokers_configs(),
        },
        ConfigResource::Broker(node) if image.node(*node).is_none() => {
            let why = format!("broker {node} is not registered");
            return Err(Error::new(Kind::InvalidRequest, why));
        }
        ConfigResource::Broker(node) => Target {
            scope: ConfigScope::Broker(*node),
            current: image.broker_configs(*node).unwrap_or(empty),
        },
    })
}

fn definition(target: &Target<'_>, change: &ConfigChange) -> Result<&'static Definition, Error> {
    let name = change.name.as_str();
    match target.scope {
        ConfigScope::Topic(_) => {
            let known = topic_definitions().iter().map(|d| d.name);
            return find_topic_definition(name).ok_or_else(|| unknown("topic", name, known));
        }
        ConfigScope::Group(_) => {
            let known = group_definitions().iter().map(|d| d.name);
            return find_group_definition(name).ok_or_else(|| unknown("group", name, known));
        }
        ConfigScope::Brokers | ConfigScope::Broker(_) => {}
    }
    let dynamic = broker_definitions()
        .iter()
        .filter(|d| d.access == Access::Dynamic);
    match broker_definition(name) {
        Some(definition) if definition.access == Access::Dynamic => Ok(definition),
        Some(definition) => {
            let how = match definition.access {
                Access::File => "set it in the configuration file, under [broker], and restart",
                _ => definition.documentation,
            };
            let why = format!("{name} cannot be changed while the broker runs: {how}");
            Err(Error::new(Kind::InvalidRequest, why))
        }
        None => Err(unknown("broker", name, dynamic.map(|d| d.name))),
    }
}

/// The value after a change; None removes it.
fn operate(
    image: &Image,
    target: &Target<'_>,
    definition: &'static Definition,
    change: &ConfigChange,
) -> Result<Option<String>, Error> {
    let value = change.value.as_deref();
    let have = target.current.get(definition.name);
    let add = match change.operation {
        ConfigOperation::Delete => return Ok(None),
        // Tools that send all that is set send this too, though it may be refused by now.
        ConfigOperation::Set if have.is_some_and(|have| value == Some(have)) => {
            return Ok(have.cloned());
        }
        ConfigOperation::Set => return parse(definition, value).map(Some),
        ConfigOperation::Append => true,
        ConfigOperation::Subtract => false,
    };
    if definition.kind != ConfigType::List {
        let why = format!(
            "{} is no list: it can be set and deleted, not appended to or subtracted from",
            definition.name
        );
        return Err(Error::new(Kind::InvalidConfig, why));
    }
    let Some(value) = value else {
        let why = format!("configuration {} has no value", definition.name);
        return Err(Error::new(Kind::InvalidConfig, why));
    };
    let current = current(image, target, definition);
    let mut elements: Vec<&str> = split(&current).collect();
    for element in split(value) {
        match (add, elements.contains(&element)) {
            (true, false) => elements.push(element),
            (false, true) => elements.retain(|have| *have != element),
            _ => {}
        }
    }
    parse(definition, Some(&elements.join(","))).map(Some)
}

/// What a list is added to: what counts now, from whatever layer.
fn current(image: &Image, target: &Target<'_>, definition: &'static Definition) -> String {
    if let Some(value) = target.current.get(definition.name) {
        return value.clone();
    }
    match target.scope {
        ConfigScope::Topic(_) | ConfigScope::Group(_) => {
            image.layers().topic_value(target.current, definition)
        }
        ConfigScope::Brokers | ConfigScope::Broker(_) => {
            let layers = Layers {
                broker: None,
                ..image.layers()
            };
            layers.broker_value(definition).unwrap_or_default()
        }
    }
}

fn split(list: &str) -> impl Iterator<Item = &str> {
    list.split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
}
