//! Collects the topics of a Hello or Metadata response, as many as fit its archive.

use corelog_base::TopicId;
use corelog_broker::Broker;
use corelog_cluster::PARTITIONS_PER_TOPIC_MAX;
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::v2::{Node, Topic};
use corelog_wire::native::{META_BYTES_MAX, v1};

use super::super::routes;

/// The space for topics in a response of version 1. It leaves space for the other fields of a
/// Hello.
const VERSION_1_BYTES_MAX: usize = 768 << 10;
/// The space for nodes and topics in a response of version 2. The rest is for its other fields.
const VERSION_2_BYTES_MAX: usize = META_BYTES_MAX as usize - 1024;
/// The most archive bytes of a topic in version 1, with padding but without its name and
/// partitions.
const VERSION_1_TOPIC_BYTES: usize = 48;
/// The most archive bytes of a topic in version 2, with padding but without its name and
/// partitions.
const TOPIC_BYTES: usize = 64;
/// The archive bytes of one partition, with padding.
const PARTITION_BYTES: usize = 16;
/// The most archive bytes of a node, with padding but without its host name.
const NODE_BYTES: usize = 24;
/// The largest topic fits beside 500 nodes with the longest names.
const _: () = assert!(
    PARTITIONS_PER_TOPIC_MAX as usize * PARTITION_BYTES + 501 * (TOPIC_BYTES + 256)
        <= VERSION_2_BYTES_MAX
);

/// The topics of a Hello or Metadata response, limited to those that fit the archive.
pub(super) struct BoundedTopicList {
    pub(super) topics: Vec<Topic>,
    /// The space that remains for further topics.
    bytes_left: usize,
    /// The fixed size of a topic's entry in the response's version.
    topic_overhead_bytes: usize,
    /// Whether a topic did not fit. No further topics are added then.
    pub(super) is_truncated: bool,
}

impl BoundedTopicList {
    /// Creates an empty list for a response of version 1.
    pub(super) fn for_v1() -> Self {
        Self {
            topic_overhead_bytes: VERSION_1_TOPIC_BYTES,
            ..Self::with_space(VERSION_1_BYTES_MAX)
        }
    }

    /// Creates an empty list for a response of version 2 that also holds `nodes`.
    pub(super) fn for_v2(nodes: &[Node]) -> Self {
        let node_sizes = nodes.iter().map(|node| NODE_BYTES + node.host.len());
        Self::with_space(VERSION_2_BYTES_MAX.saturating_sub(node_sizes.sum()))
    }

    /// Creates an empty list that may grow to `bytes_left`.
    fn with_space(bytes_left: usize) -> Self {
        Self {
            topics: Vec::new(),
            bytes_left,
            topic_overhead_bytes: TOPIC_BYTES,
            is_truncated: false,
        }
    }

    /// Adds the topic with this id and its partitions' leaders, if it fits.
    pub(super) fn add(&mut self, broker: &Broker, id: TopicId) {
        match routes::topic(broker, id) {
            Some(topic) => self.push(topic),
            // The topic was deleted after the caller looked it up.
            None => self.add_error("", ErrorCode::UNKNOWN_TOPIC_ID),
        }
    }

    /// Adds an entry with only a topic's name and an error code, if it fits.
    pub(super) fn add_error(&mut self, name: &str, code: ErrorCode) {
        self.push(routes::topic_error(name, code));
    }

    /// Adds a topic if it fits, and otherwise marks the list as truncated.
    pub(super) fn push(&mut self, topic: Topic) {
        let bytes =
            self.topic_overhead_bytes + topic.name.len() + topic.partitions.len() * PARTITION_BYTES;
        self.is_truncated |= bytes > self.bytes_left;
        if !self.is_truncated {
            self.bytes_left -= bytes;
            self.topics.push(topic);
        }
    }

    /// Converts the topics to the format of version 1.
    pub(super) fn into_v1(self) -> Vec<v1::Topic> {
        self.topics
            .into_iter()
            .map(|topic| v1::Topic {
                name: topic.name,
                id: topic.id,
                error: topic.error,
                partitions: topic.partitions,
            })
            .collect()
    }
}
