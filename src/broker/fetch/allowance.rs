//! The memory for the records of one response.

use corelog_rt::{BoxFuture, Credit};

use super::budget::ResponseLimits;
use super::{RecordMemory, UNRESERVED_RESPONSE_BYTES_MAX};
use crate::api::FetchOptions;

/// The space for the records that arrive while a response waits for memory. Without it, they would
/// displace the batch for which the response has waited.
const ARRIVING_BYTES_MAX: u64 = 64 << 10;

/// The size limits for a response's records, and the memory reserved for them.
pub(crate) struct ReadAllowance<'a> {
    /// The pool for records that were read and are not sent yet. `None` for a reader that bounds
    /// its memory itself.
    pool: Option<&'a dyn RecordMemory>,
    /// The limit that only the response's first batch may exceed.
    bytes_max: u64,
    /// The size up to which the response is filled if there is enough memory.
    wanted_bytes: u64,
    /// The memory that the response has found without waiting. Memory that it waits for is only for
    /// one large batch, which earlier partitions would otherwise displace.
    available_bytes: u64,
    /// The memory for which the response has waited.
    awaited_bytes: u64,
    credit: Option<Credit>,
}

impl<'a> ReadAllowance<'a> {
    /// Creates an allowance without a reservation.
    pub(crate) fn new(pool: Option<&'a dyn RecordMemory>, options: FetchOptions) -> Self {
        Self {
            pool,
            bytes_max: options.bytes_max,
            wanted_bytes: options.full_bytes(),
            available_bytes: pool.map_or(u64::MAX, |_| UNRESERVED_RESPONSE_BYTES_MAX),
            awaited_bytes: 0,
            credit: None,
        }
    }

    /// Returns the size limits for the records.
    pub(crate) fn limits(&self) -> ResponseLimits {
        ResponseLimits {
            bytes_max: self.bytes_max,
            allowance_bytes: self.wanted_bytes.min(self.available_bytes),
        }
    }

    /// Reserves as much of the wanted size as is free, unless `expected_bytes` are so few that the
    /// response is unlikely to need it. Never waits.
    pub(crate) fn reserve_available(&mut self, expected_bytes: u64) {
        let Some(pool) = self.pool else {
            return;
        };
        if expected_bytes <= UNRESERVED_RESPONSE_BYTES_MAX / 2 {
            return;
        }

        let mut bytes = self.wanted_bytes;
        while self.credit.is_none() && bytes > UNRESERVED_RESPONSE_BYTES_MAX {
            self.credit = pool.try_reserve_spare(bytes);
            if self.credit.is_some() {
                self.available_bytes = bytes;
            }
            bytes /= 2;
        }
    }

    /// Returns whether a response may hold `bytes` of records, and reserves them if necessary.
    /// Never waits. The whole pool is enough for any size. A failure releases the reservation.
    pub(crate) fn try_cover(&mut self, bytes: u64) -> bool {
        if let Some(pool) = self.pool
            && bytes > self.available_bytes.max(self.awaited_bytes)
        {
            self.credit = None;
            self.credit = pool.try_reserve(bytes);
            return self.credit.is_some();
        }
        true
    }

    /// Returns the wait for a little more memory than `bytes`, or for the whole pool if that is
    /// smaller. The caller must hold no reservation meanwhile.
    ///
    /// # Panics
    /// Without a pool, because [`Self::try_cover`] never fails then.
    pub(crate) fn wait_for(&self, bytes: u64) -> BoxFuture<'a, Credit> {
        let pool = self.pool.expect("only a pool can be short");
        pool.reserve(bytes + ARRIVING_BYTES_MAX)
    }

    /// Accepts the result of [`Self::wait_for`] with these `bytes`, and limits the response to it.
    pub(crate) fn accept(&mut self, bytes: u64, credit: Credit) {
        self.awaited_bytes = bytes + ARRIVING_BYTES_MAX;
        self.bytes_max = self.bytes_max.min(self.awaited_bytes);
        self.credit = Some(credit);
    }

    /// Returns the reservation, which must be held until the records are sent.
    pub(crate) fn into_credit(self) -> Option<Credit> {
        self.credit
    }
}
