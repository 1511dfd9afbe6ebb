//! Decodes a Metadata response, or a frame of a metadata watch.

use corelog_base::NodeId;
use corelog_wire::native::v2;

use super::nodes::ListedNode;
use super::routes::TopicMetadata;
use crate::Error;
use crate::error::check_code;
use crate::reply::Reply;
use crate::topics::Topic;

/// The nodes and topics of one Metadata response, or of one frame that a node has pushed.
pub(crate) struct MetadataUpdate {
    /// The cluster's nodes. Empty in a pushed frame if no node has changed.
    pub(super) nodes: Vec<ListedNode>,
    pub topics: Vec<TopicMetadata>,
}

impl MetadataUpdate {
    /// Decodes a reply that came from `address`. The caller has checked that it is a reply to
    /// Metadata.
    ///
    /// # Errors
    /// If the broker has rejected the whole request.
    pub(crate) fn decode(reply: &Reply, address: &str) -> Result<Self, Error> {
        let context = || format!("request metadata from {address}");
        let response = reply.meta.read::<v2::MetadataResponse>()?;
        check_code(response.error.to_native(), &response.message, context)?;

        let topics = response.topics.iter().map(|topic| TopicMetadata {
            topic: Topic::from_response(
                &topic.name,
                topic.id,
                topic.error.into(),
                &topic.partitions,
            ),
            generation: topic.generation.to_native(),
            is_complete: u32::try_from(topic.partitions.len()) == Ok(topic.partition_count.into()),
        });
        Ok(Self {
            nodes: response.nodes.iter().map(decode_node).collect(),
            topics: topics.collect(),
        })
    }
}

/// Converts a node of a Metadata response, and computes the port of each of its cores.
fn decode_node(node: &v2::ArchivedNode) -> ListedNode {
    // Core i listens on the first port plus i. Port 0 means that there is no native listener.
    let first_port = node.port.to_native();
    let ports = (first_port..=u16::MAX).take(node.cores.to_native().into());
    ListedNode {
        id: NodeId(node.id.to_native()),
        host: node.host.as_str().to_owned(),
        ports: ports.filter(|_| first_port > 0).collect(),
        is_up: node.is_up,
    }
}
