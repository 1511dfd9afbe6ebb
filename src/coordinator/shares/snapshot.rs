//! Converts the state of a share partition to one snapshot record, and back.

use corelog_base::{Offset, TimestampMs};
use corelog_wire::kafka::internal::{ShareSnapshotValue, ShareStateBatch};

use super::partition::{Partition, Record};
use super::stored::{ARCHIVED, ARCHIVING, AVAILABLE, DONE, made, runs, snapshot_key};
use super::{Key, Position};
use crate::Stored;

/// The most in-flight records that are restored from a snapshot, far more than a group may have.
/// Records beyond it are delivered again.
const RESTORED_MAX/*>RESTORED_RECORDS_MAX*/: usize = 100_000;

impl Partition {
    /// Increments the snapshot epoch, and encodes the whole state as one record. So compaction
    /// needs to keep only the last.
    pub(super) fn record/*>next_snapshot*/(&mut self, key: &Key, wall: TimestampMs) -> Stored {
        self.snapshot_epoch = self.snapshot_epoch.checked_add(1).unwrap_or(0);
        let Position { start, done } = self.position();
        let open = self.open.iter();
        let open = open.map(|(offset, record)| (*offset, AVAILABLE, record.count));
        let archiving = self.archiving.iter();
        let archiving = archiving.map(|(offset, count)| (offset, ARCHIVING, count));
        let mut in_flight: Vec<(i64, i8, i16)> = open.chain(archiving).collect();
        in_flight.sort_unstable();
        let value = ShareSnapshotValue {
            snapshot_epoch: self.snapshot_epoch,
            state_epoch: 0,
            leader_epoch: 0,
            start_offset: start.0,
            create_timestamp: wall.0,
            write_timestamp: wall.0,
            state_batches: runs(start.0..self.next, &in_flight).into(),
            delivery_complete_count: i32::try_from(done).unwrap_or(-1),
        };
        Stored {
            key: snapshot_key(key),
            value: Some(made(value.encode(0))),
        }
    }

    /// Restores the state from a snapshot record, without any locks.
    pub(super) fn restore/*>from_snapshot*/(value: &ShareSnapshotValue<'_>) -> Self {
        let mut partition = Self::new(Offset(value.start_offset));
        partition.snapshot_epoch = value.snapshot_epoch;
        for batch in value.state_batches.iter() {
            if !partition.restore_run(&batch) {
                break;
            }
        }
        partition.restored = Some(partition.next);
        partition.advance();
        partition
    }

    /// Restores a range of records that share one state. Returns false if the limit on restored
    /// records cuts it short.
    fn restore_run/*>restore_state_batch*/(&mut self, batch: &ShareStateBatch) -> bool {
        if !matches!(batch.delivery_state, DONE | ARCHIVED) {
            for offset in batch.first_offset.max(self.start)..=batch.last_offset {
                if self.in_flight() >= RESTORED_MAX {
                    self.next = offset;
                    return false;
                }
                let count = batch.delivery_count;
                if batch.delivery_state == ARCHIVING {
                    self.archiving.add(offset, count, None);
                } else {
                    let record = Record {
                        count,
                        holder: None,
                        may_be_held: true,
                        former: None,
                    };
                    self.open.insert(offset, record);
                }
            }
        }
        self.next = self.next.max(batch.last_offset.saturating_add(1));
        true
    }
}
