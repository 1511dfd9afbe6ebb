//! One partition's batches in flight: their sequence numbers and outcomes. No I/O, no clock.
//!
//! These rules prevent duplicates and reordering:
//! - A batch keeps its sequence through all attempts, and the broker remembers a producer's last
//!   five batches. So no batch is sent until the fifth before it is complete, even if those in
//!   between are. Otherwise the broker would forget a batch that may be retried.
//! - A partition accepts any first sequence from an unknown producer. So the first batch of an
//!   epoch is alone in flight until it is acknowledged.
//! - After a retriable error, nothing is sent until every batch in flight has its response. Then
//!   the remaining batches are resent, in order.
//! - When a batch is given up, it may have been written, or an attempt may still be on its way. So
//!   later batches use the next epoch, from sequence 0, and the broker rejects late attempts. The
//!   batches after one that has timed out are given up too.
//! - The batches after a rejected batch were not written, because they would have left a gap. They
//!   get new sequences. The batches before it may have been written: they keep their sequences, and
//!   must complete first.
//! - An earlier attempt may have written the batch that is rejected now. Then the batches after it
//!   keep their sequences too, until the broker reports a gap.
//! - A new leader has all batches that were committed before it, and the old leader commits no
//!   more. So batches without a response go to the new leader, as after a broken connection.
//! - In a transaction, the coordinator assigns the epoch, and no batch gets a new sequence. A batch
//!   that fails also fails its transaction, and nothing more of that transaction is sent.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use corelog_base::{ProducerEpoch, ProducerId};
use corelog_record::{ProducerState, stamp_producer};
use corelog_wire::kafka::ErrorCode;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::ack::{Placed, Settled, Settles};
use super::open::OpenBatch;
use crate::{Error, Kind};

/// The maximum number of batches in flight per partition. The broker remembers this many per
/// producer to detect duplicates.
pub(super) const IN_FLIGHT_MAX: usize = 5;

/// A producer id and epoch, by which the broker recognises retried batches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Identity/*>ProducerIdentity*/ {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

/// The driver's number for one Produce request.
pub(super) type Request/*>RequestId*/ = u64;

/// An encoded batch that was sent at least once, and is kept for retries.
struct Batch/*>InFlightBatch*/ {
    /// The accumulator's id for the batch. Later batches have higher ids.
    id: u64,
    bytes: Bytes,
    records/*>record_count*/: i32,
    settles/*>completion*/: Settles,
    /// The time at which the delivery timeout expires.
    deadline: Instant,
    /// The request that carries the batch. `None` if the batch awaits a retry, or is complete.
    request/*>request_id*/: Option<Request>,
    /// The run of sequence numbers that the batch belongs to. See [`Lane::forsake_from`].
    era/*>generation*/: u64,
    /// Whether the batch was not written, and must get a sequence of the current generation.
    renumber/*>needs_new_sequence*/: bool,
    /// Whether an earlier attempt may have written the batch.
    in_doubt/*>may_be_written*/: bool,
    /// Whether the batch has its result. It still counts as in flight until all earlier batches are
    /// complete.
    settled/*>is_complete*/: bool,
    /// The batch's space in the producer's buffer, which is freed on drop.
    _room/*>_buffer_permit*/: OwnedSemaphorePermit,
}

impl Batch {
    fn is_due/*>awaits_retry*/(&self) -> bool {
        self.request.is_none() && !self.settled
    }
}

/// Whether a partition is sending, or recovering from an error.
enum Standing/*>SendState*/ {
    Flowing/*>Sending*/,
    /// Waits for the responses to all batches in flight, before the remaining ones are resent.
    Draining {
        /// The first retriable error. `None` if the retry needs no back-off.
        error: Option<Error>,
    },
    /// Backs off until this time.
    Paused(Instant),
}

/// The producer id and epoch with which a partition's batches are stamped.
#[derive(Clone, Copy, PartialEq)]
enum Numbering/*>Sequencing*/ {
    /// Idempotence is off, so a retry may write twice.
    Off,
    /// The producer is idempotent, and bumps the epoch by itself.
    As/*>Idempotent*/(Identity),
    /// The id and epoch are those of the last batch's transaction.
    Transaction/*>Transactional*/(Identity),
    /// The epochs of the producer id are used up. Nothing is sent until there is a new id.
    Exhausted,
}

/// The sent batches of one partition. It assigns sequence numbers, and decides which batches are
/// retried, renumbered or failed.
pub(super) struct Lane/*>InFlightQueue*/ {
    numbering/*>sequencing*/: Numbering,
    /// The base sequence of the next new batch.
    sequence/*>next_sequence*/: i32,
    /// The number of times that the sequences were restarted.
    era/*>generation*/: u64,
    /// Whether the broker has acknowledged a batch since the sequences last started at 0.
    established/*>is_established*/: bool,
    /// The id of the last batch that was rejected after an attempt that may have written it.
    /// Whether it left a sequence gap is unknown.
    gap_behind/*>possible_gap_after*/: Option<u64>,
    in_flight_max: usize,
    batches: VecDeque<Batch>,
    standing/*>state*/: Standing,
    /// The error of the last failed attempt. A success clears it.
    last/*>last_error*/: Option<Error>,
    /// The batches that have completed since the driver last took them.
    settled/*>completed*/: Settled,
}

impl Lane {
    pub(super) fn new(identity: Option<Identity>, in_flight_max: usize) -> Self {
        Self {
            numbering: identity.map_or(Numbering::Off, Numbering::As),
            sequence: 0,
            era: 0,
            established: false,
            gap_behind: None,
            in_flight_max: in_flight_max.clamp(1, IN_FLIGHT_MAX),
            batches: VecDeque::new(),
            standing: Standing::Flowing,
            last: None,
            settled: Settled::default(),
        }
    }

    /// Returns whether batches have sequence numbers, so that the broker recognises a retry.
    pub(super) fn is_numbered/*>is_idempotent*/(&self) -> bool {
        !matches!(self.numbering, Numbering::Off)
    }

    fn is_transactional(&self) -> bool {
        matches!(self.numbering, Numbering::Transaction(_))
    }

    /// Returns whether the epochs are used up, so that a new producer id is needed.
    pub(super) fn needs_identity(&self) -> bool {
        matches!(self.numbering, Numbering::Exhausted)
    }

    /// Adopts a new producer id, but only if the old one is used up.
    pub(super) fn set_identity(&mut self, identity: Identity) {
        if self.needs_identity() {
            self.numbering = Numbering::As(identity);
        }
    }

    /// Returns the error of the last failed attempt, if none has succeeded since.
    pub(super) fn last_error(&self) -> Option<&Error> {
        self.last.as_ref()
    }

    /// Takes the summary of the batches that have completed since the last call.
    pub(super) fn take_settled/*>take_completed*/(&mut self) -> Settled {
        std::mem::take(&mut self.settled)
    }

    /// Returns the end of the back-off, if the partition is paused.
    pub(super) fn paused_until(&self) -> Option<Instant> {
        match self.standing {
            Standing::Paused(until) => Some(until),
            _ => None,
        }
    }

    /// Returns how many batches may be in flight now: only one until the first of an epoch is
    /// acknowledged.
    fn window/*>in_flight_limit*/(&self) -> usize {
        match (self.numbering, self.established) {
            (Numbering::As(_) | Numbering::Transaction(_), false) => 1,
            (Numbering::Exhausted, _) => 0,
            _ => self.in_flight_max,
        }
    }

    /// Returns the number of batches that await a response.
    pub(super) fn under_way/*>in_flight_count*/(&self) -> usize {
        self.batches.iter().filter(|b| b.request.is_some()).count()
    }

    /// Returns whether a new batch may be sent now.
    pub(super) fn has_room/*>can_send_new*/(&self) -> bool {
        let is_sending = matches!(self.standing, Standing::Flowing);
        is_sending && self.batches.len() < self.window() && !self.batches.iter().any(Batch::is_due)
    }

    /// Gives a new batch its sequence, encodes it, and tracks it as part of this request. Returns
    /// the bytes to send.
    pub(super) fn send/*>start_batch*/(&mut self, unsent: OpenBatch, deadline: Instant, request_id: Request) -> Bytes {
        debug_assert!(self.has_room());
        let mut builder = unsent.builder;
        if let Some(identity) = unsent.transaction {
            self.join(identity);
            builder.transactional();
        }
        let records = builder.count();
        let state = self.number(records);
        builder.producer(state);
        let bytes = builder.finish().freeze();
        self.batches.push_back(Batch {
            id: unsent.id,
            bytes: bytes.clone(),
            records,
            settles: unsent.settles,
            deadline,
            request: Some(request_id),
            era: self.era,
            renumber: false,
            in_doubt: false,
            settled: false,
            _room: unsent.room,
        });
        bytes
    }

    /// Switches to a transaction's id and epoch, if they are new. Each transaction's sequences
    /// start at 0.
    fn join/*>enter_transaction*/(&mut self, identity: Identity) {
        if self.numbering != Numbering::Transaction(identity) {
            assert!(self.is_empty(), "the previous transaction's batches are complete");
            self.numbering = Numbering::Transaction(identity);
            self.sequence = 0;
            self.established = false;
        }
    }

    /// Returns the producer id, epoch and base sequence for a batch, and advances the sequence by
    /// `records`.
    fn number/*>assign_sequence*/(&mut self, records: i32) -> ProducerState {
        let (Numbering::As(identity) | Numbering::Transaction(identity)) = self.numbering else {
            return ProducerState::NONE;
        };
        let state = ProducerState {
            id: identity.id,
            epoch: identity.epoch,
            base_sequence: self.sequence,
        };
        // Sequences wrap from 2^31 - 1 to 0.
        self.sequence = self.sequence.wrapping_add(records) & i32::MAX;
        state
    }

    /// Returns the oldest batch that awaits a retry, if it may be sent now, and tracks it as part
    /// of this request.
    pub(super) fn resend/*>next_retry*/(&mut self, now: Instant, request_id: Request) -> Option<Bytes> {
        if self.needs_identity() {
            return None;
        }
        if let Standing::Paused(until) = self.standing
            && until <= now
        {
            self.standing = Standing::Flowing;
        }
        let is_sending = matches!(self.standing, Standing::Flowing);
        let window = self.window();
        if !is_sending || self.under_way() >= window {
            return None;
        }
        let index = self.batches.iter().position(Batch::is_due)?;
        if self.batches[index].renumber {
            if index > 0 {
                // The earlier batches keep their sequences, and must complete first.
                return None;
            }
            self.renumber_all();
        }
        let batch = &mut self.batches[index];
        batch.request = Some(request_id);
        Some(batch.bytes.clone())
    }

    /// Stamps all incomplete batches with the current epoch and with new sequences.
    fn renumber_all(&mut self) {
        self.batches.retain(|batch| !batch.settled);
        for index in 0..self.batches.len() {
            let state = self.number(self.batches[index].records);
            let batch = &mut self.batches[index];
            let mut bytes = BytesMut::from(&batch.bytes[..]);
            stamp_producer(&mut bytes, state);
            batch.bytes = bytes.freeze();
            batch.era = self.era;
            batch.renumber = false;
            batch.in_doubt = false;
        }
    }

    /// Restarts the sequences, because the topic was created again and has none of the earlier
    /// batches.
    pub(super) fn start_over/*>reset_for_new_topic*/(&mut self) {
        self.forsake_from(0);
    }

    /// Records that the batch of request `from` is sent with request `to` instead.
    pub(super) fn moved/*>move_to_request*/(&mut self, from: Request, to: Request) {
        for batch in &mut self.batches {
            if batch.request == Some(from) {
                batch.request = Some(to);
            }
        }
    }

    /// Returns whether no batch awaits a response or a retry.
    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Stops waiting for the responses in flight, and queues their batches for a retry. `error`
    /// must be retriable.
    pub(super) fn abandon/*>abandon_requests*/(&mut self, error: &Error) {
        debug_assert!(error.is_retriable());
        for index in 0..self.batches.len() {
            if self.batches[index].request.is_some() {
                self.refused(index, error.clone());
            }
        }
    }

    /// Applies the broker's result for the batch that this request carried.
    pub(super) fn answered/*>handle_result*/(&mut self, request_id: Request, result: Result<Placed, Error>) {
        let mut batches = self.batches.iter();
        let Some(index) = batches.position(|batch| batch.request == Some(request_id)) else {
            // The batch has failed or was abandoned meanwhile.
            return;
        };
        match result {
            Ok(appended) => {
                let batch = &self.batches[index];
                self.established |= batch.era == self.era;
                // A success after the rejected batch shows that it left no gap.
                self.gap_behind = self.gap_behind.filter(|refused| *refused > batch.id);
                self.last = None;
                self.settle(index, Ok(appended));
            }
            Err(error) => self.refused(index, error),
        }
    }

    /// Decides what an error means for the batch at `index`: a retry, new sequences, or failure of
    /// this batch or of all.
    fn refused/*>handle_error*/(&mut self, index: usize, error: Error) {
        let code = match error.kind {
            Kind::Broker(code) => code,
            _ => ErrorCode::NONE,
        };
        let draining = matches!(self.standing, Standing::Draining { .. });
        match code {
            // The gap is expected: an earlier batch awaits a retry, or was rejected.
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER if index > 0 || draining => {
                self.batches[index].request = None;
                self.drain(None);
            }
            _ if self.is_transactional() && !error.is_retriable() => self.give_up(&error),
            // The gap shows that the earlier rejected batch was not written. Neither was this one.
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER if self.gap_behind.is_some() => {
                self.batches[index].request = None;
                self.forsake_from(index);
                self.drain(None);
            }
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
            | ErrorCode::UNKNOWN_PRODUCER_ID
            | ErrorCode::INVALID_PRODUCER_EPOCH
            | ErrorCode::PRODUCER_FENCED => {
                let context = format!("{error}: the broker lacks this producer's earlier batches");
                self.give_up(&Error::new(Kind::Sequence, context));
            }
            _ if error.is_retriable() => {
                self.batches[index].request = None;
                self.batches[index].in_doubt = true;
                self.last = Some(error.clone());
                self.drain(Some(error));
            }
            // An earlier attempt wrote the batch, so long ago that the broker no longer has its
            // offset.
            ErrorCode::DUPLICATE_SEQUENCE_NUMBER => self.settle(index, Err(error)),
            // The broker has rejected this attempt for good, without writing it.
            code if code.0 > 0 => {
                if self.batches[index].in_doubt {
                    self.gap_behind = Some(self.batches[index].id);
                } else {
                    self.forsake_from(index + 1)
                }
                self.settle(index, Err(error));
                self.drain(None);
            }
            // Whether it was written is not known.
            _ => self.give_up(&error),
        }
    }

    /// Stops sending until all batches in flight have their responses. The first error is kept.
    fn drain/*>begin_draining*/(&mut self, error: Option<Error>) {
        match &mut self.standing {
            Standing::Draining { error: first } => *first = first.take().or(error),
            _ => self.standing = Standing::Draining { error },
        }
    }

    /// Returns `Some` once draining is over. The caller must then call [`Lane::pause`]. The inner
    /// value is the error that calls for a back-off, or `None` for an immediate retry.
    pub(super) fn drained/*>take_drain_result*/(&mut self) -> Option<Option<Error>> {
        let Standing::Draining { error } = &mut self.standing else {
            return None;
        };
        if self.batches.iter().any(|batch| batch.request.is_some()) {
            return None;
        }
        Some(error.take())
    }

    /// Holds back all sending until the given time.
    pub(super) fn pause(&mut self, until: Instant) {
        self.standing = Standing::Paused(until);
    }

    /// Completes the batch at `index` with `result`, and drops the complete batches at the front of
    /// the queue.
    fn settle/*>complete*/(&mut self, index: usize, result: Result<Placed, Error>) {
        if let Some(batch) = self.batches.get_mut(index) {
            self.settled
                .add(batch.id, batch.records, &batch.settles, result);
            batch.settled = true;
            batch.request = None;
        }
        while self.batches.pop_front_if(|batch| batch.settled).is_some() {}
    }

    /// Returns whether the oldest batch has passed its delivery timeout.
    pub(super) fn is_overdue(&self, now: Instant) -> bool {
        let oldest = self.batches.front();
        oldest.is_some_and(|batch| batch.deadline <= now)
    }

    /// Fails all incomplete batches. Later batches use the next epoch.
    pub(super) fn give_up/*>fail_all*/(&mut self, error: &Error) {
        for batch in self.batches.drain(..).filter(|batch| !batch.settled) {
            self.settled
                .add(batch.id, batch.records, &batch.settles, Err(error.clone()));
        }
        self.forsake_from(0);
        self.standing = Standing::Flowing;
    }

    /// Bumps the epoch, restarts the sequence at 0, and marks the batches from `index` on for new
    /// sequences. Does nothing in a transaction.
    fn forsake_from/*>restart_sequences*/(&mut self, index: usize) {
        if self.is_transactional() {
            return;
        }
        self.gap_behind = self.gap_behind.filter(|_| index > 0);
        let later = self.batches.iter_mut().skip(index);
        later.for_each(|batch| batch.renumber = true);
        self.era += 1;
        self.sequence = 0;
        self.established = false;
        if let Numbering::As(identity) = self.numbering {
            let next = identity.epoch.0.checked_add(1);
            self.numbering = next.map_or(Numbering::Exhausted, |epoch| {
                Numbering::As(Identity {
                    epoch: ProducerEpoch(epoch),
                    ..identity
                })
            });
        }
    }
}
