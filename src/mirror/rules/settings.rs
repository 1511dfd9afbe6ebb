//! Decides which settings a mirrored topic takes from its source.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{SourceSetting, SourceSettings};

use super::gaps::Compaction;

/// The values of a topic's settings, by key.
pub(crate) type Settings/*>SettingValues*/ = BTreeMap<String, String>;

const POLICY/*>CLEANUP_POLICY*/: &str = "cleanup.policy";
const RATIO/*>DIRTY_RATIO*/: &str = "min.cleanable.dirty.ratio";
const AFTER/*>TIMESTAMP_AFTER*/: &str = "message.timestamp.after.max.ms";
const BEFORE/*>TIMESTAMP_BEFORE*/: &str = "message.timestamp.before.max.ms";
/// The setting that limited timestamps in both directions before Kafka 3.6.
const DIFFERENCE/*>TIMESTAMP_DIFFERENCE*/: &str = "message.timestamp.difference.max.ms";
/// The smallest `segment.bytes` that a mirror gets. Before Kafka 4.0, segments could be smaller.
const SEGMENT_BYTES_MIN: u64 = 1 << 20;
/// The largest value of a Kafka setting of type `int`.
const INT_MAX: u64 = i32::MAX as u64;
/// The largest value of a Kafka setting of type `long`.
const LONG_MAX: u64 = i64::MAX as u64;

/// The settings that mirrors follow: those that change what a client reads, or which of its writes
/// a broker accepts.
pub(crate) const SETTINGS/*>MIRRORED_SETTINGS*/: &[&str] = &[
    POLICY,
    "retention.ms",
    "retention.bytes",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "max.compaction.lag.ms",
    RATIO,
    "segment.bytes",
    "segment.ms",
    "max.message.bytes",
    "max.decompressed.message.bytes",
    "compression.type",
    "errors.deadletterqueue.group.enable",
    "message.timestamp.type",
    AFTER,
    BEFORE,
    DIFFERENCE,
];

/// The values that version 0.3.0 may have left on a mirror: the empty policy after the source
/// changed its own, and the defaults of the settings that it didn't follow.
const LEFT_BY_0_3: [(&str, &str); 4] = [
    (POLICY, ""),
    ("compression.type", "producer"),
    ("errors.deadletterqueue.group.enable", "false"),
    ("max.decompressed.message.bytes", "104857600"),
];

/// The changes by which a standby follows its primary's settings, and what it stores about them.
#[derive(Default, Debug)]
pub(crate) struct Alignment/*>SettingsAlignment*/ {
    /// The values to set on the standby.
    pub(crate) set: Settings,
    /// The primary's settings that retain less data and are not followed, as `KEY=VALUE`.
    pub(crate) withheld: Vec<String>,
    /// The primary's values to store: its retention, and each setting that will still differ.
    pub(crate) source_settings: SourceSettings,
    /// Whether the change also replaces a retention that an operator has set on the standby.
    pub(crate) replaces_overrides: bool,
}

/// The part of an [`Alignment`] that follows from the current values of both topics alone.
#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct Changes/*>SettingChanges*/ {
    /// The values to set on the mirror.
    pub(super) set: Settings,
    /// The source's settings that retain less data and are not followed, as `KEY=VALUE`.
    pub(super) withheld: Vec<String>,
}

impl Alignment {
    /// Returns the alignment of a running mirror. It keeps a retention that an operator has set.
    pub(crate) fn of_mirror/*>for_mirror*/(
        source: &Settings,
        mirror: &Settings,
        stored: &SourceSettings,
        follow_deletes: bool,
    ) -> Self {
        let is_overridden = |key: &str| stored.get(key).is_some_and(|entry| entry.is_overridden);
        let mut followed = source.clone();
        followed.retain(|key, _| !is_overridden(key));
        let mut desired = mirror.clone();
        // A change from `delete` to `compact` leaves the mirror with neither. It may delete again
        // if the source goes back to `delete`.
        if let (Some(source_policy), Some(mirror_policy), Some(stored)) = (
            source.get(POLICY),
            desired.get_mut(POLICY),
            stored.get(POLICY),
        ) && !is_same(POLICY, source_policy, mirror_policy)
        {
            mirror_policy.clone_from(&stored.last_followed);
        }
        let Changes { set, withheld } = changes(&followed, &desired, follow_deletes);
        desired.extend(set);
        let mut source_settings = SourceSettings::new();
        for (key, value) in source.iter().filter(|(key, _)| mirror.contains_key(*key)) {
            let differs = !is_same(key, value, &desired[key]);
            if differs || SourceSetting::RETENTION_KEYS.contains(&key.as_str()) {
                let earlier = stored
                    .get(key)
                    .map_or(&mirror[key], |entry| &entry.last_followed);
                let setting = SourceSetting {
                    value: value.clone(),
                    last_followed: if differs { earlier } else { value }.clone(),
                    is_overridden: differs && is_overridden(key),
                };
                source_settings.insert(key.clone(), setting);
            }
        }
        desired.retain(|key, value| !is_same(key, value, &mirror[key]));
        Self {
            set: desired,
            withheld,
            source_settings,
            replaces_overrides: false,
        }
    }

    /// Returns the alignment of a planned switch, after which the standby has the primary's values.
    pub(crate) fn exact(primary: &Settings, standby: &Settings) -> Self {
        Self {
            replaces_overrides: true,
            ..Self::of_mirror(primary, standby, &SourceSettings::new(), true)
        }
    }

    /// Returns whether `stored` already equals `source_settings`, apart from spelling.
    pub(crate) fn is_stored_as(&self, stored: &SourceSettings) -> bool {
        self.source_settings.keys().eq(stored.keys())
            && self.source_settings.iter().all(|(key, setting)| {
                is_same(key, &setting.value, &stored[key].value)
                    && setting.is_overridden == stored[key].is_overridden
            })
    }
}

/// Keeps only the mirrored settings, and converts the values of Redpanda and older Kafka versions
/// to those that corelog accepts.
pub(crate) fn effective/*>normalize_settings*/(mut source: Settings) -> Settings {
    source.retain(|key, _| SETTINGS.contains(&key.as_str()));
    if let Some(both) = source.remove(DIFFERENCE) {
        for key in [AFTER, BEFORE] {
            source.entry(key.to_owned()).or_insert_with(|| both.clone());
        }
    }
    // Redpanda reports -1 for what is switched off, and has wider numbers than Kafka.
    source.retain(|key, value| key != RATIO || !value.starts_with('-'));
    for (key, value) in &mut source {
        *value = match (key.as_str(), value.as_str()) {
            (POLICY, "none") => String::new(),
            ("compression.type", "none") => "uncompressed".to_owned(),
            ("retention.bytes" | "retention.ms", _) if bound(value) > LONG_MAX => "-1".to_owned(),
            ("segment.bytes", _) => bound(value).clamp(SEGMENT_BYTES_MIN, INT_MAX).to_string(),
            ("max.message.bytes", _) => bound(value).min(INT_MAX).to_string(),
            (
                "delete.retention.ms" | "segment.ms" | "max.compaction.lag.ms" | AFTER | BEFORE,
                _,
            ) => bound(value).min(LONG_MAX).to_string(),
            _ => continue,
        };
    }
    source
}

/// Extracts the settings that determine how the topic's tombstones are removed.
pub(crate) fn compaction/*>compaction_policy*/(source: &Settings) -> Compaction {
    let retention_ms = source.get("delete.retention.ms").map(|value| bound(value));
    Compaction {
        is_enabled: source
            .get(POLICY)
            .is_some_and(|policy| words(policy).contains("compact")),
        delete_retention: retention_ms.map(Duration::from_millis),
    }
}

/// Returns the values of a topic that differ from its source's only because it is, or was, a
/// standby. If nothing is stored, these are the values that version 0.3.0 may have left.
pub(crate) fn safeguards(values: &Settings, stored: &SourceSettings) -> Settings {
    let mut kept = values.clone();
    kept.retain(|key, value| match stored.get(key) {
        Some(source) => !is_same(key, value, &source.value),
        None => stored.is_empty() && LEFT_BY_0_3.contains(&(key.as_str(), value.as_str())),
    });
    kept
}

/// Returns the primary's values with which a standby would retain or accept more records than now.
pub(crate) fn widened/*>raised_limits*/(primary: &Settings, standby: &Settings) -> Settings {
    let mut set = changes(primary, standby, true).set;
    set.retain(|key, value| match key.as_str() {
        "max.message.bytes" | AFTER | BEFORE => bound(value) > bound(&standby[key]),
        _ => keeps_less(key, &standby[key], value) && !keeps_less(key, value, &standby[key]),
    });
    set
}

/// Returns whether `value` may delete a record that `other` keeps.
pub(crate) fn keeps_less(key: &str, value: &str, other: &str) -> bool {
    !is_same(key, &keeping_both(key, value, other), value)
}

/// Returns the changes that give a mirror its source's values. Without `follow_deletes`, values
/// that retain less data are withheld.
pub(super) fn changes/*>plan_changes*/(source: &Settings, mirror: &Settings, follow_deletes: bool) -> Changes {
    let mut changes = Changes::default();
    for (key, source_value) in source {
        let Some(mirror_value) = mirror.get(key) else {
            continue;
        };
        let mut desired = source_value.clone();
        if !follow_deletes && keeps_less(key, source_value, mirror_value) {
            desired = keeping_both(key, source_value, mirror_value);
            changes.withheld.push(format!("{key}={source_value}"));
        }
        if !is_same(key, &desired, mirror_value) {
            changes.set.insert(key.clone(), desired);
        }
    }
    changes
}

/// Returns whether two values of a setting are equal, apart from spelling.
fn is_same/*>is_same_value*/(key: &str, value: &str, other: &str) -> bool {
    match key {
        POLICY => words(value) == words(other),
        // Kafka writes 0.0 where corelog writes 0.
        RATIO => value.parse::<f64>() == other.parse(),
        _ => value.eq_ignore_ascii_case(other),
    }
}

/// Returns the value that keeps every record that either value keeps. For a setting that deletes
/// nothing, that is `value`.
fn keeping_both/*>most_retaining_value*/(key: &str, value: &str, other: &str) -> String {
    let is_bound = key.contains("retention.") || key.contains("compaction.lag.");
    match key {
        POLICY => Vec::from_iter(&words(value) & &words(other)).join(","),
        _ if is_bound && bound(value) < bound(other) => other.to_owned(),
        _ => value.to_owned(),
    }
}

/// Parses a numeric limit. A negative or malformed value means unlimited, which is `u64::MAX`.
fn bound/*>parse_limit*/(value: &str) -> u64 {
    value.parse().unwrap_or(u64::MAX)
}

/// Splits a comma-separated value into its items.
fn words/*>parse_list*/(list: &str) -> BTreeSet<&str> {
    list.split(',')
        .map(str::trim)
        .filter(|word| !word.is_empty())
        .collect()
}

#[cfg(test)]
#[path = "settings_test.rs"]
mod tests;
