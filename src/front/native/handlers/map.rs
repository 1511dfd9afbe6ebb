//! The topics of one answer: as many as fit its archive.

use corelog_base::TopicId;
use corelog_broker::Broker;
use corelog_cluster::PARTITIONS_PER_TOPIC_MAX;
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::v2::{Node, Topic};
use corelog_wire::native::{META_BYTES_MAX, v1};

use super::super::routes;

/// What the topics of an answer of version 1 may take. A Hello has more beside them.
const VERSION_1_BYTES_MAX: usize = 768 << 10;
/// What the nodes and topics of version 2 may take. The rest is for the answer's other fields.
const VERSION_2_BYTES_MAX: usize = META_BYTES_MAX as usize - 1024;
/// What each takes of an archive at most, with padding and without its text.
const VERSION_1_TOPIC_BYTES: usize = 48;
const TOPIC_BYTES: usize = 64;
const PARTITION_BYTES: usize = 16;
const NODE_BYTES: usize = 24;
/// The largest topic fits beside 500 nodes with the longest names.
const _: () = assert!(
    PARTITIONS_PER_TOPIC_MAX as usize * PARTITION_BYTES + 501 * (TOPIC_BYTES + 256)
        <= VERSION_2_BYTES_MAX
);

pub(super) struct Map {
    pub(super) topics: Vec<Topic>,
    bytes_left: usize,
    topic_bytes: usize,
    /// A topic did not fit.
    pub(super) is_cut: bool,
}

impl Map {
    pub(super) fn of_version_1() -> Self {
        Self {
            topic_bytes: VERSION_1_TOPIC_BYTES,
            ..Self::within(VERSION_1_BYTES_MAX)
        }
    }

    /// For an answer of version 2 that has these nodes.
    pub(super) fn beside(nodes: &[Node]) -> Self {
        let taken = nodes.iter().map(|node| NODE_BYTES + node.host.len());
        Self::within(VERSION_2_BYTES_MAX.saturating_sub(taken.sum()))
    }

    fn within(bytes_left: usize) -> Self {
        Self {
            topics: Vec::new(),
            bytes_left,
            topic_bytes: TOPIC_BYTES,
            is_cut: false,
        }
    }

    /// Adds a topic that is there.
    pub(super) fn add(&mut self, broker: &Broker, id: TopicId) {
        match routes::topic(broker, id) {
            Some(topic) => self.push(topic),
            // It was deleted a moment ago.
            None => self.add_failed("", ErrorCode::UNKNOWN_TOPIC_ID),
        }
    }

    pub(super) fn add_failed(&mut self, name: &str, code: ErrorCode) {
        self.push(routes::failed(name, code));
    }

    pub(super) fn push(&mut self, topic: Topic) {
        let bytes = self.topic_bytes + topic.name.len() + topic.partitions.len() * PARTITION_BYTES;
        self.is_cut |= bytes > self.bytes_left;
        if !self.is_cut {
            self.bytes_left -= bytes;
            self.topics.push(topic);
        }
    }

    pub(super) fn into_version_1(self) -> Vec<v1::Topic> {
        let older = |topic: Topic| v1::Topic {
            name: topic.name,
            id: topic.id,
            error: topic.error,
            partitions: topic.partitions,
        };
        self.topics.into_iter().map(older).collect()
    }
}
