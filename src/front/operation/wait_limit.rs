//! The memory of a request that waits for records.
//!
//! Such a request waits for as long as its client likes. So it must hold nothing meanwhile that a
//! fast client can wait for.

use std::time::Duration;

use corelog_rt::Credit;

use crate::connection::{FrameMemory, MemoryPools};

/// The memory that a running fetch takes per listed partition: its entries in the decoded request,
/// its cursor, its watch, and its outcome.
const LISTED_PARTITION_BYTES: u64 = 768;
/// The number of listed partitions whose memory counts as their connection's own.
const PRIVATE_PARTITIONS_MAX: usize = 512;
/// The longest wait of any request, so that a client's mistake holds no resources for hours.
const WAIT_MAX: Duration = Duration::from_secs(300);
/// The longest wait of a request that holds memory for which others may wait.
const SHORT_WAIT_MAX: Duration = Duration::from_millis(100);
/// Requests that wait for long leave this fraction of their pool to those that wait briefly.
const SHORT_WAIT_POOL_DIVISOR: u64 = 4;

/// The refusal of a request that lists more partitions than a cluster can have.
pub(crate) struct TooManyPartitions;

/// How long a request may wait for records, and the memory that it holds meanwhile.
pub(crate) struct WaitLimit {
    pub(crate) wait_max: Duration,
    _frame_credit: Credit,
    _fetch_credit: Option<Credit>,
}

impl WaitLimit {
    /// Charges a request that lists `partition_count` partitions to the pool for fetches, and
    /// releases its frame's reservation.
    ///
    /// If that pool is short, the request keeps its frame's reservation and waits for its turn. It
    /// then waits only briefly for records, so that the next request gets a turn.
    pub(crate) async fn reserve(
        frame: FrameMemory,
        partition_count: usize,
        pools: &MemoryPools,
    ) -> Result<Self, TooManyPartitions> {
        // The memory of a running fetch grows with them, and no pool covers so many.
        if partition_count as u64 > corelog_cluster::PARTITIONS_MAX {
            return Err(TooManyPartitions);
        }

        let FrameMemory { credit: mut frame_credit, is_pooled } = frame;
        // A frame counts twice, because the fetch copies the names of its topics.
        let frame_bytes = if is_pooled { 2 * frame_credit.amount() } else { 0 };
        let pooled_partitions = partition_count.saturating_sub(PRIVATE_PARTITIONS_MAX) as u64;
        let bytes = frame_bytes + pooled_partitions * LISTED_PARTITION_BYTES;

        let pool = &pools.fetches;
        let (wait_max, fetch_credit) = if bytes == 0 {
            (WAIT_MAX, None)
        } else if let Some(credit) = pool.try_take_leaving(bytes, SHORT_WAIT_POOL_DIVISOR) {
            if is_pooled {
                frame_credit.shrink_to(0);
            }
            (WAIT_MAX, Some(credit))
        } else {
            let credit = pool.take(bytes.min(pool.total() / SHORT_WAIT_POOL_DIVISOR)).await;
            (SHORT_WAIT_MAX, Some(credit))
        };
        Ok(Self { wait_max, _frame_credit: frame_credit, _fetch_credit: fetch_credit })
    }
}
