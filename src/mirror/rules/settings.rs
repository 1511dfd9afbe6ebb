//! Which settings a mirrored topic takes from its source.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{SourceSetting, SourceSettings};

use super::gaps::Compaction;

pub(crate) type Settings = BTreeMap<String, String>;

const POLICY: &str = "cleanup.policy";
const RATIO: &str = "min.cleanable.dirty.ratio";
const AFTER: &str = "message.timestamp.after.max.ms";
const BEFORE: &str = "message.timestamp.before.max.ms";
/// Before Kafka 3.6, this one stood for both.
const DIFFERENCE: &str = "message.timestamp.difference.max.ms";
/// Before Kafka 4.0, segments could be smaller.
const SEGMENT_BYTES_MIN: u64 = 1 << 20;
const INT_MAX: u64 = i32::MAX as u64;
const LONG_MAX: u64 = i64::MAX as u64;

/// The settings that change what a client reads, or which of its writes a broker takes.
pub(crate) const SETTINGS: &[&str] = &[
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

/// The policy of a mirror whose source changed its own, and the defaults of the settings that
/// version 0.3.0 didn't follow.
const LEFT_BY_0_3: [(&str, &str); 4] = [
    (POLICY, ""),
    ("compression.type", "producer"),
    ("errors.deadletterqueue.group.enable", "false"),
    ("max.decompressed.message.bytes", "104857600"),
];

/// What a standby changes to follow its primary, and what it stores of the primary's settings.
#[derive(Default, Debug)]
pub(crate) struct Alignment {
    pub(crate) set: Settings,
    /// The primary's settings that keep less and are not followed, as `KEY=VALUE`.
    pub(crate) withheld: Vec<String>,
    pub(crate) source_settings: SourceSettings,
    pub(crate) replaces_overrides: bool,
}

/// The part of an [`Alignment`] that follows from the two present values alone.
#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct Changes {
    pub(super) set: Settings,
    pub(super) withheld: Vec<String>,
}

impl Alignment {
    /// The alignment of a running mirror. It keeps a retention that its operator has set.
    pub(crate) fn of_mirror(
        source: &Settings,
        mirror: &Settings,
        stored: &SourceSettings,
        follow_deletes: bool,
    ) -> Self {
        let is_overridden = |key: &str| stored.get(key).is_some_and(|one| one.is_overridden);
        let mut followed = source.clone();
        followed.retain(|key, _| !is_overridden(key));
        let mut wanted = mirror.clone();
        // A change from `delete` to `compact` leaves the mirror with neither. It may delete again
        // if the source goes back to `delete`.
        if let (Some(theirs), Some(ours), Some(stored)) = (
            source.get(POLICY),
            wanted.get_mut(POLICY),
            stored.get(POLICY),
        ) && !is_same(POLICY, theirs, ours)
        {
            ours.clone_from(&stored.last_followed);
        }
        let Changes { set, withheld } = changes(&followed, &wanted, follow_deletes);
        wanted.extend(set);
        let mut source_settings = SourceSettings::new();
        for (key, value) in source.iter().filter(|(key, _)| mirror.contains_key(*key)) {
            let differs = !is_same(key, value, &wanted[key]);
            if differs || SourceSetting::RETENTION_KEYS.contains(&key.as_str()) {
                let earlier = stored
                    .get(key)
                    .map_or(&mirror[key], |one| &one.last_followed);
                let setting = SourceSetting {
                    value: value.clone(),
                    last_followed: if differs { earlier } else { value }.clone(),
                    is_overridden: differs && is_overridden(key),
                };
                source_settings.insert(key.clone(), setting);
            }
        }
        wanted.retain(|key, value| !is_same(key, value, &mirror[key]));
        Self {
            set: wanted,
            withheld,
            source_settings,
            replaces_overrides: false,
        }
    }

    /// The alignment of a planned switch, after which the standby has the primary's values.
    pub(crate) fn exact(primary: &Settings, standby: &Settings) -> Self {
        Self {
            replaces_overrides: true,
            ..Self::of_mirror(primary, standby, &SourceSettings::new(), true)
        }
    }

    /// Whether these are its source settings, in whatever spelling.
    pub(crate) fn is_stored_as(&self, stored: &SourceSettings) -> bool {
        self.source_settings.keys().eq(stored.keys())
            && self.source_settings.iter().all(|(key, ours)| {
                is_same(key, &ours.value, &stored[key].value)
                    && ours.is_overridden == stored[key].is_overridden
            })
    }
}

/// The source's values, as corelog takes them.
pub(crate) fn effective(mut source: Settings) -> Settings {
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

/// Reads how the topic's tombstones are removed.
pub(crate) fn compaction(source: &Settings) -> Compaction {
    let kept_ms = source.get("delete.retention.ms").map(|value| bound(value));
    Compaction {
        is_enabled: source
            .get(POLICY)
            .is_some_and(|policy| words(policy).contains("compact")),
        delete_retention: kept_ms.map(Duration::from_millis),
    }
}

/// The values of a topic that differ from its source's only because it is, or was, a standby.
/// If nothing is stored, they are the values that version 0.3.0 may have left.
pub(crate) fn safeguards(values: &Settings, stored: &SourceSettings) -> Settings {
    let mut kept = values.clone();
    kept.retain(|key, value| match stored.get(key) {
        Some(source) => !is_same(key, value, &source.value),
        None => stored.is_empty() && LEFT_BY_0_3.contains(&(key.as_str(), value.as_str())),
    });
    kept
}

/// The primary's values with which a standby keeps more records, or takes more, than it does now.
pub(crate) fn widened(primary: &Settings, standby: &Settings) -> Settings {
    let mut set = changes(primary, standby, true).set;
    set.retain(|key, value| match key.as_str() {
        "max.message.bytes" | AFTER | BEFORE => bound(value) > bound(&standby[key]),
        _ => keeps_less(key, &standby[key], value) && !keeps_less(key, value, &standby[key]),
    });
    set
}

/// Whether `value` may delete a record that `other` keeps.
pub(crate) fn keeps_less(key: &str, value: &str, other: &str) -> bool {
    !is_same(key, &keeping_both(key, value, other), value)
}

pub(super) fn changes(source: &Settings, mirror: &Settings, follow_deletes: bool) -> Changes {
    let mut changes = Changes::default();
    for (key, theirs) in source {
        let Some(ours) = mirror.get(key) else {
            continue;
        };
        let mut wanted = theirs.clone();
        if !follow_deletes && keeps_less(key, theirs, ours) {
            wanted = keeping_both(key, theirs, ours);
            changes.withheld.push(format!("{key}={theirs}"));
        }
        if !is_same(key, &wanted, ours) {
            changes.set.insert(key.clone(), wanted);
        }
    }
    changes
}

fn is_same(key: &str, one: &str, other: &str) -> bool {
    match key {
        POLICY => words(one) == words(other),
        // Kafka writes 0.0 where corelog writes 0.
        RATIO => one.parse::<f64>() == other.parse(),
        _ => one.eq_ignore_ascii_case(other),
    }
}

/// The value that keeps every record that either value keeps.
fn keeping_both(key: &str, theirs: &str, ours: &str) -> String {
    let is_bound = key.contains("retention.") || key.contains("compaction.lag.");
    match key {
        POLICY => Vec::from_iter(&words(theirs) & &words(ours)).join(","),
        _ if is_bound && bound(theirs) < bound(ours) => ours.to_owned(),
        _ => theirs.to_owned(),
    }
}

/// A negative value is no bound.
fn bound(value: &str) -> u64 {
    value.parse().unwrap_or(u64::MAX)
}

fn words(list: &str) -> BTreeSet<&str> {
    list.split(',')
        .map(str::trim)
        .filter(|word| !word.is_empty())
        .collect()
}

#[cfg(test)]
#[path = "settings_test.rs"]
mod tests;
