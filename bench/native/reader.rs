//! A consuming connection in the native protocol.

use std::ops::Range;
use std::time::Duration;

use corelog_base::{Monotonic, Offset};
use corelog_connect::Security;
use corelog_record::batches;
use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::v1::{CreditRequest, FetchPart, SubscribeRequest, SubscribeResponse};
use corelog_wire::native::{Api, Place as PayloadRange, check_places, encode};

use super::greeting::{greet, meta, send};
use super::layout::Owner;
use crate::login::Session;
use crate::payload::stamp_of;
use crate::socket::Socket;
use crate::tally::Consumed;
use crate::{Error, Kind, clock};

/// How long one poll waits for records. The end of a run can be delayed by as much.
pub(super) const WAIT/*>POLL_TIMEOUT*/: Duration = Duration::from_millis(250);
/// The subscription's flow control window: the bytes that the broker may send ahead.
const CREDIT_BYTES: u64 = 32 << 20;
/// The credit that accumulates before it is returned to the broker in one request.
const CREDIT_RETURN_BYTES_MIN: u64 = CREDIT_BYTES / 4;
/// The requested limit on the record bytes in one frame of the subscription.
const FRAME_BYTES_MAX: u32 = 1 << 20;
/// The correlation id of the connection's only subscription.
const SUBSCRIPTION/*>SUBSCRIPTION_ID*/: u64 = 1;

/// A connection that subscribes to some partitions of one leader.
#[derive(Debug)]
pub(crate) struct Reader/*>SubscriptionReader*/ {
    socket: Socket,
    session: Session,
    /// The read progress of each partition, in the order of the Subscribe request.
    partitions: Vec<Place>,
    /// Whether to read the records that existed when the run started, instead of following new
    /// ones.
    history/*>reads_history*/: bool,
    /// The received bytes that have not been returned to the broker as credit yet.
    owed/*>owed_credit_bytes*/: u64,
    /// The location of the latest frame in the socket's input, until it has been counted.
    frame: Option<Range<usize>>,
    /// When the latest poll began.
    asked/*>polled_at*/: Monotonic,
    /// When the latest frame was complete.
    came/*>received_at*/: Monotonic,
}

/// How far a subscription has got in one partition.
#[derive(Clone, Copy, Debug)]
struct Place/*>SubscriptionProgress*/ {
    /// The next offset to read.
    next: Offset,
    /// The partition's end offset when the run started.
    end: Offset,
}

impl Reader {
    /// Connects to `leader` and subscribes. Reading starts at the earliest offsets with
    /// `reads_history`, otherwise at the latest.
    pub(super) fn new(leader: &Owner, security: &Security, reads_history: bool) -> Result<Self, Error> {
        let (mut socket, session, _) = greet(&leader.address, Api::Subscribe, security)?;
        socket.set_read_timeout(WAIT)?;
        let starts = leader.partitions.iter().map(|span| Place {
            next: if reads_history { span.first } else { span.end },
            end: span.end,
        });
        let partitions: Vec<Place> = starts.collect();
        let parts = leader.partitions.iter().zip(&partitions);
        let parts = parts.map(|(span, progress)| FetchPart {
            topic: leader.topic.0,
            partition: span.index.0,
            epoch: -1,
            offset: progress.next.0,
            bytes_max: FRAME_BYTES_MAX,
        });
        let request = SubscribeRequest {
            credit_bytes: CREDIT_BYTES,
            bytes_max: FRAME_BYTES_MAX,
            parts: parts.collect(),
        };
        send(&mut socket, encode(SUBSCRIPTION, 0, &request, Vec::new())?)?;
        let now = clock::now();
        Ok(Self {
            socket,
            session,
            partitions,
            history: reads_history,
            owed: 0,
            frame: None,
            asked: now,
            came: now,
        })
    }

    /// Returns whether all history has been read. Always false for a reader that follows new
    /// records.
    pub(crate) fn is_done(&self) -> bool {
        self.history && self.partitions.iter().all(|progress| progress.next >= progress.end)
    }

    /// Waits for the next frame, and gives up once nothing has arrived for [`WAIT`].
    pub(crate) fn wait/*>poll*/(&mut self) -> Result<(), Error> {
        self.asked = clock::now();
        if self.session.is_due(self.asked) {
            self.session.renew(&mut self.socket)?;
        }
        loop {
            self.frame = self.socket.frame()?;
            if self.frame.is_some() {
                self.came = clock::now();
                return Ok(());
            }
            if !self.socket.fill()? && clock::now().since(self.asked) >= WAIT {
                return Ok(());
            }
        }
    }

    /// Decodes the frame that the last [`Self::wait`] received, adds its records to `stats`, and
    /// returns credit to the broker.
    pub(crate) fn count/*>count_received*/(&mut self, stats: &mut Consumed) -> Result<(), Error> {
        let Some(frame) = self.frame.take() else {
            return Ok(());
        };
        let frame = self.socket.bytes(frame);
        let meta = meta(frame, Api::Subscribe, 1)?;
        let header = *meta.header();
        let response = meta.read::<SubscribeResponse>()?;
        check(response.error.to_native())?;
        if header.correlation != SUBSCRIPTION || !header.has_more() {
            return Err(Error::new(Kind::Protocol, "the subscription ended"));
        }
        let ranges = || {
            response.parts.iter().map(|delivery| PayloadRange {
                position: delivery.fetched.position.to_native(),
                bytes: delivery.fetched.bytes.to_native(),
            })
        };
        check_places(ranges(), header.payload_bytes)?;
        let payload = frame.get(header.payload_at()..).unwrap_or_default();
        let mut records = 0;
        let mut bytes = 0;
        for (delivery, range) in response.parts.iter().zip(ranges()) {
            check(delivery.fetched.error.to_native())?;
            let index = usize::try_from(delivery.part.to_native()).unwrap_or(usize::MAX);
            let progress = self.partitions.get_mut(index);
            let progress = progress.ok_or(Error::new(Kind::Protocol, "the broker sent a partition that is not in the subscription"))?;
            let start = range.position as usize;
            let data = payload.get(start..start + range.bytes as usize);
            for batch in batches(data.unwrap_or_default()) {
                let (header, batch) = batch?;
                // Skip batches that were already read, and those beyond the end of the history.
                if header.last_offset() < progress.next || self.history && progress.next >= progress.end {
                    continue;
                }
                progress.next = header.next_offset();
                records += u64::try_from(header.record_count).unwrap_or(0);
                bytes += batch.len() as u64;
                if !self.history {
                    stats.batch(stamp_of(batch)?, self.came);
                }
            }
        }
        if records > 0 {
            stats.arrived(records, bytes, self.asked, self.came);
        }
        self.give_back(u64::from(header.payload_bytes))
    }

    /// Adds `bytes` to the owed credit, and sends a Credit request once enough has accumulated.
    fn give_back/*>return_credit*/(&mut self, bytes: u64) -> Result<(), Error> {
        self.owed += bytes;
        if self.owed < CREDIT_RETURN_BYTES_MIN {
            return Ok(());
        }
        let request = CreditRequest {
            subscription: SUBSCRIPTION,
            bytes: std::mem::take(&mut self.owed),
        };
        send(&mut self.socket, encode(0, 0, &request, Vec::new())?)
    }
}

/// Turns the error code of a subscription into a `Refused` error, unless it is `NONE`.
fn check/*>check_subscription_error*/(error: i16) -> Result<(), Error> {
    let code = ErrorCode(error);
    if code.is_none() {
        return Ok(());
    }
    Err(Error::new(
        Kind::Refused,
        format!("a subscription was refused: {code}"),
    ))
}
