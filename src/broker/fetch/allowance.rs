//! The memory for the records of one response.

use corelog_rt::{Credit, Credits};

/// The size of the records that any response may carry without a reservation from the shared pool.
/// They count as the connection's own memory.
const UNRESERVED_BYTES_MAX: u64 = 64 << 10;

/// The size limit for a response's records, and the memory reserved for them.
pub(crate) struct ReadAllowance<'a> {
    /// The pool for records that were read and are not sent yet. `None` for a reader that bounds
    /// its memory itself.
    pool: Option<&'a Credits>,
    /// The request's own size limit.
    requested_bytes: u64,
    credit: Option<Credit>,
}

impl<'a> ReadAllowance<'a> {
    /// Creates an allowance without a reservation.
    pub(crate) fn new(pool: Option<&'a Credits>, requested_bytes: u64) -> Self {
        Self {
            pool,
            requested_bytes,
            credit: None,
        }
    }

    /// Returns the size limit for the records. Only a response's first batch may exceed it.
    pub(crate) fn bytes(&self) -> u64 {
        self.requested_bytes.min(self.covered_bytes())
    }

    /// Whether a response may hold `bytes` of records.
    pub(crate) fn covers(&self, bytes: u64) -> bool {
        bytes <= self.covered_bytes()
    }

    /// Reserves as much of the request's limit as is free, unless `expected_bytes` are so few that
    /// the response is unlikely to need it. Never waits.
    pub(crate) fn reserve_available(&mut self, expected_bytes: u64) {
        let Some(pool) = self.pool else {
            return;
        };
        if expected_bytes <= UNRESERVED_BYTES_MAX / 2 {
            return;
        }

        let mut bytes = self.requested_bytes;
        while self.credit.is_none() && bytes > UNRESERVED_BYTES_MAX {
            self.credit = pool.try_take(bytes);
            bytes /= 2;
        }
    }

    /// Waits until it can reserve `bytes`, or the whole pool if that is smaller. The caller must
    /// hold no records while it waits.
    pub(crate) async fn reserve(&mut self, bytes: u64) {
        if let Some(pool) = self.pool {
            // Release the old reservation first, or the wait could depend on it.
            self.credit = None;
            self.credit = Some(pool.take(bytes.min(pool.total())).await);
        }
    }

    /// Returns the reservation, which must be held until the records are sent.
    pub(crate) fn into_credit(self) -> Option<Credit> {
        self.credit
    }

    /// Returns the size of the records for which there is memory.
    fn covered_bytes(&self) -> u64 {
        if self.pool.is_none() {
            return u64::MAX;
        }
        let reserved_bytes = self.credit.as_ref().map_or(0, Credit::amount);
        reserved_bytes.max(UNRESERVED_BYTES_MAX)
    }
}
