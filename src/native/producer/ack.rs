//! Acknowledgements: one shared result per batch, however many records wait for it.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use corelog_base::{Offset, PartitionIndex, TimestampMs};

use crate::Error;
use crate::error::closed;

/// The partition and offset at which a record was written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Acknowledged {
    pub partition: PartitionIndex,
    pub offset: Offset,
    /// The broker's timestamp, if the topic uses the log append time.
    pub append_time: Option<TimestampMs>,
}

/// The offset and time at which the broker appended a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Placed/*>AppendedBatch*/ {
    pub base_offset: Offset,
    pub append_time: Option<TimestampMs>,
}

/// The future result of a batch, for which the [`Ack`]s of its records wait. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct Settlement/*>BatchCompletion*/ {
    partition: PartitionIndex,
    state: Arc<Mutex<State>>,
}

/// A batch's result, or the wakers that wait for it.
#[derive(Debug)]
enum State/*>CompletionState*/ {
    /// There is no result yet. The wakers are indexed by the record's index in the batch.
    Waiting(Vec<Option<Waker>>),
    Settled/*>Completed*/(Result<Placed, Error>),
}

impl Settlement {
    pub(super) fn new(partition: PartitionIndex) -> Self {
        Self {
            partition,
            state: Arc::new(Mutex::new(State::Waiting(Vec::new()))),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores the batch's result, and wakes all waiting records. Only the first call has an effect.
    pub(super) fn settle/*>complete*/(&self, result: Result<Placed, Error>) {
        let mut state = self.lock();
        let State::Waiting(wakers) = &mut *state else {
            return;
        };
        let wakers = std::mem::take(wakers);
        *state = State::Settled(result);
        drop(state);
        wakers.into_iter().flatten().for_each(Waker::wake);
    }

    /// Returns the batch's result, or registers the waker of one record.
    fn poll(&self, record_index: usize, context: &Context<'_>) -> Poll<Result<Placed, Error>> {
        match &mut *self.lock() {
            State::Settled(result) => Poll::Ready(result.clone()),
            State::Waiting(wakers) => {
                if wakers.len() <= record_index {
                    wakers.resize(record_index + 1, None);
                }
                let slot = &mut wakers[record_index];
                if !slot.as_ref().is_some_and(|w| w.will_wake(context.waker())) {
                    *slot = Some(context.waker().clone());
                }
                Poll::Pending
            }
        }
    }

    /// Returns the acknowledgement future of one record of the batch.
    pub(super) fn ack(&self, record_index: u32) -> Ack {
        Ack {
            settlement: self.clone(),
            place: record_index,
        }
    }
}

/// The duty to complete a batch. Dropping it without a result fails the batch's records with
/// `Closed`.
#[derive(Debug)]
pub(super) struct Settles/*>CompletionGuard*/(pub(super) Settlement);

impl Drop for Settles {
    fn drop(&mut self) {
        self.0.settle(Err(closed()));
    }
}

/// A summary of batches that have succeeded or failed, for flushes, commits and counters.
#[derive(Default)]
pub(super) struct Settled/*>CompletedBatches*/ {
    pub ids/*>batch_ids*/: Vec<u64>,
    pub records_written: u64,
    pub records_failed: u64,
    /// The error of the first batch that failed.
    pub error/*>first_error*/: Option<Error>,
}

impl Settled {
    /// Completes a batch with `result`, which resolves its acknowledgements, and adds it to the
    /// summary.
    pub(super) fn add/*>complete*/(
        &mut self,
        batch_id: u64,
        records: i32,
        completion: &Settles,
        result: Result<Placed, Error>,
    ) {
        let records = u64::from(records.unsigned_abs());
        match &result {
            Ok(_) => self.records_written += records,
            Err(error) => {
                self.records_failed += records;
                self.error.get_or_insert_with(|| error.clone());
            }
        }
        self.ids.push(batch_id);
        completion.0.settle(result);
    }
}

/// A future that resolves when a record is acknowledged or has failed. The record is sent even if
/// this is dropped. In a transaction, an acknowledged record counts only once the transaction
/// commits.
#[derive(Debug)]
pub struct Ack {
    settlement/*>completion*/: Settlement,
    /// The record's index in its batch.
    place/*>record_index*/: u32,
}

impl Future for Ack {
    type Output = Result<Acknowledged, Error>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = self.settlement.poll(self.place as usize, context);
        polled.map(|result| {
            result.map(|appended| Acknowledged {
                partition: self.settlement.partition,
                offset: appended.base_offset.plus(i64::from(self.place)),
                append_time: appended.append_time,
            })
        })
    }
}
