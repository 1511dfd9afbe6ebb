//! The interface through which a fetch gets memory for its records.

use corelog_rt::{BoxFuture, Credit};

/// The size up to which a response needs no reservation. It counts as the connection's own memory.
pub const UNRESERVED_RESPONSE_BYTES_MAX: u64 = 64 << 10;

/// The source of memory for one client's responses, which hold it until they are sent.
///
/// A size above that of the whole pool reserves the whole pool.
pub trait RecordMemory {
    /// Reserves memory that only makes a response larger, if there is plenty. Never waits.
    fn try_reserve_spare(&self, bytes: u64) -> Option<Credit>;

    /// Reserves memory that a response needs, if it is free. Never waits.
    fn try_reserve(&self, bytes: u64) -> Option<Credit>;

    /// Reserves memory that a response needs, and waits for it. That may take as long as slow
    /// clients do, so the caller must hold nothing for which others wait. Cancel-safe.
    fn reserve(&self, bytes: u64) -> BoxFuture<'_, Credit>;
}
