//! Derives from the clients' writes when retention may delete each record.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{Monotonic, Offset};
use corelog_history::{Action, Key};

use crate::cluster::client::ClientContext;

/// The largest block to which a segment may pad a batch.
const BLOCK_BYTES: u64 = 4096;

/// An acknowledged batch of one record.
pub(super) struct WrittenBatch {
    /// The time of the record's timestamp and of its first send.
    pub sent_at: Monotonic,
    pub bytes: u64,
}

/// All batches of a run, by partition and offset.
pub(super) type WrittenBatches = BTreeMap<(Key, Offset), WrittenBatch>;

/// Records in the history from when each batch may be missing.
pub(super) fn record_expiries(cx: &ClientContext, batches: &WrittenBatches) {
    for (&(key, offset), batch) in batches {
        let next = offset.plus(1);
        let due = match cx.topics[key.0 as usize].size_limit {
            // A timestamp is rounded down to a millisecond.
            Some(("retention.ms", ms)) => Some(batch.sent_at + Duration::from_millis(ms - 1)),
            Some(("retention.bytes", bytes)) => {
                let later = batches.range((key, next)..(key, Offset(i64::MAX)));
                time_of_reaching(bytes, later.map(|(_, batch)| batch))
            }
            _ => None,
        };

        if let Some(due) = due {
            let before = next.0;
            cx.record_event(Action::Expire { key, before, due });
        }
    }
}

/// Returns the earliest time at which `batches` can have taken `bytes` in the segments.
fn time_of_reaching<'a>(
    bytes: u64,
    batches: impl Iterator<Item = &'a WrittenBatch>,
) -> Option<Monotonic> {
    let mut total_bytes = 0;
    for batch in batches {
        total_bytes += batch.bytes.next_multiple_of(BLOCK_BYTES);
        if total_bytes >= bytes {
            return Some(batch.sent_at);
        }
    }

    None
}
