//! Holds the validated batches of a produce request until they are submitted to the broker.

use std::ops::Range;

use bytes::{Buf, BytesMut};
use corelog_broker::{PartitionKey, ProducePart, TransactionVerification};
use corelog_record::{BatchHeader, stamp_max_timestamp};
use corelog_rt::{Credit, Credits};
use corelog_wire::kafka::ErrorCode;
use smallvec::SmallVec;

use super::ApiError;
use super::batch::{BatchRejection, BatchSchemas, BatchValidator, ValidatedBatch};
use crate::connection::{CheckLender, ClientSession, LentCheck};

/// The most schemas in the batches of one request. They take 3 MiB, and a small compressed batch
/// can name many.
const REQUEST_SCHEMAS_MAX: usize = 1 << 16;

/// A batch whose bytes are still in the request's body. It is validated, unless its check is lent.
pub(super) struct AcceptedBatch {
    pub(super) key: PartitionKey,
    pub(super) header: BatchHeader,
    /// The batch's byte range in the request's body.
    body_range: Range<usize>,
    /// The bytes to store instead of those in the body, if the topic requires another codec.
    recompressed: Option<BytesMut>,
    /// Whether the coordinator has confirmed that the partition is in the batch's transaction.
    pub(super) verified: TransactionVerification,
    /// The schemas that a registry must confirm. `None` if the topic validates no schemas.
    pub(super) schemas: Option<BatchSchemas>,
}

/// The target partition of a batch, and the batch's byte range in the request's body.
pub(crate) struct BatchLocation {
    pub(crate) partition: i32,
    pub(crate) body_range: Range<usize>,
}

/// The validated batches of one produce request, in the order of its body.
#[derive(Default)]
pub(crate) struct AcceptedBatches {
    pub(super) accepted: SmallVec<[AcceptedBatch; 1]>,
    /// The memory reserved for recompressed batches, which may be a thousand times as large as what
    /// the client sent.
    recompression_credits: Vec<Credit>,
    /// The checks that run on other cores, each with the index of its batch.
    lent_checks: Vec<(usize, LentValidation)>,
    /// The number of schemas in the batches that were validated on this core.
    schema_count: usize,
}

/// The validation of one batch on another core.
type LentValidation = LentCheck<Result<ValidatedBatch, BatchRejection>>;

impl AcceptedBatches {
    /// Validates a batch and adds it. Returns its index among the batches to submit.
    ///
    /// # Errors
    /// If the batch breaks the topic's rules, or no memory is free for its recompressed form.
    pub(super) fn accept(
        &mut self,
        validator: &BatchValidator,
        location: BatchLocation,
        bytes: &[u8],
        record_memory: &Credits,
    ) -> Result<usize, BatchRejection> {
        let validated = validator.validate(location.partition, bytes)?;
        self.schema_count += validated.schemas.as_ref().map_or(0, |schemas| schemas.len());
        if validated.schemas.is_some() && self.schema_count > REQUEST_SCHEMAS_MAX {
            let message = "the request names too many schemas, so this batch must be sent again";
            return Err(ApiError::new(ErrorCode::REQUEST_TIMED_OUT, message).into());
        }
        if let Some(batch) = &validated.recompressed {
            let Some(credit) = try_reserve_from_core_pool(record_memory, batch.len() as u64) else {
                // The error is retriable: other requests release their memory once their batches
                // are committed.
                let message = "no memory is free to recompress this batch";
                return Err(ApiError::new(ErrorCode::REQUEST_TIMED_OUT, message).into());
            };
            self.recompression_credits.push(credit);
        }

        Ok(self.push(validated, location))
    }

    /// Adds a batch like [`Self::accept`], but lends its check to another core if that pays.
    /// [`Self::finish_checks`] then reports whether the batch is valid.
    pub(crate) fn accept_or_lend(
        &mut self,
        validator: &BatchValidator,
        location: BatchLocation,
        bytes: &[u8],
        session: &ClientSession,
        lender: &CheckLender,
    ) -> Result<usize, BatchRejection> {
        let Some(header) = validator.lendable_header(bytes) else {
            return self.accept(validator, location, bytes, &session.pools().responses.memory);
        };

        let partition = location.partition;
        let lent_validator = validator.clone();
        let validate = move |bytes: &[u8]| lent_validator.validate(partition, bytes);
        let Some(check) = lender.try_lend(session, bytes, validate) else {
            return self.accept(validator, location, bytes, &session.pools().responses.memory);
        };

        let unverified = ValidatedBatch {
            key: validator.key(partition),
            header,
            recompressed: None,
            schemas: None,
        };
        let index = self.push(unverified, location);
        self.lent_checks.push((index, check));
        Ok(index)
    }

    /// Adds a batch, and returns its index.
    fn push(&mut self, batch: ValidatedBatch, location: BatchLocation) -> usize {
        self.accepted.push(AcceptedBatch {
            key: batch.key,
            header: batch.header,
            body_range: location.body_range,
            recompressed: batch.recompressed,
            verified: TransactionVerification::Unverified,
            schemas: batch.schemas,
        });
        self.accepted.len() - 1
    }

    /// Returns whether any batch is being checked on another core.
    pub(super) fn has_lent_checks(&self) -> bool {
        !self.lent_checks.is_empty()
    }

    /// Waits for the checks on other cores. Returns the index or the rejection of each batch.
    pub(super) async fn await_lent_checks(
        &mut self,
        session: &ClientSession,
    ) -> Vec<Result<usize, BatchRejection>> {
        let mut new_indexes: Vec<_> = (0..self.accepted.len()).map(Ok).collect();
        for (index, check) in std::mem::take(&mut self.lent_checks) {
            let outcome = check.outcome(session).await;
            match outcome.unwrap_or_else(|| Err(ErrorCode::REQUEST_TIMED_OUT.into())) {
                Ok(validated) => {
                    let batch = &mut self.accepted[index];
                    (batch.header, batch.schemas) = (validated.header, validated.schemas);
                }
                Err(rejection) => new_indexes[index] = Err(rejection),
            }
        }
        new_indexes
    }

    /// Removes each batch whose entry in `indexes` is an error, and sets the other entries to the
    /// new indexes of their batches.
    pub(super) fn remove_refused<E>(&mut self, indexes: &mut [Result<usize, E>]) {
        for (new, index) in indexes.iter_mut().flatten().enumerate() {
            *index = new;
        }

        let mut is_kept = indexes.iter().map(Result::is_ok);
        self.accepted.retain(|_| is_kept.next() == Some(true));
    }

    /// Splits the batches out of `body` without a copy, and corrects each batch's maximum timestamp
    /// if the client has sent a wrong one.
    ///
    /// Also returns the memory reservations of recompressed batches. The caller must keep them for
    /// as long as those batches are held.
    pub(crate) fn take_parts(&mut self, mut body: BytesMut) -> (Vec<ProducePart>, Vec<Credit>) {
        assert!(!self.has_lent_checks(), "no unchecked batch is submitted");

        let mut parts = Vec::with_capacity(self.accepted.len());
        // Split from the back, so that the ranges of the earlier batches stay valid.
        while let Some(accepted) = self.accepted.pop() {
            body.truncate(accepted.body_range.end);
            let original = if self.accepted.is_empty() {
                body.advance(accepted.body_range.start);
                std::mem::take(&mut body)
            } else {
                body.split_off(accepted.body_range.start)
            };

            let mut batch = accepted.recompressed.unwrap_or(original);
            stamp_max_timestamp(&mut batch, accepted.header.max_timestamp);
            parts.push(ProducePart {
                key: accepted.key,
                verified: accepted.verified,
                header: accepted.header,
                batch,
            });
        }

        parts.reverse();
        (parts, std::mem::take(&mut self.recompression_credits))
    }
}

/// Reserves memory from the core's whole pool, without waiting.
///
/// It bypasses the principal's share, because that principal's fetches may hold all of the share
/// and a batch can't wait.
fn try_reserve_from_core_pool(record_memory: &Credits, bytes: u64) -> Option<Credit> {
    let pool = record_memory.parent().unwrap_or_else(|| record_memory.clone());
    // A batch that is larger than the pool reserves the whole pool, as in a read.
    pool.try_take(bytes.min(pool.total()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_recompressed_while_fetches_hold_the_share_of_its_principal() {
        let share = Credits::new(100).share(50);
        let _fetches = share.try_take(50).unwrap();
        assert!(try_reserve_from_core_pool(&share, 50).is_some());
        assert!(try_reserve_from_core_pool(&share, 51).is_none());
    }
}
