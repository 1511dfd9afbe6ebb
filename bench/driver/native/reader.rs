//! A consuming connection in the native protocol.

use std::ops::Range;
use std::time::Duration;

use corelog_base::{Monotonic, Offset};
use corelog_connect::Security;
use corelog_record::iter_batches;
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::v1::{CreditRequest, FetchPart};
use corelog_wire::native::v2::{READ_UNCOMMITTED, SubscribeRequest, SubscribeResponse};
use corelog_wire::native::{Api, Message, PayloadRange, check_payload_ranges, encode};

use super::connection::{open_connection, response_meta, send_frame};
use super::discovery::LeaderCore;
use crate::connection::login::LoginSession;
use crate::connection::socket::FramedSocket;
use crate::measure::stats::ConsumerStats;
use crate::payload::read_stamp;
use crate::{Error, ErrorKind, clock};

/// How long one poll waits for records. The end of a run can be delayed by as much.
pub(super) const POLL_TIMEOUT: Duration = Duration::from_millis(250);
/// The subscription's flow control window: the bytes that the broker may send ahead.
const CREDIT_BYTES: u64 = 32 << 20;
/// The credit that accumulates before it is returned to the broker in one request.
const CREDIT_RETURN_BYTES_MIN: u64 = CREDIT_BYTES / 4;
/// The requested limit on the record bytes in one frame of the subscription.
const FRAME_BYTES_MAX: u32 = 1 << 20;
/// The correlation id of the connection's only subscription.
const SUBSCRIPTION_ID: u64 = 1;

/// A connection that subscribes to some partitions of one leader.
#[derive(Debug)]
pub(crate) struct SubscriptionReader {
    socket: FramedSocket,
    session: LoginSession,
    /// The read progress of each partition, in the order of the Subscribe request.
    partitions: Vec<SubscriptionProgress>,
    /// Whether to read the records that existed when the run started, instead of following new
    /// ones.
    reads_history: bool,
    /// The received bytes that have not been returned to the broker as credit yet.
    owed_credit_bytes: u64,
    /// The location of the latest frame in the socket's input, until it has been counted.
    frame: Option<Range<usize>>,
    /// When the latest poll began.
    polled_at: Monotonic,
    /// When the latest frame was complete.
    received_at: Monotonic,
}

/// How far a subscription has got in one partition.
#[derive(Clone, Copy, Debug)]
struct SubscriptionProgress {
    /// The next offset to read.
    next: Offset,
    /// The partition's end offset when the run started.
    end: Offset,
}

impl SubscriptionReader {
    /// Connects to `leader` and subscribes. Reading starts at the earliest offsets with
    /// `reads_history`, otherwise at the latest.
    pub(crate) fn new(
        leader: &LeaderCore,
        security: &Security,
        reads_history: bool,
    ) -> Result<Self, Error> {
        let (mut socket, session) = open_connection(&leader.address, security)?;
        socket.set_read_timeout(POLL_TIMEOUT)?;

        let starts = leader.partitions.iter().map(|span| SubscriptionProgress {
            next: if reads_history { span.first } else { span.end },
            end: span.end,
        });
        let partitions: Vec<SubscriptionProgress> = starts.collect();

        let parts = leader.partitions.iter().zip(&partitions).map(|(span, progress)| FetchPart {
            topic: leader.topic.0,
            partition: span.index.0,
            epoch: -1,
            offset: progress.next.0,
            bytes_max: FRAME_BYTES_MAX,
        });
        let request = SubscribeRequest {
            credit_bytes: CREDIT_BYTES,
            bytes_max: FRAME_BYTES_MAX,
            isolation: READ_UNCOMMITTED,
            parts: parts.collect(),
        };
        send_frame(&mut socket, encode(SUBSCRIPTION_ID, 0, &request, Vec::new())?)?;

        let now = clock::now();
        Ok(Self {
            socket,
            session,
            partitions,
            reads_history,
            owed_credit_bytes: 0,
            frame: None,
            polled_at: now,
            received_at: now,
        })
    }

    /// Returns whether all history has been read. Always false for a reader that follows new
    /// records.
    pub(crate) fn is_done(&self) -> bool {
        self.reads_history && self.partitions.iter().all(|progress| progress.next >= progress.end)
    }

    /// Waits for the next frame, and gives up once nothing has arrived for [`POLL_TIMEOUT`].
    pub(crate) fn poll(&mut self) -> Result<(), Error> {
        self.polled_at = clock::now();
        if self.session.needs_renewal(self.polled_at) {
            self.session.renew(&mut self.socket)?;
        }

        loop {
            self.frame = self.socket.next_frame()?;
            if self.frame.is_some() {
                self.received_at = clock::now();
                return Ok(());
            }
            if !self.socket.fill()? && clock::now().since(self.polled_at) >= POLL_TIMEOUT {
                return Ok(());
            }
        }
    }

    /// Decodes the frame that the last [`Self::poll`] received, adds its records to `stats`, and
    /// returns credit to the broker.
    pub(crate) fn count_received(&mut self, stats: &mut ConsumerStats) -> Result<(), Error> {
        let Some(frame) = self.frame.take() else {
            return Ok(());
        };

        let frame = self.socket.bytes(frame);
        let meta = response_meta(frame, Api::Subscribe, SubscribeResponse::VERSION)?;
        let header = *meta.header();
        let response = meta.read::<SubscribeResponse>()?;
        check_subscription_error(response.error.to_native())?;
        if header.correlation != SUBSCRIPTION_ID || !header.has_more() {
            return Err(Error::new(ErrorKind::Protocol, "the subscription ended"));
        }

        let ranges = || {
            response.parts.iter().map(|delivery| PayloadRange {
                position: delivery.fetched.position.to_native(),
                bytes: delivery.fetched.bytes.to_native(),
            })
        };
        check_payload_ranges(ranges(), header.payload_bytes)?;
        let payload = frame.get(header.payload_position()..).unwrap_or_default();

        let mut records = 0;
        let mut bytes = 0;
        for (delivery, range) in response.parts.iter().zip(ranges()) {
            check_subscription_error(delivery.fetched.error.to_native())?;
            let index = usize::try_from(delivery.part.to_native()).unwrap_or(usize::MAX);
            let progress = self.partitions.get_mut(index);
            let progress = progress.ok_or(Error::new(
                ErrorKind::Protocol,
                "the broker sent a partition that is not in the subscription",
            ))?;

            let start = range.position as usize;
            let data = payload.get(start..start + range.bytes as usize);
            for batch in iter_batches(data.unwrap_or_default()) {
                let (header, batch) = batch?;
                // Skip batches that were already read, and those beyond the end of the history.
                if header.last_offset() < progress.next
                    || self.reads_history && progress.next >= progress.end
                {
                    continue;
                }

                progress.next = header.next_offset();
                records += u64::try_from(header.record_count).unwrap_or(0);
                bytes += batch.len() as u64;
                if !self.reads_history {
                    stats.record_batch(read_stamp(batch)?, self.received_at);
                }
            }
        }

        if records > 0 {
            stats.record_response(records, bytes, self.polled_at, self.received_at);
        }
        self.return_credit(u64::from(header.payload_bytes))
    }

    /// Adds `bytes` to the owed credit, and sends a Credit request once enough has accumulated.
    fn return_credit(&mut self, bytes: u64) -> Result<(), Error> {
        self.owed_credit_bytes += bytes;
        if self.owed_credit_bytes < CREDIT_RETURN_BYTES_MIN {
            return Ok(());
        }

        let request = CreditRequest {
            subscription: SUBSCRIPTION_ID,
            bytes: std::mem::take(&mut self.owed_credit_bytes),
        };
        send_frame(&mut self.socket, encode(0, 0, &request, Vec::new())?)
    }
}

/// Turns the error code of a subscription into a `Refused` error, unless it is `NONE`.
fn check_subscription_error(error: i16) -> Result<(), Error> {
    let code = ErrorCode(error);
    if code.is_none() {
        return Ok(());
    }
    Err(Error::new(ErrorKind::Refused, format!("a subscription was refused: {code}")))
}
