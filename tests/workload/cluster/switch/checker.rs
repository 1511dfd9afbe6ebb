//! Compares what a client sees at the primary with the ledger. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use corelog_mirror::{Difference, DifferenceKind};
use corelog_record::OwnedRecord;
use corelog_simkafka::{ClusterView, PartitionView, TopicView};

use super::ledger::{ExpectedPartition, ExpectedTopic, SwitchLedger};

/// A mismatch between what a client sees at the primary and what the ledger expects.
pub(super) struct SwitchAnomaly {
    /// The kind of [`Difference`] with which a switch can announce this anomaly. `None` if nothing
    /// excuses it.
    pub kind: Option<DifferenceKind>,
    pub topic: String,
    /// The consumer group, if the anomaly is about a committed offset.
    pub group: Option<&'static str>,
    /// The anomaly's label, such as `record-lost`, followed by the details.
    message: String,
}

impl SwitchAnomaly {
    /// Returns whether a difference that the switch reported covers this anomaly.
    pub(super) fn is_announced_by(&self, difference: &Difference) -> bool {
        let names_topic = difference.topic.as_ref() == Some(&self.topic);
        match (self.kind, difference.kind) {
            (None, _) => false,
            // A topic that is left behind takes its records, settings and offsets with it.
            (_, DifferenceKind::Topics) => names_topic,
            (Some(DifferenceKind::Groups), DifferenceKind::Groups) => {
                difference.group.as_deref() == self.group
            }
            (Some(DifferenceKind::Settings), DifferenceKind::Settings) => {
                // The second word of the message is the setting's name.
                let setting = self.message.split(' ').nth(1);
                names_topic && setting.is_some_and(|name| difference.message.contains(name))
            }
            (Some(kind), announced) => kind == announced && names_topic,
        }
    }

    pub(super) fn new(kind: Option<DifferenceKind>, topic: &str, message: String) -> Self {
        Self {
            kind,
            topic: topic.to_owned(),
            group: None,
            message,
        }
    }
}

impl fmt::Display for SwitchAnomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, in {}", self.message, self.topic)
    }
}

/// Returns all mismatches between the ledger and a cluster's topics, records and committed offsets.
pub(super) fn find_anomalies(ledger: &SwitchLedger, view: &ClusterView) -> Vec<SwitchAnomaly> {
    let topic_anomaly = |name, message: &str| {
        SwitchAnomaly::new(Some(DifferenceKind::Topics), name, message.into())
    };
    let mut anomalies = Vec::new();
    for (name, expected) in &ledger.topics {
        match view.topics.get(*name) {
            Some(actual) => anomalies.extend(find_topic_anomalies(ledger, name, expected, actual)),
            None => anomalies.push(topic_anomaly(name, "topic-missing: it does not exist")),
        }
    }
    for name in view.topics.keys().map(String::as_str) {
        if !ledger.topics.contains_key(name) && !ledger.abandoned_topics.contains(name) {
            anomalies.push(topic_anomaly(name, "topic-back: it was deleted"));
        }
    }
    for key in BTreeSet::from_iter(ledger.offsets.keys().chain(view.offsets.keys())) {
        let (group, partition) = key;
        let expected = ledger.offsets.get(key);
        let actual = view.offsets.get(key);
        if expected != actual
            && ledger.topics.contains_key(&*partition.topic)
            && view.topics.contains_key(&partition.topic)
        {
            let message = format!(
                "offset-changed: {group} has {actual:?} for {expected:?}, partition {}",
                partition.partition
            );
            anomalies.push(SwitchAnomaly {
                group: Some(group),
                ..SwitchAnomaly::new(Some(DifferenceKind::Groups), &partition.topic, message)
            });
        }
    }
    anomalies
}

/// Returns the mismatches in one topic's settings, partition count and records.
fn find_topic_anomalies(
    ledger: &SwitchLedger,
    name: &str,
    expected: &ExpectedTopic,
    actual: &TopicView,
) -> Vec<SwitchAnomaly> {
    let mut anomalies = Vec::new();
    let mut report = |kind, message| anomalies.push(SwitchAnomaly::new(kind, name, message));
    for (key, value) in &expected.settings {
        let actual_value = &actual.settings[key];
        if actual_value != value {
            report(
                Some(DifferenceKind::Settings),
                format!("setting-changed: {key} is {actual_value:?} for {value:?}"),
            );
        }
    }
    if expected.partitions.len() != actual.partitions.len() {
        report(
            Some(DifferenceKind::Partitions),
            format!("partitions-changed: there are {}", actual.partitions.len()),
        );
    }
    for (index, (partition, actual_partition)) in expected
        .partitions
        .iter()
        .zip(&actual.partitions)
        .enumerate()
    {
        let location = format!(
            "partition {index} with offsets {}..{}",
            actual_partition.start, actual_partition.end
        );
        let is_uncommitted = |record: &&OwnedRecord| {
            record
                .key
                .as_ref()
                .is_some_and(|key| ledger.uncommitted_keys.contains(key))
        };
        if let Some(record) = actual_partition.records.iter().find(is_uncommitted) {
            report(
                None,
                format!("aborted-read: offset {} of {location}", record.offset),
            );
        }
        if let Some(message) = find_record_anomaly(expected, partition, actual_partition) {
            report(
                Some(DifferenceKind::Partitions),
                format!("{message} of {location}"),
            );
        }
    }
    anomalies
}

/// Describes the first record of a partition that is lost, altered, or back after its deletion.
/// Records of unacknowledged writes may be present or absent.
fn find_record_anomaly(
    topic: &ExpectedTopic,
    expected: &ExpectedPartition,
    actual: &PartitionView,
) -> Option<String> {
    if actual.end < expected.end {
        return Some(format!("record-lost: below the end {}", expected.end));
    }
    let by_offset =
        BTreeMap::from_iter(actual.records.iter().map(|record| (record.offset, record)));
    let actual_by_key =
        BTreeMap::from_iter(actual.records.iter().map(|record| (&record.key, record)));
    let last_by_key = BTreeMap::from_iter(
        expected
            .records
            .values()
            .map(|record| (&record.key, record.offset)),
    );
    let owed = expected.records.range(expected.start..);
    for (offset, record) in owed.take_while(|(offset, _)| **offset < actual.last_stable) {
        // Where retention has overtaken the mirror, expired records are missing above its start.
        let is_expired = Some(record.timestamp) <= topic.expired_through;
        let is_replaced = topic.was_compacted && last_by_key[&record.key] > *offset;
        match by_offset.get(offset) {
            Some(stored) if *stored != record => {
                return Some(format!("record-altered: offset {offset}"));
            }
            Some(_) => {}
            None if is_expired || is_replaced => {}
            // Compaction may remove a tombstone, but only together with the key's older values.
            None if topic.was_compacted && record.value.is_none() => {
                if let Some(older) = actual_by_key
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
