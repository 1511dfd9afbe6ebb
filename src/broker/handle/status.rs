//! Calls other nodes for the services beside the broker, such as the status page: for their metrics
//! and lookups, and for the records of partitions that they lead.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_base::{NodeId, Offset};
use corelog_cluster::MetadataImage;
use corelog_record::BatchHeader;
use corelog_rt::timeout;

use crate::api::{LookupService, OffsetQuery, PartitionKey};
use crate::core::{call_leader, lookups, peers};
use crate::remote::{ConditionalAppend, ForwardedRequest, PeerRequest, PeerResponse};
use crate::step::message::METADATA_CORE;
use crate::{Broker, Error, Result};

/// How long a read for the status page waits for a download from the bucket.
const DOWNLOAD_WAIT_MAX: Duration = Duration::from_millis(2500);
/// The pause between two attempts of such a read.
const DOWNLOAD_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How often a leader without a lease is called, and the pause between two calls. An idle leader
/// renews its lease at the first call.
const LEASE_ATTEMPTS_MAX: u32 = 10;
const LEASE_PAUSE: Duration = Duration::from_millis(2);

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
        lookups::query_peers(&self.0, None).await
    }

    /// Sets the handler with which this core serves the lookups of a service. Other nodes call that
    /// of core 0. A result of `None` is sent as an empty response.
    pub fn set_lookup_handler(
        &self,
        service: LookupService,
        handler: impl Fn(Bytes) -> lookups::LookupFuture + 'static,
    ) {
        self.0.published_status.with(|published| {
            published.lookup_handlers[service as usize] = Some(Rc::new(handler));
        });
    }

    /// Runs a lookup on one node, which may be this one. The response is empty if that node has no
    /// handler, or doesn't respond within `wait_max`.
    pub async fn look_up_on_node(
        &self,
        node: NodeId,
        service: LookupService,
        query: Bytes,
        wait_max: Duration,
    ) -> Bytes {
        if node == self.node() {
            let lookup = lookups::look_up_locally(&self.0, service, query);
            return timeout(&self.0.rt, wait_max, lookup).await.unwrap_or_default();
        }

        let request = PeerRequest::Lookup(service, query);
        match peers::call_node(&self.0, node, METADATA_CORE, request, wait_max).await {
            Ok(PeerResponse::Status(response)) => response,
            _ => Bytes::new(),
        }
    }

    /// Sends a lookup of the status page to all other nodes, and returns the responses that arrive
    /// within two seconds.
    pub async fn look_up_on_peers(&self, query: Bytes) -> Vec<(NodeId, Bytes)> {
        lookups::query_peers(&self.0, Some(query)).await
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

    /// Returns the high watermark of a leader that holds its lease: no later record is committed.
    ///
    /// # Errors
    /// Those of [`Broker::read_at_leader`]. `NotLeader` also if no quorum confirms the leader.
    pub async fn confirmed_high_watermark(&self, key: PartitionKey) -> Result<Offset> {
        let mut attempts_left = LEASE_ATTEMPTS_MAX;
        loop {
            attempts_left -= 1;
            // A leader that was paused or cut off still answers a query for its high watermark. But
            // it reports a read beyond its end only with a lease.
            match self.read_at_leader(key, Offset(i64::MAX)).await {
                Err(Error::OffsetOutOfRange { end, .. }) => return Ok(end),
                Err(Error::NotLeader { .. }) if attempts_left > 0 => {
                    self.0.rt.sleep(LEASE_PAUSE).await
                }
                Err(error) => return Err(error),
                // A mirror lags anyway. A leader that is not ready yet refuses the query.
                Ok(_) => return self.offset_at_leader(key, OffsetQuery::Latest).await,
            }
        }
    }

    /// Appends a batch without a producer, on condition that the log ends at the batch's base
    /// offset, and that [`MetadataImage::log_generation`] is `generation`.
    ///
    /// # Errors
    /// `SequenceGap` if a condition fails. After any other error the batch may still be appended,
    /// on the same conditions.
    pub async fn append_if_unchanged(
        &self,
        key: PartitionKey,
        generation: u32,
        batch: BytesMut,
    ) -> Result<()> {
        let header = BatchHeader::parse(&batch).map_err(|e| Error::InvalidBatch(e.to_string()))?;
        let request = |group| {
            ForwardedRequest::AppendIfUnchanged(ConditionalAppend {
                group,
                generation,
                header,
                batch,
            })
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
