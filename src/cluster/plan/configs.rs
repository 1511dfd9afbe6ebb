//! Plans changes to the configurations of topics, brokers and groups (AlterConfigs and
//! IncrementalAlterConfigs).

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{CollectTree, NodeId, SettingUnit};

use super::pairs::{check_mirror_compaction, record_chosen_settings};
use super::pins::plan_unpin;
use super::tier_configs::prepare_changed_tiering;
use crate::config::schema_validation::{
    KEY_STRATEGY, KEY_VALIDATION, VALUE_STRATEGY, VALUE_VALIDATION,
};
use crate::config::{
    BALANCE_ENABLE, CLUSTER_ONLY_CONFIGS, CORDONED_LOG_DIRS, ConfigAccess, ConfigDefinition,
    ConfigLayers, ConfigType, Contradiction, DEAD_LETTER_TOPIC, MAINTENANCE_ENABLE,
    REGISTRY_ID_FLOOR, REGISTRY_VERSION_ACL, broker_definition, find_group_definition,
    find_topic_definition, group_definitions, nearest_name,
};
use crate::record::{
    ConfigScope, ConfigsChanged, LEVEL_OF_FULL_REGISTRY, LEVEL_OF_MAINTENANCE, MetadataRecord,
};
use crate::{Durability, Error, ErrorKind, MetadataImage, broker_definitions, topic_definitions};

/// The topic, broker or group that a configuration belongs to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ConfigResource {
    /// A topic, by name.
    Topic(String),
    /// The defaults for all brokers: Kafka's resource BROKER with an empty name.
    Brokers,
    Broker(NodeId),
    /// A consumer group, by id. The group need not exist.
    Group(String),
}

/// The way in which a [`ConfigChange`] alters a value, as in IncrementalAlterConfigs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConfigOperation {
    Set,
    /// Removes the value, so that the inherited or default one applies.
    Delete,
    /// Adds elements to a list.
    Append,
    /// Removes elements from a list.
    Subtract,
}

/// A requested change of one configuration key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigChange {
    pub name: String,
    pub operation: ConfigOperation,
    /// The value as the client sent it. Only `Delete` accepts `None`.
    pub value: Option<String>,
}

impl ConfigChange {
    /// Returns the topic that this change sets as a share group's dead-letter topic, if any.
    pub fn dead_letter_topic(&self) -> Option<&str> {
        let is_set =
            self.name == crate::DEAD_LETTER_TOPIC && self.operation != ConfigOperation::Delete;
        Some(self.value.as_deref()?.trim()).filter(|name| is_set && !name.is_empty())
    }
}

/// Validates one topic configuration, and returns its definition and its normalized value.
pub(super) fn parse_topic_config(
    name: &str,
    value: Option<&str>,
) -> Result<(&'static ConfigDefinition, String), Error> {
    let Some(definition) = find_topic_definition(name) else {
        let known = topic_definitions().iter().map(|d| d.name);
        return Err(unknown_config_error("topic", name, known));
    };
    Ok((definition, parse_config_value(definition, value)?))
}

/// Returns the error for an unknown key, which suggests the most similar `known` key.
fn unknown_config_error(
    resource_kind: &str,
    name: &str,
    known: impl Iterator<Item = &'static str>,
) -> Error {
    let hint = match nearest_name(name, known) {
        Some(similar) => format!(": did you mean {similar}?"),
        None => String::new(),
    };
    let message = format!("there is no {resource_kind} configuration {name}{hint}");
    Error::new(ErrorKind::InvalidConfig, message)
}

/// Validates a requested value, and returns it in normalized form.
fn parse_config_value(definition: &ConfigDefinition, value: Option<&str>) -> Result<String, Error> {
    let Some(value) = value else {
        let message = format!("configuration {} has no value", definition.name);
        return Err(Error::new(ErrorKind::InvalidConfig, message));
    };

    // An ambiguous unit is refused only in requests. Files and stored values keep their meaning.
    let unit = SettingUnit::from_setting_name(definition.name);
    if let Some(ambiguity) = unit.and_then(|unit| unit.ambiguity(value)) {
        let message = format!("invalid value {value:?} for {}: it {ambiguity}", definition.name);
        return Err(Error::new(ErrorKind::InvalidConfig, message));
    }

    let parsed = definition.parse(value);
    parsed.map_err(|message| Error::new(ErrorKind::InvalidConfig, message))
}

/// The resource that a request alters, with its current configuration.
struct ConfigTarget<'a> {
    scope: ConfigScope,
    /// The values that are set on the resource itself, without inherited ones.
    current: &'a BTreeMap<String, String>,
}

/// Returns the records that apply a client's `changes` to the configuration of `resource`, or none
/// if nothing changes.
///
/// With `replace`, all changes are `Set` and make up the whole configuration. Every other key
/// except `corelog.balance.enable` returns to its default.
///
/// # Errors
/// `UnknownTopic`, `InvalidConfig`, `InvalidRequest`.
pub fn plan_configs(
    image: &MetadataImage,
    resource: &ConfigResource,
    changes: &[ConfigChange],
    replace: bool,
) -> Result<Vec<MetadataRecord>, Error> {
    let mut records = plan_config_records(image, resource, changes, replace)?;
    check_mirror_compaction(image, &records)?;
    image.check_schemas_stay_safe(&records)?;

    // A request that replaces all settings also repeats a floor that was meant for an earlier loss.
    if *resource == ConfigResource::Brokers && (!replace || changes_id_floor(&records)) {
        records.extend(named_id_floor(changes).map(|floor| image.guard_ids_above(floor)));
    }
    Ok(records)
}

/// Returns the floor for schema ids that `changes` set. They must be valid.
fn named_id_floor(changes: &[ConfigChange]) -> Option<i32> {
    let change = changes.iter().find(|change| {
        change.name == REGISTRY_ID_FLOOR && change.operation == ConfigOperation::Set
    })?;
    let definition = broker_definition(REGISTRY_ID_FLOOR)?;
    parse_config_value(definition, change.value.as_deref()).ok()?.parse().ok()
}

fn changes_id_floor(records: &[MetadataRecord]) -> bool {
    records.iter().any(|record| {
        matches!(record, MetadataRecord::ConfigsChanged(changed)
            if changed.changes.contains_key(REGISTRY_ID_FLOOR))
    })
}

/// Plans changes of settings, including those that only the mirror process may make.
pub(super) fn plan_config_records(
    image: &MetadataImage,
    resource: &ConfigResource,
    changes: &[ConfigChange],
    replace: bool,
) -> Result<Vec<MetadataRecord>, Error> {
    let empty = BTreeMap::new();
    let target = resolve_target(image, resource, &empty)?;

    let mut desired = target.current.clone();
    if replace {
        // Kafka's tools don't send this key. Dropping it would let partitions leave the nodes to
        // which they were assigned.
        desired.retain(|name, _| name == BALANCE_ENABLE);
    }

    let mut seen = BTreeSet::new();
    for change in changes {
        if !seen.insert(change.name.as_str()) {
            let message = format!("configuration {} is changed twice", change.name);
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        if deletes_unknown_key(&target, change) {
            continue;
        }

        let definition = alterable_definition(&target, change)?;
        match apply_operation(image, &target, definition, change)? {
            Some(value) => desired.insert(definition.name.to_string(), value),
            None => desired.remove(definition.name),
        };
    }

    if let ConfigResource::Topic(name) = resource
        && let Some(topic) = image.topic_named(name)
    {
        if topic.mirror().is_some() {
            require_disk_durability(name, &mut desired)?;
        }
        prepare_changed_tiering(image, topic, changes, &mut desired)?;
    }

    let contradictions = find_contradictions(image, &target, &desired);
    let mut side_records = Vec::new();
    if let ConfigScope::Topic(id) = target.scope
        && let Some(topic) = image.topic(id)
    {
        side_records.extend(plan_unpin(topic, changes, replace));
        // A request that replaces all settings also repeats values that the user has not chosen.
        let explicit = if replace { &[] } else { changes };
        side_records.extend(record_chosen_settings(topic, &desired, explicit));
    }

    let changes = diff_configs(target.current, desired);
    if changes.is_empty() {
        return Ok(side_records);
    }

    check_contradictions(contradictions, &changes)?;
    for (name, value) in &changes {
        check_value_in_context(&target.scope, name, value.as_deref().unwrap_or(""))?;
        if let Some(value) = value {
            check_enforceable(image, name, value)?;
        }
    }

    let changed = MetadataRecord::ConfigsChanged(ConfigsChanged { scope: target.scope, changes });
    Ok([changed].into_iter().chain(side_records).collect())
}

/// Sets `durability=disk` in the `configs` of a topic that takes part in mirroring, and refuses any
/// other value.
///
/// A partition's mirror role is stored in its log, so that log must lose nothing. The topic never
/// inherits its durability.
pub(super) fn require_disk_durability(
    topic: &str,
    configs: &mut BTreeMap<String, String>,
) -> Result<(), Error> {
    let disk = Durability::Disk.name();
    let durability = configs.entry("durability".to_owned());
    let durability = durability.or_insert_with(|| disk.to_owned()).as_str();
    if durability == disk {
        return Ok(());
    }

    let message = format!(
        "a topic that takes part in mirroring needs durability={disk}, so topic {topic} can't have {durability}"
    );
    Err(Error::new(ErrorKind::InvalidConfig, message))
}

/// Checks that the cluster can enforce a config's value. A node of the previous release would
/// ignore a new config, and no topic can validate schemas without a registry.
pub(super) fn check_enforceable(
    image: &MetadataImage,
    name: &str,
    value: &str,
) -> Result<(), Error> {
    let level = match name {
        KEY_VALIDATION | KEY_STRATEGY | VALUE_VALIDATION | VALUE_STRATEGY
        | REGISTRY_VERSION_ACL => LEVEL_OF_FULL_REGISTRY,
        MAINTENANCE_ENABLE => LEVEL_OF_MAINTENANCE,
        _ => return Ok(()),
    };

    let condition = if image.feature_level() < level {
        "the upgrade from version 0.6 is finalized: run `corelog cluster upgrade finalize`"
    } else if matches!((name, value), (KEY_VALIDATION | VALUE_VALIDATION, "true"))
        && !image.has_registry()
    {
        "a node runs the schema registry: set registry.listen. If another registry has written \
         _schemas, register a schema at this one first"
    } else {
        return Ok(());
    };
    Err(Error::new(ErrorKind::InvalidConfig, format!("{name} can be set once {condition}")))
}

/// Checks the rules for a value that its definition can't express.
fn check_value_in_context(scope: &ConfigScope, name: &str, value: &str) -> Result<(), Error> {
    let (kind, message) = match name {
        _ if value.is_empty() => return Ok(()),
        DEAD_LETTER_TOPIC if value.starts_with("__") => {
            (ErrorKind::InvalidConfig, "must not start with __")
        }
        _ if CLUSTER_ONLY_CONFIGS.contains(&name) && *scope != ConfigScope::AllBrokers => {
            (ErrorKind::InvalidRequest, "is set for the whole cluster: name no broker")
        }
        CORDONED_LOG_DIRS | MAINTENANCE_ENABLE if *scope == ConfigScope::AllBrokers => {
            (ErrorKind::InvalidRequest, "is set for one broker: name it")
        }
        CORDONED_LOG_DIRS if split_list(value).count() > 1 => {
            (ErrorKind::InvalidRequest, "is * or the broker's one data directory")
        }
        _ => return Ok(()),
    };
    Err(Error::new(kind, format!("{name} {message}")))
}

/// Returns the pairs of settings that would conflict if `target` had the `desired` values.
fn find_contradictions(
    image: &MetadataImage,
    target: &ConfigTarget<'_>,
    desired: &BTreeMap<String, String>,
) -> Vec<Contradiction> {
    let layers = image.layers();
    match target.scope {
        ConfigScope::Topic(_) => layers.topic_contradictions(desired),
        ConfigScope::Group(_) => layers.group_contradictions(desired),
        ConfigScope::AllBrokers => {
            ConfigLayers { per_broker: None, broker_defaults: Some(desired), ..layers }
                .broker_contradictions()
        }
        ConfigScope::Broker(_) => {
            ConfigLayers { per_broker: Some(desired), ..layers }.broker_contradictions()
        }
    }
}

/// Fails if a contradiction involves one of the changed keys. An existing contradiction must not
/// block unrelated changes.
pub(super) fn check_contradictions<T>(
    contradictions: Vec<Contradiction>,
    changes: &BTreeMap<String, T>,
) -> Result<(), Error> {
    let affected =
        contradictions.into_iter().find(|(pair, _)| changes.keys().any(|name| pair.involves(name)));
    affected.map_or(Ok(()), |(_, message)| Err(Error::new(ErrorKind::InvalidConfig, message)))
}

/// Returns whether `change` deletes a key that corelog doesn't have, which is then ignored.
///
/// Tools delete keys whether or not they are set, such as reassignment throttles or the settings of
/// another cluster.
fn deletes_unknown_key(target: &ConfigTarget<'_>, change: &ConfigChange) -> bool {
    let name = change.name.as_str();
    let is_known = match target.scope {
        ConfigScope::Topic(_) => find_topic_definition(name).is_some(),
        ConfigScope::Group(_) => find_group_definition(name).is_some(),
        ConfigScope::AllBrokers | ConfigScope::Broker(_) => broker_definition(name).is_some(),
    };
    change.operation == ConfigOperation::Delete && !is_known
}

/// Returns the changes that turn `current` into `desired`. A removed key has the value `None`.
fn diff_configs(
    current: &BTreeMap<String, String>,
    desired: BTreeMap<String, String>,
) -> BTreeMap<String, Option<String>> {
    let removed = current.keys().filter(|name| !desired.contains_key(*name));
    let mut changes: BTreeMap<String, Option<String>> =
        removed.map(|name| (name.clone(), None)).collect_tree();

    let set = desired.into_iter().filter(|(name, value)| current.get(name) != Some(value));
    changes.extend(set.map(|(name, value)| (name, Some(value))));
    changes
}

/// Looks up `resource` in the image. `empty` stands in for a group or broker without any
/// configuration.
fn resolve_target<'a>(
    image: &'a MetadataImage,
    resource: &ConfigResource,
    empty: &'a BTreeMap<String, String>,
) -> Result<ConfigTarget<'a>, Error> {
    Ok(match resource {
        ConfigResource::Topic(name) => {
            let Some(topic) = image.topic_named(name) else {
                return Err(Error::new(
                    ErrorKind::UnknownTopic,
                    format!("there is no topic {name}"),
                ));
            };
            ConfigTarget { scope: ConfigScope::Topic(topic.id), current: topic.configs() }
        }
        ConfigResource::Group(group) if group.is_empty() => {
            let message = "the group id is empty: name the group to configure";
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        ConfigResource::Group(group) => ConfigTarget {
            scope: ConfigScope::Group(group.clone()),
            current: image.group_configs(group).unwrap_or(empty),
        },
        ConfigResource::Brokers => {
            ConfigTarget { scope: ConfigScope::AllBrokers, current: image.broker_defaults() }
        }
        ConfigResource::Broker(node) if image.node(*node).is_none() => {
            let message = format!("broker {node} is not registered");
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        ConfigResource::Broker(node) => ConfigTarget {
            scope: ConfigScope::Broker(*node),
            current: image.broker_configs(*node).unwrap_or(empty),
        },
    })
}

/// Returns the definition of the changed key, or an error if the key is unknown or can't change
/// while the broker runs.
fn alterable_definition(
    target: &ConfigTarget<'_>,
    change: &ConfigChange,
) -> Result<&'static ConfigDefinition, Error> {
    let name = change.name.as_str();
    match target.scope {
        ConfigScope::Topic(_) => {
            let known = topic_definitions().iter().map(|d| d.name);
            return find_topic_definition(name)
                .ok_or_else(|| unknown_config_error("topic", name, known));
        }
        ConfigScope::Group(_) => {
            let known = group_definitions().iter().map(|d| d.name);
            return find_group_definition(name)
                .ok_or_else(|| unknown_config_error("group", name, known));
        }
        ConfigScope::AllBrokers | ConfigScope::Broker(_) => {}
    }

    let dynamic = broker_definitions().iter().filter(|d| d.access == ConfigAccess::Dynamic);
    match broker_definition(name) {
        Some(definition) if definition.access == ConfigAccess::Dynamic => Ok(definition),
        Some(definition) => {
            let advice = match definition.access {
                ConfigAccess::Static => {
                    "set it in the configuration file, under [broker], and restart"
                }
                _ => definition.documentation,
            };
            let message = format!("{name} cannot be changed while the broker runs: {advice}");
            Err(Error::new(ErrorKind::InvalidRequest, message))
        }
        None => Err(unknown_config_error("broker", name, dynamic.map(|d| d.name))),
    }
}

/// Returns the key's value after `change`, or `None` if the key is removed.
fn apply_operation(
    image: &MetadataImage,
    target: &ConfigTarget<'_>,
    definition: &'static ConfigDefinition,
    change: &ConfigChange,
) -> Result<Option<String>, Error> {
    let value = change.value.as_deref();
    let existing = target.current.get(definition.name);
    let is_append = match change.operation {
        ConfigOperation::Delete => return Ok(None),
        // Accept an unchanged value without validation. Tools resend all values, and this one may
        // be invalid by now.
        ConfigOperation::Set if existing.is_some_and(|existing| value == Some(existing)) => {
            return Ok(existing.cloned());
        }
        ConfigOperation::Set => return parse_config_value(definition, value).map(Some),
        ConfigOperation::Append => true,
        ConfigOperation::Subtract => false,
    };

    if definition.kind != ConfigType::List {
        let message = format!(
            "{} is not a list: it can be set and deleted, not appended to or subtracted from",
            definition.name
        );
        return Err(Error::new(ErrorKind::InvalidConfig, message));
    }
    let Some(value) = value else {
        let message = format!("configuration {} has no value", definition.name);
        return Err(Error::new(ErrorKind::InvalidConfig, message));
    };

    let current = effective_value(image, target, definition);
    let mut elements: Vec<&str> = split_list(&current).collect();
    for element in split_list(value) {
        match (is_append, elements.contains(&element)) {
            (true, false) => elements.push(element),
            (false, true) => elements.retain(|other| *other != element),
            _ => {}
        }
    }

    parse_config_value(definition, Some(&elements.join(","))).map(Some)
}

/// Returns the key's current value, set or inherited, which `Append` and `Subtract` start from.
fn effective_value(
    image: &MetadataImage,
    target: &ConfigTarget<'_>,
    definition: &'static ConfigDefinition,
) -> String {
    if let Some(value) = target.current.get(definition.name) {
        return value.clone();
    }

    match target.scope {
        ConfigScope::Topic(_) | ConfigScope::Group(_) => {
            image.layers().resource_value(target.current, definition)
        }
        ConfigScope::AllBrokers | ConfigScope::Broker(_) => {
            let layers = ConfigLayers { per_broker: None, ..image.layers() };
            layers.broker_value(definition).unwrap_or_default()
        }
    }
}

/// Returns the trimmed, non-empty elements of a comma-separated list.
fn split_list(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|part| !part.is_empty())
}
