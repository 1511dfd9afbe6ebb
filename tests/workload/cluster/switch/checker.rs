//! Compares what a client sees at the primary with the ledger. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use corelog_mirror::{Difference, DifferenceKind};
use corelog_record::OwnedRecord;
use corelog_simkafka::{ClusterView, PartitionView, TopicView};

use super::ledger::{ExpectedPartition, ExpectedTopic, Ledger};

/// Something that a client sees and does not expect.
pub(super) struct Anomaly {
    /// The kind of difference that announces it. None if no announcement excuses it.
    pub kind: Option<DifferenceKind>,
    pub topic: String,
    pub group: Option<&'static str>,
    text: String,
}

impl Anomaly {
    pub(super) fn is_named_by(&self, difference: &Difference) -> bool {
        let names_topic = difference.topic.as_ref() == Some(&self.topic);
        match (self.kind, difference.kind) {
            (None, _) => false,
            // A topic that is left behind takes its records, settings and offsets with it.
            (_, DifferenceKind::Topics) => names_topic,
            (Some(DifferenceKind::Groups), DifferenceKind::Groups) => {
                difference.group.as_deref() == self.group
            }
            (Some(DifferenceKind::Settings), DifferenceKind::Settings) => {
                // The second word of the text is the setting's name.
                let setting = self.text.split(' ').nth(1);
                names_topic && setting.is_some_and(|name| difference.message.contains(name))
            }
            (Some(kind), named) => kind == named && names_topic,
        }
    }

    pub(super) fn new(kind: Option<DifferenceKind>, topic: &str, text: String) -> Self {
        Self {
            kind,
            topic: topic.to_owned(),
            group: None,
            text,
        }
    }
}

impl fmt::Display for Anomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, in {}", self.text, self.topic)
    }
}

pub(super) fn anomalies(ledger: &Ledger, view: &ClusterView) -> Vec<Anomaly> {
    let of_topics =
        |name, text: &str| Anomaly::new(Some(DifferenceKind::Topics), name, text.into());
    let mut found = Vec::new();
    for (name, expected) in &ledger.topics {
        match view.topics.get(*name) {
            Some(seen) => found.extend(topic_anomalies(ledger, name, expected, seen)),
            None => found.push(of_topics(name, "topic-missing: it does not exist")),
        }
    }
    for name in view.topics.keys().map(String::as_str) {
        if !ledger.topics.contains_key(name) && !ledger.strays.contains(name) {
            found.push(of_topics(name, "topic-back: it was deleted"));
        }
    }
    for key in BTreeSet::from_iter(ledger.offsets.keys().chain(view.offsets.keys())) {
        let (group, at) = key;
        let expected = ledger.offsets.get(key);
        let seen = view.offsets.get(key);
        if expected != seen
            && ledger.topics.contains_key(&*at.topic)
            && view.topics.contains_key(&at.topic)
        {
            let text = format!(
                "offset-changed: {group} has {seen:?} for {expected:?}, partition {}",
                at.partition
            );
            found.push(Anomaly {
                group: Some(group),
                ..Anomaly::new(Some(DifferenceKind::Groups), &at.topic, text)
            });
        }
    }
    found
}

fn topic_anomalies(
    ledger: &Ledger,
    name: &str,
    expected: &ExpectedTopic,
    seen: &TopicView,
) -> Vec<Anomaly> {
    let mut found = Vec::new();
    let mut note = |kind, text| found.push(Anomaly::new(kind, name, text));
    for (key, value) in &expected.settings {
        let now = &seen.settings[key];
        if now != value {
            note(
                Some(DifferenceKind::Settings),
                format!("setting-changed: {key} is {now:?} for {value:?}"),
            );
        }
    }
    if expected.partitions.len() != seen.partitions.len() {
        note(
            Some(DifferenceKind::Partitions),
            format!("partitions-changed: there are {}", seen.partitions.len()),
        );
    }
    for (index, (partition, seen)) in expected.partitions.iter().zip(&seen.partitions).enumerate() {
        let place = format!(
            "partition {index} with offsets {}..{}",
            seen.start, seen.end
        );
        let is_uncommitted = |record: &&OwnedRecord| {
            record
                .key
                .as_ref()
                .is_some_and(|key| ledger.uncommitted_keys.contains(key))
        };
        if let Some(record) = seen.records.iter().find(is_uncommitted) {
            note(
                None,
                format!("aborted-read: offset {} of {place}", record.offset),
            );
        }
        if let Some(text) = record_anomaly(expected, partition, seen) {
            note(
                Some(DifferenceKind::Partitions),
                format!("{text} of {place}"),
            );
        }
    }
    found
}

/// The first record that is wrong. Records of unanswered writes may exist or not.
fn record_anomaly(
    topic: &ExpectedTopic,
    expected: &ExpectedPartition,
    seen: &PartitionView,
) -> Option<String> {
    if seen.end < expected.end {
        return Some(format!("record-lost: below the end {}", expected.end));
    }
    let by_offset = BTreeMap::from_iter(seen.records.iter().map(|record| (record.offset, record)));
    let seen_by_key = BTreeMap::from_iter(seen.records.iter().map(|record| (&record.key, record)));
    let last_by_key = BTreeMap::from_iter(
        expected
            .records
            .values()
            .map(|record| (&record.key, record.offset)),
    );
    let owed = expected.records.range(expected.start..);
    for (offset, record) in owed.take_while(|(offset, _)| **offset < seen.last_stable) {
        // Where retention has overtaken the mirror, expired records are missing above its log start.
        let is_expired = Some(record.timestamp) <= topic.expired_until;
        let is_replaced = topic.was_compacted && last_by_key[&record.key] > *offset;
        match by_offset.get(offset) {
            Some(found) if *found != record => {
                return Some(format!("record-altered: offset {offset}"));
            }
            Some(_) => {}
            None if is_expired || is_replaced => {}
            None if topic.was_compacted && record.value.is_none() => {
                if let Some(older) = seen_by_key
                    .get(&record.key)
                    .filter(|last| last.value.is_some())
                {
                    return Some(format!(
                        "key-back: offset {} lacks its tombstone {offset}",
                        older.offset
                    ));
                }
            }
            None => return Some(format!("record-lost: offset {offset}")),
        }
    }
    None
}
