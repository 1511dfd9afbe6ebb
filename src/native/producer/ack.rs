//! Acknowledgements: one shared result per batch, however many records wait for it.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use corelog_base::{Offset, PartitionIndex, TimestampMs};

use crate::Error;
use crate::error::closed_error;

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
pub(super) struct AppendedBatch {
    pub base_offset: Offset,
    pub append_time: Option<TimestampMs>,
}

/// The future result of a batch, for which the [`Ack`]s of its records wait. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct BatchCompletion {
    partition: PartitionIndex,
    state: Arc<Mutex<CompletionState>>,
}

/// A batch's result, or the wakers that wait for it.
#[derive(Debug)]
enum CompletionState {
    /// There is no result yet. The wakers are indexed by the record's index in the batch.
    Waiting(Vec<Option<Waker>>),
    Completed(Result<AppendedBatch, Error>),
}

impl BatchCompletion {
    pub(super) fn new(partition: PartitionIndex) -> Self {
        Self {
            partition,
            state: Arc::new(Mutex::new(CompletionState::Waiting(Vec::new()))),
        }
    }

    fn lock(&self) -> MutexGuard<'_, CompletionState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores the batch's result, and wakes all waiting records. Only the first call has an effect.
    pub(super) fn complete(&self, result: Result<AppendedBatch, Error>) {
        let mut state = self.lock();
        let CompletionState::Waiting(wakers) = &mut *state else {
            return;
        };
        let wakers = std::mem::take(wakers);
        *state = CompletionState::Completed(result);
        drop(state);
        wakers.into_iter().flatten().for_each(Waker::wake);
    }

    /// Returns the batch's result, or registers the waker of one record.
    fn poll(
        &self,
        record_index: usize,
        context: &Context<'_>,
    ) -> Poll<Result<AppendedBatch, Error>> {
        match &mut *self.lock() {
            CompletionState::Completed(result) => Poll::Ready(result.clone()),
            CompletionState::Waiting(wakers) => {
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
            completion: self.clone(),
            record_index,
        }
    }
}

/// The duty to complete a batch. Dropping it without a result fails the batch's records with
/// `Closed`.
#[derive(Debug)]
pub(super) struct CompletionGuard(pub(super) BatchCompletion);

impl Drop for CompletionGuard {
    fn drop(&mut self) {
        self.0.complete(Err(closed_error()));
    }
}

/// A summary of batches that have succeeded or failed, for flushes, commits and counters.
#[derive(Default)]
pub(super) struct CompletedBatches {
    pub batch_ids: Vec<u64>,
    pub records_written: u64,
    pub records_failed: u64,
    /// The error of the first batch that failed.
    pub first_error: Option<Error>,
}

impl CompletedBatches {
    /// Completes a batch with `result`, which resolves its acknowledgements, and adds it to the
    /// summary.
    pub(super) fn complete(
        &mut self,
        batch_id: u64,
        records: i32,
        completion: &CompletionGuard,
        result: Result<AppendedBatch, Error>,
    ) {
        let records = u64::from(records.unsigned_abs());
        match &result {
            Ok(_) => self.records_written += records,
            Err(error) => {
                self.records_failed += records;
                self.first_error.get_or_insert_with(|| error.clone());
            }
        }
        self.batch_ids.push(batch_id);
        completion.0.complete(result);
    }
}

/// A future that resolves when a record is acknowledged or has failed. The record is sent even if
/// this is dropped. In a transaction, an acknowledged record counts only once the transaction
/// commits.
#[derive(Debug)]
pub struct Ack {
    completion: BatchCompletion,
    /// The record's index in its batch.
    record_index: u32,
}

impl Future for Ack {
    type Output = Result<Acknowledged, Error>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = self.completion.poll(self.record_index as usize, context);
        polled.map(|result| {
            result.map(|appended| Acknowledged {
                partition: self.completion.partition,
                offset: appended.base_offset.plus(i64::from(self.record_index)),
                append_time: appended.append_time,
            })
        })
    }
}
