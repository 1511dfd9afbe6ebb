//! A share group's state in a partition as one record of the internal topic, and back.

use corelog_base::{Offset, TimestampMs};
use corelog_wire::kafka::internal::{ShareSnapshotValue, ShareStateBatch};

use super::partition::{Partition, Record};
use super::stored::{ARCHIVED, ARCHIVING, AVAILABLE, DONE, made, runs, snapshot_key};
use super::{Key, Position};
use crate::Stored;

/// Open records that are restored; far more than a group may have. Those beyond are delivered again.
const RESTORED_MAX: usize = 100_000;

impl Partition {
    /// The whole state, so that a compacted topic keeps all that counts.
    pub(super) fn record(&mut self, key: &Key, wall: TimestampMs) -> Stored {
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

    pub(super) fn restore(value: &ShareSnapshotValue<'_>) -> Self {
        let mut partition = Self::new(Offset(value.start_offset));
        partition.snapshot_epoch = value.snapshot_epoch;
        for run in value.state_batches.iter() {
            if !partition.restore_run(&run) {
                break;
            }
        }
        partition.restored = Some(partition.next);
        partition.advance();
        partition
    }

    /// False if there is no room for all of its records.
    fn restore_run(&mut self, run: &ShareStateBatch) -> bool {
        if !matches!(run.delivery_state, DONE | ARCHIVED) {
            for offset in run.first_offset.max(self.start)..=run.last_offset {
                if self.in_flight() >= RESTORED_MAX {
                    self.next = offset;
                    return false;
                }
                let count = run.delivery_count;
                if run.delivery_state == ARCHIVING {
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
        self.next = self.next.max(run.last_offset.saturating_add(1));
        true
    }
}
