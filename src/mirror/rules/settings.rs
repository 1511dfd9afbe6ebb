//! Which settings a mirrored topic takes from its source.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(crate) type Settings = BTreeMap<String, String>;

const POLICY: &str = "cleanup.policy";
const AFTER: &str = "message.timestamp.after.max.ms";
const BEFORE: &str = "message.timestamp.before.max.ms";
/// Before Kafka 3.6, this one stood for both.
const DIFFERENCE: &str = "message.timestamp.difference.max.ms";
/// Before Kafka 4.0, segments could be smaller.
const SEGMENT_BYTES_MIN: u64 = 1 << 20;

pub(crate) const SETTINGS: &[&str] = &[
    POLICY,
    "retention.ms",
    "retention.bytes",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "max.compaction.lag.ms",
    "min.cleanable.dirty.ratio",
    "segment.bytes",
    "segment.ms",
    "max.message.bytes",
    "message.timestamp.type",
    AFTER,
    BEFORE,
    DIFFERENCE,
];

#[derive(Default, PartialEq, Eq, Debug)]
pub(crate) struct Changes {
    pub(crate) set: Settings,
    /// The source's settings that keep less and are not followed, as `KEY=VALUE`.
    pub(crate) withheld: Vec<String>,
}

/// The source's values, as corelog takes them.
pub(crate) fn effective(mut source: Settings) -> Settings {
    source.retain(|key, _| SETTINGS.contains(&key.as_str()));
    if let Some(both) = source.remove(DIFFERENCE) {
        for key in [AFTER, BEFORE] {
            source.entry(key.to_owned()).or_insert_with(|| both.clone());
        }
    }
    for (key, value) in &mut source {
        match key.as_str() {
            "segment.bytes" if bound(value) < SEGMENT_BYTES_MIN => {
                *value = SEGMENT_BYTES_MIN.to_string()
            }
            "retention.bytes" if value.starts_with('-') => *value = "-1".to_owned(),
            _ => {}
        }
    }
    source
}

/// None unless the topic is compacted.
pub(crate) fn delete_retention(source: &Settings) -> Option<Duration> {
    let kept = Duration::from_millis(bound(source.get("delete.retention.ms")?));
    words(source.get(POLICY)?)
        .contains("compact")
        .then_some(kept)
}

pub(crate) fn changes(source: &Settings, mirror: &Settings, follow_deletes: bool) -> Changes {
    let mut changes = Changes::default();
    for (key, theirs) in source {
        let Some(ours) = mirror.get(key) else {
            continue;
        };
        let wanted = match follow_deletes {
            true => theirs.clone(),
            false => keeping_both(key, theirs, ours),
        };
        if words(&wanted) != words(theirs) {
            changes.withheld.push(format!("{key}={theirs}"));
        }
        // Kafka writes 0.0 where corelog writes 0.
        let is_same_ratio = key.ends_with(".ratio") && wanted.parse::<f64>() == ours.parse();
        if words(&wanted) != words(ours) && !is_same_ratio {
            changes.set.insert(key.clone(), wanted);
        }
    }
    changes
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
mod tests {
    use super::*;

    #[test]
    fn another_spelling_of_a_ratio_is_no_change() {
        let [kafka, same, other] = ["0.0", "0", "0.5"]
            .map(|value| Settings::from([("min.cleanable.dirty.ratio".into(), value.into())]));
        assert_eq!(changes(&kafka, &same, false), Changes::default());
        assert_eq!(changes(&kafka, &other, false).set, kafka);
    }
}
