//! How the state of a partition is stored.

use std::ops::Range;

use bytes::Bytes;
use corelog_wire::kafka::internal::{ShareSnapshotKey, ShareStateBatch};

use super::Key;

/// The states of records, by Kafka's numbers.
pub(super) const AVAILABLE: i8 = 0;
pub(super) const DONE: i8 = 2;
pub(super) const ARCHIVING: i8 = 3;
pub(super) const ARCHIVED: i8 = 4;

/// All of these offsets in runs. `in_flight` has the offset, state and delivery count of those that are not done with,
/// ascending.
pub(super) fn runs(offsets: Range<i64>, in_flight: &[(i64, i8, i16)]) -> Vec<ShareStateBatch> {
    let mut runs: Vec<ShareStateBatch> = Vec::new();
    let mut at = offsets.start;
    for &(offset, state, count) in in_flight {
        if offset > at {
            runs.push(run(at, offset - 1, DONE, 1));
        }
        match runs.last_mut() {
            Some(last) if (last.delivery_state, last.delivery_count) == (state, count) => {
                last.last_offset = offset
            }
            _ => runs.push(run(offset, offset, state, count)),
        }
        at = offset + 1;
    }
    if offsets.end > at {
        runs.push(run(at, offsets.end - 1, DONE, 1));
    }
    runs
}

/// Records in one state, up to the last one.
fn run(first: i64, last: i64, state: i8, count: i16) -> ShareStateBatch {
    ShareStateBatch {
        first_offset: first,
        last_offset: last,
        delivery_state: state,
        delivery_count: count,
    }
}

/// What was encoded.
pub(super) fn made(encoded: std::result::Result<Bytes, corelog_wire::Error>) -> Bytes {
    encoded.expect("what a request could say can be stored")
}

pub(super) fn snapshot_key(key: &Key) -> Bytes {
    let key = ShareSnapshotKey {
        group_id: &key.group,
        topic_id: key.topic,
        partition: key.partition,
    };
    made(key.encode())
}
