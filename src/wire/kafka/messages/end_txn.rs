//! EndTxn.

use crate::kafka::ErrorCode;
use crate::kafka::table::message;

message! {
    request EndTxn => EndTxnResponse;

    /// Commits or aborts a transaction.
    EndTxnRequest<'a> {
        transactional_id: &'a str [0..],
        producer_id: i64 [0..],
        producer_epoch: i16 [0..],
        /// True to commit, false to abort.
        committed: bool [0..],
    }
}

message! {
    response EndTxn;

    EndTxnResponse {
        throttle_time_ms: i32 [0..],
        error_code: ErrorCode [0..],
        /// The producer id for the next transaction (KIP-890), or -1 after an error.
        producer_id: i64 [5..] = -1,
        producer_epoch: i16 [5..] = -1,
    }
}
