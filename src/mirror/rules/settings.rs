//! Decides which settings a mirrored topic takes from its source.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{SourceSetting, SourceSettings};

use super::gaps::CompactionPolicy;

/// The values of a topic's settings, by key.
pub(crate) type SettingValues = BTreeMap<String, String>;

const CLEANUP_POLICY: &str = "cleanup.policy";
pub(crate) const REMOTE_STORAGE_ENABLE: &str = "remote.storage.enable";
const DIRTY_RATIO: &str = "min.cleanable.dirty.ratio";
const TIMESTAMP_AFTER: &str = "message.timestamp.after.max.ms";
const TIMESTAMP_BEFORE: &str = "message.timestamp.before.max.ms";
/// The setting that limited timestamps in both directions before Kafka 3.6.
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
/// The smallest `segment.bytes` that a mirror gets. Before Kafka 4.0, segments could be smaller.
const SEGMENT_BYTES_MIN: u64 = 1 << 20;
/// The largest value of a Kafka setting of type `int`.
const INT_MAX: u64 = i32::MAX as u64;
/// The largest value of a Kafka setting of type `long`.
const LONG_MAX: u64 = i64::MAX as u64;

/// The settings that mirrors follow: those that change what a client reads, or which of its writes
/// a broker accepts.
pub(crate) const MIRRORED_SETTINGS: &[&str] = &[
    CLEANUP_POLICY,
    "retention.ms",
    "retention.bytes",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "max.compaction.lag.ms",
    DIRTY_RATIO,
    "segment.bytes",
    "segment.ms",
    "max.message.bytes",
    "max.decompressed.message.bytes",
    "compression.type",
    "errors.deadletterqueue.group.enable",
    "message.timestamp.type",
    TIMESTAMP_AFTER,
    TIMESTAMP_BEFORE,
    TIMESTAMP_DIFFERENCE,
];

/// The settings that a new mirror takes from a tiered source, whose retention may exceed any disk.
/// It never follows them, because each cluster has its own disks and bucket.
pub(crate) const TIERING_SETTINGS: &[&str] =
    &[REMOTE_STORAGE_ENABLE, "local.retention.ms", "local.retention.bytes"];

/// The settings by which a topic validates schemas, each with the setting of its naming strategy.
/// No mirror follows them, because each cluster has its own registry.
pub(crate) const VALIDATION_SETTINGS: [[&str; 2]; 2] = [
    ["confluent.key.schema.validation", "confluent.key.subject.name.strategy"],
    ["confluent.value.schema.validation", "confluent.value.subject.name.strategy"],
];

/// The values that version 0.3.0 may have left on a mirror: the empty policy after the source
/// changed its own, and the defaults of the settings that it didn't follow.
const LEFT_BY_0_3: [(&str, &str); 4] = [
    (CLEANUP_POLICY, ""),
    ("compression.type", "producer"),
    ("errors.deadletterqueue.group.enable", "false"),
    ("max.decompressed.message.bytes", "104857600"),
];

/// The changes by which a standby follows its primary's settings, and what it stores about them.
#[derive(Default, Debug)]
pub(crate) struct SettingsAlignment {
    /// The values to set on the standby.
    pub(crate) set: SettingValues,
    /// The primary's settings that retain less data and are not followed, as `KEY=VALUE`.
    pub(crate) withheld: Vec<String>,
    /// The primary's values to store: its retention, and each setting that will still differ.
    pub(crate) source_settings: SourceSettings,
    /// Whether the change also replaces a retention that an operator has set on the standby.
    pub(crate) replaces_overrides: bool,
}

/// The part of an [`SettingsAlignment`] that follows from the current values of both topics alone.
#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct SettingChanges {
    /// The values to set on the mirror.
    pub(super) set: SettingValues,
    /// The source's settings that retain less data and are not followed, as `KEY=VALUE`.
    pub(super) withheld: Vec<String>,
}

impl SettingsAlignment {
    /// Returns the alignment of a running mirror. It keeps a retention that an operator has set.
    pub(crate) fn for_mirror(
        source: &SettingValues,
        mirror: &SettingValues,
        stored: &SourceSettings,
        follow_deletes: bool,
    ) -> Self {
        let is_overridden = |key: &str| stored.get(key).is_some_and(|entry| entry.is_overridden);
        let mut followed = source.clone();
        followed.retain(|key, _| !is_overridden(key));

        let mut desired = mirror.clone();
        // A change from `delete` to `compact` leaves the mirror with neither. It may delete again
        // if the source goes back to `delete`.
        if let (Some(source_policy), Some(mirror_policy), Some(stored_policy)) = (
            source.get(CLEANUP_POLICY),
            desired.get_mut(CLEANUP_POLICY),
            stored.get(CLEANUP_POLICY),
        ) && !is_same_value(CLEANUP_POLICY, source_policy, mirror_policy)
        {
            mirror_policy.clone_from(&stored_policy.last_followed);
        }

        let SettingChanges { set, withheld } = plan_changes(&followed, &desired, follow_deletes);
        desired.extend(set);

        let mut source_settings = SourceSettings::new();
        for (key, value) in source.iter().filter(|(key, _)| mirror.contains_key(*key)) {
            let differs = !is_same_value(key, value, &desired[key]);
            if differs || SourceSetting::RETENTION_KEYS.contains(&key.as_str()) {
                let earlier = stored.get(key).map_or(&mirror[key], |entry| &entry.last_followed);
                let setting = SourceSetting {
                    value: value.clone(),
                    last_followed: if differs { earlier } else { value }.clone(),
                    is_overridden: differs && is_overridden(key),
                };
                source_settings.insert(key.clone(), setting);
            }
        }

        desired.retain(|key, value| !is_same_value(key, value, &mirror[key]));
        Self { set: desired, withheld, source_settings, replaces_overrides: false }
    }

    /// Returns the alignment of a planned switch, after which the standby has the primary's values.
    pub(crate) fn exact(primary: &SettingValues, standby: &SettingValues) -> Self {
        Self {
            replaces_overrides: true,
            ..Self::for_mirror(primary, standby, &SourceSettings::new(), true)
        }
    }

    /// Returns whether `stored` already equals `source_settings`, apart from spelling.
    pub(crate) fn is_stored_as(&self, stored: &SourceSettings) -> bool {
        self.source_settings.keys().eq(stored.keys())
            && self.source_settings.iter().all(|(key, setting)| {
                is_same_value(key, &setting.value, &stored[key].value)
                    && setting.is_overridden == stored[key].is_overridden
            })
    }
}

/// Keeps only the mirrored settings, and converts the values of Redpanda and older Kafka versions
/// to those that corelog accepts.
pub(crate) fn normalize_settings(mut source: SettingValues) -> SettingValues {
    source.retain(|key, _| MIRRORED_SETTINGS.contains(&key.as_str()));
    if let Some(both) = source.remove(TIMESTAMP_DIFFERENCE) {
        for key in [TIMESTAMP_AFTER, TIMESTAMP_BEFORE] {
            source.entry(key.to_owned()).or_insert_with(|| both.clone());
        }
    }

    // Redpanda reports -1 for what is switched off, and has wider numbers than Kafka.
    source.retain(|key, value| key != DIRTY_RATIO || !value.starts_with('-'));
    for (key, value) in &mut source {
        *value = match (key.as_str(), value.as_str()) {
            (CLEANUP_POLICY, "none") => String::new(),
            ("compression.type", "none") => "uncompressed".to_owned(),
            ("retention.bytes" | "retention.ms", _) if parse_limit(value) > LONG_MAX => {
                "-1".to_owned()
            }
            ("segment.bytes", _) => {
                parse_limit(value).clamp(SEGMENT_BYTES_MIN, INT_MAX).to_string()
            }
            ("max.message.bytes", _) => parse_limit(value).min(INT_MAX).to_string(),
            (
                "delete.retention.ms"
                | "segment.ms"
                | "max.compaction.lag.ms"
                | TIMESTAMP_AFTER
                | TIMESTAMP_BEFORE,
                _,
            ) => parse_limit(value).min(LONG_MAX).to_string(),
            _ => continue,
        };
    }

    source
}

/// Returns the settings with which the mirror of a topic with the `source` settings is created.
pub(crate) fn initial_settings(source: SettingValues) -> SettingValues {
    let is_tiered = is_tiered(&source);
    let mut settings = source.clone();
    settings.retain(|key, _| is_tiered && TIERING_SETTINGS.contains(&key.as_str()));
    settings.extend(normalize_settings(source));
    settings
}

/// Returns whether a topic with these settings has tiered storage.
pub(crate) fn is_tiered(values: &SettingValues) -> bool {
    values.get(REMOTE_STORAGE_ENABLE).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// Returns the validations that are on for a topic with these settings, and their strategies.
pub(crate) fn schema_validation(values: &SettingValues) -> SettingValues {
    let is_on = |[validation, _]: &[&str; 2]| {
        values.get(*validation).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    };
    let keys = VALIDATION_SETTINGS.into_iter().filter(is_on).flatten();
    keys.filter_map(|key| Some((key.to_owned(), values.get(key)?.clone()))).collect()
}

/// Extracts the settings that determine how the topic's tombstones are removed.
pub(crate) fn compaction_policy(source: &SettingValues) -> CompactionPolicy {
    let retention_ms = source.get("delete.retention.ms").map(|value| parse_limit(value));
    CompactionPolicy {
        is_enabled: source
            .get(CLEANUP_POLICY)
            .is_some_and(|policy| parse_list(policy).contains("compact")),
        delete_retention: retention_ms.map(Duration::from_millis),
    }
}

/// Returns the values of a topic that differ from its source's only because it is, or was, a
/// standby. If nothing is stored, these are the values that version 0.3.0 may have left.
pub(crate) fn safeguards(values: &SettingValues, stored: &SourceSettings) -> SettingValues {
    let mut kept = values.clone();
    kept.retain(|key, value| match stored.get(key) {
        Some(source) => !is_same_value(key, value, &source.value),
        None => stored.is_empty() && LEFT_BY_0_3.contains(&(key.as_str(), value.as_str())),
    });
    kept
}

/// Returns the primary's values with which a standby would retain or accept more records than now.
pub(crate) fn raised_limits(primary: &SettingValues, standby: &SettingValues) -> SettingValues {
    let mut set = plan_changes(primary, standby, true).set;
    set.retain(|key, value| match key.as_str() {
        "max.message.bytes" | TIMESTAMP_AFTER | TIMESTAMP_BEFORE => {
            parse_limit(value) > parse_limit(&standby[key])
        }
        _ => keeps_less(key, &standby[key], value) && !keeps_less(key, value, &standby[key]),
    });
    set
}

/// Returns whether `value` may delete a record that `other` keeps.
pub(crate) fn keeps_less(key: &str, value: &str, other: &str) -> bool {
    !is_same_value(key, &most_retaining_value(key, value, other), value)
}

/// Returns the changes that give a mirror its source's values. Without `follow_deletes`, values
/// that retain less data are withheld.
pub(super) fn plan_changes(
    source: &SettingValues,
    mirror: &SettingValues,
    follow_deletes: bool,
) -> SettingChanges {
    let mut changes = SettingChanges::default();
    for (key, source_value) in source {
        let Some(mirror_value) = mirror.get(key) else {
            continue;
        };

        let mut desired = source_value.clone();
        if !follow_deletes && keeps_less(key, source_value, mirror_value) {
            desired = most_retaining_value(key, source_value, mirror_value);
            changes.withheld.push(format!("{key}={source_value}"));
        }

        if !is_same_value(key, &desired, mirror_value) {
            changes.set.insert(key.clone(), desired);
        }
    }

    changes
}

/// Returns whether two values of a setting are equal, apart from spelling.
fn is_same_value(key: &str, value: &str, other: &str) -> bool {
    match key {
        CLEANUP_POLICY => parse_list(value) == parse_list(other),
        // Kafka writes 0.0 where corelog writes 0.
        DIRTY_RATIO => value.parse::<f64>() == other.parse(),
        _ => value.eq_ignore_ascii_case(other),
    }
}

/// Returns the value that keeps every record that either value keeps. For a setting that deletes
/// nothing, that is `value`.
fn most_retaining_value(key: &str, value: &str, other: &str) -> String {
    let is_bound = key.contains("retention.") || key.contains("compaction.lag.");
    match key {
        CLEANUP_POLICY => Vec::from_iter(&parse_list(value) & &parse_list(other)).join(","),
        _ if is_bound && parse_limit(value) < parse_limit(other) => other.to_owned(),
        _ => value.to_owned(),
    }
}

/// Parses a numeric limit. A negative or malformed value means unlimited, which is `u64::MAX`.
fn parse_limit(value: &str) -> u64 {
    value.parse().unwrap_or(u64::MAX)
}

/// Splits a comma-separated value into its items.
fn parse_list(list: &str) -> BTreeSet<&str> {
    list.split(',').map(str::trim).filter(|word| !word.is_empty()).collect()
}

#[cfg(test)]
#[path = "settings_test.rs"]
mod tests;
