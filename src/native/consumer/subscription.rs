//! One subscription: its request, its frames, its credit.

use corelog_base::{Offset, ProducerId, TopicId};
use corelog_record::AbortedFilter;
use corelog_wire::native::v1::FetchPart;
use corelog_wire::native::v2::{ArchivedFetchedPart, SubscribeRequest, SubscribeResponse};
use corelog_wire::native::{Api, Message, PayloadRange, check_payload_ranges, encode};
use tokio::sync::mpsc::UnboundedSender;

use super::buffered::BufferedBatches;
use super::inbox::ConsumerEvent;
use crate::connection::Connection;
use crate::error::check_code;
use crate::reply::Reply;
use crate::topics::LeaderCore;
use crate::{Error, Isolation, Kind, TopicPartition};

/// The maximum payload of one frame, and of one partition in it. It is smaller than the buffer, so
/// that partitions take turns.
const FRAME_BYTES_MAX: u64 = 1 << 20;

/// Credit is returned in this many steps per window. A Credit request per batch would cost more
/// than it gains.
const CREDIT_STEPS_PER_WINDOW: u64 = 4;

/// A stream of record batches that one core pushes for a set of partitions, limited by credit.
pub(super) struct Subscription {
    connection: Connection,
    /// The correlation id of the Subscribe request.
    id: u64,
    /// The number that tags this subscription's frames in the consumer's queue.
    pub generation: u64,
    /// The partitions in request order. Frames refer to them by index.
    pub partitions: Vec<TopicPartition>,
    /// This subscription's share of the consumer's buffer.
    pub window_bytes: u64,
    /// Consumed bytes that were not yet returned to the broker as credit.
    owed_bytes: u64,
}

/// The flow-control limits with which a subscription starts.
#[derive(Clone, Copy)]
pub(super) struct FlowControl {
    /// The bytes that the broker may send before it gets more credit.
    pub credit_bytes: u64,
    /// The subscription's share of the consumer's buffer.
    pub window_bytes: u64,
}

/// One partition's batches, offsets and error from a subscription's frame.
pub(super) struct ReceivedPartition {
    pub error: Result<(), Error>,
    pub high_watermark: Offset,
    pub log_start: Offset,
    pub buffered: BufferedBatches,
}

/// A partition to subscribe to, and the offset to start at.
pub(super) struct FetchPosition {
    pub topic_id: TopicId,
    pub topic_partition: TopicPartition,
    pub offset: Offset,
}

impl Subscription {
    /// Sends a Subscribe request. Its frames go to `events`, tagged with `generation`.
    pub(super) fn start(
        connection: Connection,
        isolation: Isolation,
        parts: &[FetchPosition],
        flow: FlowControl,
        generation: u64,
        events: UnboundedSender<ConsumerEvent>,
    ) -> Result<Self, Error> {
        let bytes_max = FRAME_BYTES_MAX.min(flow.window_bytes.max(1));
        let bytes_max = u32::try_from(bytes_max).unwrap_or(u32::MAX);
        let fetch_parts = parts.iter().map(|part| FetchPart {
            topic: part.topic_id.0,
            partition: part.topic_partition.partition.0,
            epoch: -1,
            offset: part.offset.0,
            bytes_max,
        });
        let request = SubscribeRequest {
            credit_bytes: flow.credit_bytes,
            bytes_max,
            isolation: isolation.wire_value(),
            parts: fetch_parts.collect(),
        };

        let on_frame = move |frame| {
            // Sending fails only if the consumer was dropped.
            let _ = events.send(ConsumerEvent::Frame { generation, frame });
        };

        connection.hello().version(Api::Subscribe)?;
        let encode_request = |correlation| encode(correlation, 0, &request, Vec::new());
        let id = connection.subscribe(encode_request, std::sync::Arc::new(on_frame))?;

        Ok(Self {
            connection,
            id,
            generation,
            partitions: parts.iter().map(|part| part.topic_partition.clone()).collect(),
            window_bytes: flow.window_bytes,
            owed_bytes: 0,
        })
    }

    /// Records that `bytes` were consumed, and sends the collected credit once it reaches a quarter
    /// of the window.
    pub(super) fn return_credit(&mut self, bytes: u64) -> Result<(), Error> {
        self.owed_bytes += bytes;
        if self.owed_bytes < (self.window_bytes / CREDIT_STEPS_PER_WINDOW).max(1) {
            return Ok(());
        }
        self.connection.grant_credit(self.id, std::mem::take(&mut self.owed_bytes))
    }

    pub(super) fn unsubscribe(self) {
        self.connection.unsubscribe(self.id);
    }

    /// Splits a frame into its partitions, without copying the batches.
    ///
    /// # Errors
    /// If the frame is invalid, or has an error for the whole subscription.
    pub(super) fn decode_frame(
        &self,
        leader: LeaderCore,
        reply: &Reply,
    ) -> Result<Vec<ReceivedPartition>, Error> {
        reply.check_api(Api::Subscribe, SubscribeResponse::VERSION)?;
        let response = reply.meta.read::<SubscribeResponse>()?;
        check_code(response.error.to_native(), "", || "subscribe".to_owned())?;

        let payload = reply.payload();
        let ranges = response.parts.iter().map(|sent| payload_range(&sent.fetched));
        check_payload_ranges(ranges, reply.meta.header().payload_bytes)?;

        let received = response.parts.iter().map(|sent| {
            let index = usize::try_from(sent.part.to_native()).ok();
            let partition = index.and_then(|index| self.partitions.get(index));
            let partition = partition.ok_or_else(|| {
                Error::new(
                    Kind::Protocol,
                    "the broker sent a partition that is not in the subscription",
                )
            })?;

            let fetched = &sent.fetched;
            let range = payload_range(fetched);
            let begin = range.position as usize;
            let bytes = payload.slice(begin..begin + range.bytes as usize);
            let aborted = fetched
                .aborted
                .iter()
                .map(|txn| (Offset(txn.first.to_native()), ProducerId(txn.producer.to_native())));
            let aborted = AbortedFilter::new(Vec::from_iter(aborted));

            let context = || format!("read partition {partition}");
            Ok(ReceivedPartition {
                error: check_code(fetched.error.to_native(), "", context),
                high_watermark: Offset(fetched.high_watermark.to_native()),
                log_start: Offset(fetched.log_start.to_native()),
                buffered: BufferedBatches::new(partition.clone(), leader, bytes, aborted),
            })
        });

        received.collect()
    }
}

/// Returns the location of a partition's batches in its frame's payload.
fn payload_range(fetched: &ArchivedFetchedPart) -> PayloadRange {
    PayloadRange { position: fetched.position.to_native(), bytes: fetched.bytes.to_native() }
}
