//! Makes a recovered partition skip the offsets that its lost records may have had.
//!
//! The metadata names an offset floor, and each leader whose log ends below it appends fillers. So
//! a crash or an election between two fillers only postpones the rest.

use corelog_base::{EntryKind, MirrorRole, Offset};
use corelog_partition::AppendOrigin;
use corelog_record::{BatchHeader, filler_batch, stamp};

use crate::replica::write::AppendCapacity;
use crate::replica::{Replica, ReplicaContext};

/// The most offsets of one filler. Clients compute a batch's number of offsets in 32 signed bits.
const FILLER_OFFSETS_MAX: u32 = i32::MAX.unsigned_abs();

impl Replica {
    /// Returns the offset that this leader will give to the next record.
    #[inline]
    pub(in crate::replica) fn next_record_offset(&self) -> Offset {
        let end = self.partition.next_offset();
        let floor = self.assignment.offset_floor;
        if end < floor && self.partition.role().role == MirrorRole::Writable {
            floor
        } else {
            end
        }
    }

    /// Returns the number of offsets that fillers have yet to take.
    #[inline]
    pub(in crate::replica) fn offsets_to_skip(&self) -> u64 {
        self.next_record_offset()
            .0
            .abs_diff(self.partition.next_offset().0)
    }

    /// Proposes the fillers up to the offset floor, if this replica can append them now.
    pub(in crate::replica) fn try_offset_jump(&mut self, cx: &mut ReplicaContext<'_>) {
        let fillers = self.offsets_to_skip().div_ceil(FILLER_OFFSETS_MAX.into());
        if fillers == 0 || self.is_transferring || self.partition.is_changing_role() {
            return;
        }

        let bytes = fillers * BatchHeader::BYTES as u64;
        if self.check_marker_capacity(false, bytes, cx) == Ok(AppendCapacity::Available) {
            self.propose_offset_jump(cx);
        }
    }

    /// Proposes the fillers up to the offset floor. This leader must admit batches.
    #[cold]
    pub(in crate::replica) fn propose_offset_jump(&mut self, cx: &mut ReplicaContext<'_>) {
        while self.offsets_to_skip() > 0 {
            let count = u32::try_from(self.offsets_to_skip()).unwrap_or(u32::MAX);
            let mut filler =
                filler_batch(self.partition.next_offset(), count.min(FILLER_OFFSETS_MAX));
            let header = BatchHeader::parse(&filler).expect("a new filler has a valid header");

            let accepted = self.partition.accept(&header, AppendOrigin::Coordinator);
            stamp(&mut filler, accepted.base, accepted.epoch);
            cx.propose(
                self.assignment.group,
                EntryKind::Batch,
                accepted.base,
                filler.freeze(),
            );
        }
    }
}
