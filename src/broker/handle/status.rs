//! What the status page needs from other nodes: their figures, and the records of partitions that they lead.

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
    /// This core's image, for another thread to read at its leisure.
    pub fn shared_image(&self) -> Arc<Image> {
        self.0.shard.with(|shard| Arc::clone(shard.image()))
    }

    /// Sets what other nodes get from [`Broker::bulletins`]. They ask core 0. It must be short, because votes and
    /// heartbeats wait behind it.
    pub fn set_bulletin(&self, text: Bytes) {
        self.0.bulletin.with(|own| own.text = text);
    }

    /// The bulletins of the other nodes that answer within a second. Empty until the upgrade is finalized.
    pub async fn bulletins(&self) -> Vec<(NodeId, Bytes)> {
        bulletin::of_others(&self.0, None).await
    }

    /// Sets how core 0 answers the [`Broker::look_up`] of another node. None is sent as no bytes.
    pub fn answer_lookups(&self, answer: impl Fn(Bytes) -> bulletin::Answering + 'static) {
        self.0
            .bulletin
            .with(|own| own.lookups = Some(Rc::new(answer)));
    }

    /// What the other nodes answer within two seconds. Empty below feature level 6.
    pub async fn look_up(&self, question: Bytes) -> Vec<(NodeId, Bytes)> {
        bulletin::of_others(&self.0, Some(question)).await
    }

    /// An offset of a partition, whichever node leads it. It is negative if no record matches.
    ///
    /// # Errors
    /// Those of [`Broker::list_offsets`]; `TimedOut` if the other node doesn't answer.
    pub async fn offset_at_leader(&self, key: PartitionKey, query: OffsetQuery) -> Result<Offset> {
        match ask_leader(&self.0, key, |group| Forwarded::Offset(group, query)).await? {
            PeerResponse::Offset(found) => found,
            _ => Err(Error::TimedOut),
        }
    }

    /// Committed batches from `offset` on, whichever node leads the partition: 256 KiB, or one batch that is larger.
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
