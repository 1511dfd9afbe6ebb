//! A topic's record in the metadata, with its note decoded.

use std::collections::BTreeSet;
use std::fmt::Display;

use corelog_base::{PartitionIndex, Role};
use corelog_client::{MirroredTopic, TopicPartition};

use crate::{Error, Kind, Note, Step};

#[derive(Clone)]
pub(crate) struct Record {
    pub topic: MirroredTopic,
    pub note: Note,
}

impl Record {
    pub(crate) fn of(topic: MirroredTopic) -> Result<Self, Error> {
        let note = Note::of(&topic.target)?;
        Ok(Self { topic, note })
    }

    pub(crate) fn name(&self) -> &str {
        &self.topic.name
    }

    pub(crate) fn role(&self) -> Role {
        self.topic.target.role
    }

    pub(crate) fn is_reversed(&self) -> bool {
        self.topic.target.reverse
    }

    pub(crate) fn state(&self) -> (Role, Step) {
        (self.role(), self.note.step)
    }

    /// A command has started on the topic, and not ended.
    pub(crate) fn is_switching(&self) -> bool {
        self.note.step != Step::None
    }

    pub(crate) fn enter(&mut self, role: Role, step: Step) {
        (self.topic.target.role, self.note.step) = (role, step);
        if role == Role::Writable {
            self.note.fenced_by = None;
        }
        if role == Role::Mirror {
            self.topic.target.reverse = false;
            self.note.has_ended_reverse = false;
        }
    }

    pub(crate) fn mirrors(&self, other: &Self) -> bool {
        self.role() == Role::Mirror && self.topic.target.source == other.topic.id
    }

    pub(crate) fn wants_fence(&self) -> bool {
        self.note.has_fence && self.note.step != Step::Lifting
    }

    pub(crate) fn is_fenced_by(&self, cluster: &str) -> bool {
        self.note.fenced_by.as_deref() == Some(cluster)
    }

    pub(crate) fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        partitions_of(&self.topic).into_iter()
    }

    pub(crate) fn refusal(&self, why: impl Display) -> Error {
        Error::new(Kind::Refused, format!("topic '{}': {why}", self.name()))
    }
}

pub(crate) fn partitions(records: &[Record]) -> Vec<TopicPartition> {
    records.iter().flat_map(Record::partitions).collect()
}

pub(crate) fn names(records: &[Record]) -> BTreeSet<String> {
    records
        .iter()
        .map(|record| record.topic.name.clone())
        .collect()
}

pub(crate) fn those(records: &[Record], holds: impl Fn(&Record) -> bool) -> Vec<Record> {
    records
        .iter()
        .filter(|record| holds(record))
        .cloned()
        .collect()
}

/// Both lists have the same topics in the same order.
pub(crate) fn is_unchanged(before: &[Record], now: &[Record]) -> bool {
    let key = |record: &Record| (record.topic.target.revision, record.topic.partitions);
    before.iter().map(key).eq(now.iter().map(key))
}

pub(crate) fn partitions_of(topic: &MirroredTopic) -> Vec<TopicPartition> {
    let indexes = (0..topic.partitions.cast_signed()).map(PartitionIndex);
    indexes
        .map(|index| TopicPartition::new(&topic.name, index))
        .collect()
}
