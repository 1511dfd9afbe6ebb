//! A record with its topic.

use std::ops::Deref;
use std::sync::Arc;

use super::buffered::Consumed;
use crate::TopicPartition;

/// A record and the name of its topic. It dereferences to the record: `message.value`,
/// `message.offset`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    pub(super) topic: Arc<str>,
    pub(super) record: Consumed,
}

impl Message {
    pub fn topic(&self) -> &str {
        &self.topic
    }

    pub fn topic_partition(&self) -> TopicPartition {
        TopicPartition::new(Arc::clone(&self.topic), self.record.partition)
    }

    pub fn into_record(self) -> Consumed {
        self.record
    }
}

impl Deref for Message {
    type Target = Consumed;

    #[inline]
    fn deref(&self) -> &Consumed {
        &self.record
    }
}
