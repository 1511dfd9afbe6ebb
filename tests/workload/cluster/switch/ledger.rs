//! What clients have been acknowledged, and so expect of the primary.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use corelog_base::{Offset, TimestampMs};
use corelog_client::TopicPartition;
use corelog_record::OwnedRecord;
use corelog_simkafka::{ClusterView, GroupOffsets, TopicView};

/// Messages are searched for the names of topics and groups, so no name is a part of another.
pub(super) const GROUPS: [&str; 2] = ["billing", "shipping"];
pub(super) const TOPICS: [&str; 6] = ["app.a", "app.b", "app.c", "app.d", "app.e", "app.f"];
pub(super) const PATTERN: &str = "app.*";

#[derive(Default)]
pub(super) struct Ledger {
    pub topics: BTreeMap<&'static str, ExpectedTopic>,
    pub offsets: GroupOffsets,
    /// Offsets that clients have committed at the standby. They count from the next switch on.
    pub standby_offsets: GroupOffsets,
    /// The keys of records whose transaction nobody has tried to commit.
    pub uncommitted_keys: BTreeSet<Bytes>,
    /// Topics and groups for which a switch has a reason to refuse.
    pub obstacles: BTreeSet<&'static str>,
    /// Topics that a switch has left behind, or that the operator has given up. Nobody uses them.
    pub strays: BTreeSet<&'static str>,
    /// Names that each cluster has given to a topic of its own. When the destination deletes its
    /// topic, the source's gets a mirror, as the remedy of that difference promises.
    pub namesakes: BTreeSet<&'static str>,
}

#[derive(Default)]
pub(super) struct ExpectedTopic {
    pub settings: BTreeMap<String, String>,
    pub partitions: Vec<ExpectedPartition>,
    /// Retention may have deleted the records up to this timestamp, inclusive.
    pub expired_until: Option<TimestampMs>,
    pub was_compacted: bool,
}

#[derive(Default)]
pub(super) struct ExpectedPartition {
    /// The highest log start of any primary. A standby may keep records below it.
    pub start: Offset,
    /// The log ends here or later.
    pub end: Offset,
    /// The committed records, also those that compaction may have removed.
    pub records: BTreeMap<Offset, OwnedRecord>,
}

/// The entry of [`TOPICS`] with this name.
pub(super) fn known_topic(name: &str) -> &'static str {
    TOPICS
        .into_iter()
        .find(|known| *known == name)
        .expect("nobody creates other topics")
}

impl Ledger {
    pub(super) fn partition(&mut self, at: &TopicPartition) -> &mut ExpectedPartition {
        &mut self.topic(&at.topic).partitions[at.partition.0 as usize]
    }

    pub(super) fn topic(&mut self, name: &str) -> &mut ExpectedTopic {
        self.topics
            .get_mut(name)
            .expect("clients use topics that exist")
    }

    pub(super) fn acknowledge(&mut self, at: &TopicPartition, record: OwnedRecord) {
        let partition = self.partition(at);
        partition.end = partition.end.max(record.offset.plus(1));
        let before = partition.records.insert(record.offset, record);
        assert_eq!(before, None, "offset-reused: {at}");
    }

    pub(super) fn remove_topic(&mut self, name: &str) {
        self.topics.remove(name);
        self.offsets.retain(|(_, at), _| at.topic != name);
        self.standby_offsets.retain(|(_, at), _| at.topic != name);
    }

    /// Expects the offsets, settings and log bounds of a view that has been checked.
    pub(super) fn adopt(&mut self, view: &ClusterView) {
        self.offsets = view.offsets.clone();
        self.offsets
            .retain(|(_, at), _| self.topics.contains_key(&*at.topic));
        for (name, topic) in &mut self.topics {
            let seen = &view.topics[*name];
            topic.settings = seen.settings.clone();
            for (partition, seen) in topic.partitions.iter_mut().zip(&seen.partitions) {
                partition.start = partition.start.max(seen.start);
                partition.end = seen.end;
            }
        }
    }

    /// Expects a topic's records as they are. Clients give up a topic that has vanished or appeared.
    pub(super) fn adopt_topic(&mut self, name: &str, view: &ClusterView) {
        if let Some((topic, seen)) = self.topics.get_mut(name).zip(view.topics.get(name)) {
            return topic.adopt_records(seen);
        }
        self.remove_topic(name);
        self.strays.insert(known_topic(name));
        self.obstacles.insert(known_topic(name));
    }

    /// Notes what the present settings may have removed. Call it before they change.
    pub(super) fn apply_settings(&mut self, now: TimestampMs) {
        for topic in self.topics.values_mut() {
            topic.was_compacted |= topic.has_policy("compact");
            if let Some(retention_ms @ 0..) = topic.number("retention.ms")
                && topic.has_policy("delete")
            {
                topic.expired_until = topic
                    .expired_until
                    .max(Some(TimestampMs(now.0 - retention_ms)));
            }
        }
    }

    /// Notes that the mirror may fall behind, and so miss tombstones that are kept only briefly.
    pub(super) fn note_outage(&mut self) {
        for (name, topic) in &self.topics {
            if topic
                .number("delete.retention.ms")
                .is_some_and(|ms| ms < 60_000)
            {
                self.obstacles.insert(name);
            }
        }
    }
}

impl ExpectedTopic {
    pub(super) fn has_policy(&self, policy: &str) -> bool {
        self.settings["cleanup.policy"].contains(policy)
    }

    /// Expects these records from now on, after a loss that the operator has accepted.
    fn adopt_records(&mut self, view: &TopicView) {
        self.partitions
            .resize_with(view.partitions.len(), Default::default);
        for (partition, seen) in self.partitions.iter_mut().zip(&view.partitions) {
            partition.start = partition.start.clamp(seen.start, seen.end);
            partition.end = seen.end;
            partition.records = seen
                .records
                .iter()
                .map(|record| (record.offset, record.clone()))
                .collect();
        }
    }

    fn number(&self, setting: &str) -> Option<i64> {
        self.settings.get(setting)?.parse().ok()
    }
}
