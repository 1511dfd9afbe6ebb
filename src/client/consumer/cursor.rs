//! A consumer's progress in one partition.

use std::sync::Arc;

use corelog_base::{LeaderEpoch, NodeId, Offset, TopicId};
use corelog_wire::kafka::FetchableTopicResponse;

use super::fetch_request::PartitionToFetch;
use crate::{Metadata, TopicPartition};

/// A consumer's position in one partition, with the leader and offsets that were last reported.
#[derive(Debug)]
pub(crate) struct PartitionCursor {
    pub(crate) partition: Arc<TopicPartition>,
    /// The next offset to return to the caller.
    pub(crate) position: Offset,
    /// The next offset to fetch. It is ahead of `position` by the buffered batches.
    pub(crate) fetch_offset: Offset,
    /// Whether a fetch of this partition is in flight.
    pub(crate) is_fetching: bool,
    /// The topic's id, or `TopicId::ZERO` if it is not known.
    pub(crate) topic_id: TopicId,
    /// The leader and its epoch, or `None` if they must be looked up before the next fetch.
    pub(crate) leader: Option<(NodeId, LeaderEpoch)>,
    pub(crate) high_watermark: Option<Offset>,
    pub(crate) last_stable: Option<Offset>,
    pub(crate) log_start: Option<Offset>,
}

impl PartitionCursor {
    pub(crate) fn new(partition: Arc<TopicPartition>, position: Offset) -> Self {
        Self {
            partition,
            position,
            fetch_offset: position,
            is_fetching: false,
            topic_id: TopicId::ZERO,
            leader: None,
            high_watermark: None,
            last_stable: None,
            log_start: None,
        }
    }

    /// Returns whether `topic` is this partition's topic: by id if the response has ids, otherwise
    /// by name.
    pub(crate) fn matches_topic(&self, topic: &FetchableTopicResponse<'_>) -> bool {
        if topic.topic_id == TopicId::ZERO {
            return self.partition.topic == topic.topic;
        }
        self.topic_id == topic.topic_id
    }

    /// Sets the leader to `node`, and takes its epoch and the topic id from `metadata`. Restarts at
    /// offset 0 if the topic was recreated. No batch of the partition is buffered during this call.
    pub(crate) fn set_leader(&mut self, metadata: &Metadata, node: NodeId) {
        let Some(topic) = metadata.topics.get(&self.partition.topic) else {
            return;
        };

        let id_changed = self.topic_id != TopicId::ZERO && self.topic_id != topic.id;
        if id_changed && topic.id != TopicId::ZERO {
            // The topic was deleted and recreated, so all of its records are unread.
            self.position = Offset(0);
            self.fetch_offset = Offset(0);
        }
        self.topic_id = topic.id;

        let partition = topic.partitions.get(&self.partition.partition);
        let epoch = partition.map_or(LeaderEpoch::UNKNOWN, |partition| partition.leader_epoch);
        self.leader = Some((node, epoch));
    }

    /// Marks the partition as being fetched, and returns its entry for the request.
    pub(crate) fn begin_fetch(&mut self) -> PartitionToFetch {
        self.is_fetching = true;
        PartitionToFetch {
            partition: Arc::clone(&self.partition),
            topic_id: self.topic_id,
            fetch_offset: self.fetch_offset,
            leader_epoch: self.leader.map_or(LeaderEpoch::UNKNOWN, |(_, epoch)| epoch),
        }
    }
}
