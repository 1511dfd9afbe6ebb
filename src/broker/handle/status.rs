//! Calls other nodes for the status page and the schema registry: for their metrics, and for the
//! records of partitions that they lead.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_base::{NodeId, Offset};
use corelog_cluster::MetadataImage;
use corelog_record::BatchHeader;

use crate::api::{OffsetQuery, PartitionKey};
use crate::core::{call_leader, status_exchange};
use crate::remote::{ForwardedRequest, PeerResponse, SchemasAppend};
use crate::{Broker, Error, Result};

/// How long a read for the status page waits for a download from the bucket.
const DOWNLOAD_WAIT_MAX: Duration = Duration::from_millis(2500);
/// The pause between two attempts of such a read.
const DOWNLOAD_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Broker {
    /// Returns this core's current image of the metadata, which another thread may keep and read.
    pub fn shared_image(&self) -> Arc<MetadataImage> {
        self.0.shard.with(|shard| Arc::clone(shard.image()))
    }

    /// Publishes the encoded metrics that other nodes get from [`Broker::peer_status_reports`].
    /// Call it on core 0, which serves them. The report must be short, because votes and heartbeats
    /// queue behind it.
    pub fn publish_status_report(&self, report: Bytes) {
        self.0.published_status.with(|published| published.report = report);
    }

    /// Returns the published metrics of the other nodes that respond within a second.
    pub async fn peer_status_reports(&self) -> Vec<(NodeId, Bytes)> {
        status_exchange::query_peers(&self.0, None).await
    }

    /// Sets the handler with which core 0 serves another node's [`Broker::look_up_on_peers`]. A
    /// result of `None` is sent as an empty response.
    pub fn set_status_lookup_handler(
        &self,
        handler: impl Fn(Bytes) -> status_exchange::StatusLookupFuture + 'static,
    ) {
        self.0.published_status.with(|published| published.lookup_handler = Some(Rc::new(handler)));
    }

    /// Sends a lookup of the status page to all other nodes, and returns the responses that arrive
    /// within two seconds.
    pub async fn look_up_on_peers(&self, query: Bytes) -> Vec<(NodeId, Bytes)> {
        status_exchange::query_peers(&self.0, Some(query)).await
    }

    /// Looks up an offset of a partition on whichever node leads it. The offset is negative if no
    /// record matches.
    ///
    /// # Errors
    /// Those of [`Broker::list_offsets`]; `TimedOut` if the other node doesn't answer.
    pub async fn offset_at_leader(&self, key: PartitionKey, query: OffsetQuery) -> Result<Offset> {
        match call_leader(&self.0, key, |group| ForwardedRequest::Offset(group, query)).await? {
            PeerResponse::Offset(offset) => offset,
            _ => Err(Error::TimedOut),
        }
    }

    /// Appends a batch of the schema registry, on condition that the log ends at the batch's base
    /// offset, and that the guard for ids has this `generation`.
    ///
    /// # Errors
    /// `SequenceGap` if a condition fails. After any other error the batch may still be appended,
    /// on the same conditions.
    pub async fn append_schemas(
        &self,
        key: PartitionKey,
        generation: u32,
        batch: BytesMut,
    ) -> Result<()> {
        let header = BatchHeader::parse(&batch).map_err(|e| Error::InvalidBatch(e.to_string()))?;
        let request = |group| {
            ForwardedRequest::AppendSchemas(SchemasAppend { group, generation, header, batch })
        };

        match call_leader(&self.0, key, request).await? {
            PeerResponse::Produced(outcomes) => {
                outcomes.into_iter().next().unwrap_or(Err(Error::TimedOut)).map(drop)
            }
            _ => Err(Error::TimedOut),
        }
    }

    /// Reads committed batches from `offset` on, from whichever node leads the partition. Returns
    /// at most 256 KiB, or one batch that is larger. Waits briefly for records from the bucket.
    ///
    /// # Errors
    /// Those of a fetch; `TooLarge` for a batch above 32 MiB; `TimedOut` if the other node doesn't
    /// answer.
    pub async fn read_at_leader(&self, key: PartitionKey, offset: Offset) -> Result<Bytes> {
        let rt = &self.0.rt;
        let deadline = rt.now() + DOWNLOAD_WAIT_MAX;
        loop {
            match call_leader(&self.0, key, |group| ForwardedRequest::Read(group, offset)).await? {
                PeerResponse::Records(Err(Error::OffsetNotAvailable)) if rt.now() < deadline => {
                    rt.sleep(DOWNLOAD_POLL_INTERVAL).await
                }
                PeerResponse::Records(read) => return read,
                _ => return Err(Error::TimedOut),
            }
        }
    }
}
