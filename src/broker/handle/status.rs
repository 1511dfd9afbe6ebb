//! Fetches data from other nodes for the status page: their metrics, and the records of partitions
//! that they lead.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use corelog_base::{NodeId, Offset};
use corelog_cluster::Image;

use crate::api::{OffsetQuery, PartitionKey};
use crate::core::{ask_leader, bulletin};
use crate::remote::{Forwarded, PeerResponse};
use crate::{Broker, Error, Result};

impl Broker {
    /// Returns this core's current image of the metadata, which another thread may keep and read.
    pub fn shared_image(&self) -> Arc<Image> {
        self.0.shard.with(|shard| Arc::clone(shard.image()))
    }

    /// Publishes the encoded metrics that other nodes get from [`Broker::bulletins`]. Call it on
    /// core 0, which serves them. The report must be short, because votes and heartbeats queue
    /// behind it.
    pub fn set_bulletin/*>publish_status_report*/(&self, report: Bytes) {
        self.0.bulletin.with(|published| published.text = report);
    }

    /// Returns the published metrics of the other nodes that respond within a second. The list is
    /// empty until the upgrade is finalized.
    pub async fn bulletins/*>peer_status_reports*/(&self) -> Vec<(NodeId, Bytes)> {
        bulletin::of_others(&self.0, None).await
    }

    /// Sets the handler with which core 0 serves another node's [`Broker::look_up`]. A result of
    /// `None` is sent as an empty response.
    pub fn answer_lookups/*>set_status_lookup_handler*/(&self, handler: impl Fn(Bytes) -> bulletin::Answering + 'static) {
        self.0
            .bulletin
            .with(|published| published.lookups = Some(Rc::new(handler)));
    }

    /// Sends a lookup of the status page to all other nodes, and returns the responses that arrive
    /// within two seconds. The list is empty below feature level 6.
    pub async fn look_up/*>look_up_on_peers*/(&self, query: Bytes) -> Vec<(NodeId, Bytes)> {
        bulletin::of_others(&self.0, Some(query)).await
    }

    /// Looks up an offset of a partition on whichever node leads it. The offset is negative if no
    /// record matches.
    ///
    /// # Errors
    /// Those of [`Broker::list_offsets`]; `TimedOut` if the other node doesn't answer.
    pub async fn offset_at_leader(&self, key: PartitionKey, query: OffsetQuery) -> Result<Offset> {
        match ask_leader(&self.0, key, |group| Forwarded::Offset(group, query)).await? {
            PeerResponse::Offset(offset) => offset,
            _ => Err(Error::TimedOut),
        }
    }

    /// Reads committed batches from `offset` on, from whichever node leads the partition. Returns
    /// at most 256 KiB, or one batch that is larger.
    ///
    /// # Errors
    /// Those of a fetch; `TooLarge` for a batch above 32 MiB; `TimedOut` if the other node doesn't answer.
    pub async fn read_at_leader(&self, key: PartitionKey, offset: Offset) -> Result<Bytes> {
        match ask_leader(&self.0, key, |group| Forwarded::Read(group, offset)).await? {
            PeerResponse::Records(read) => read,
            _ => Err(Error::TimedOut),
        }
    }
}
