//! The jump in a partition's offsets after a recovery, which keeps the offsets of lost records from
//! being assigned again.

use std::ops::Range;

use crate::Offset;

/// A recovered partition continues at a multiple of this number. It is decimal, so that people
/// recognize the jump. Each step costs 466 fillers of 61 bytes.
const JUMP_STEP: i64 = 1_000_000_000_000;
/// The most offsets that lost replicas are assumed to have had beyond the known end.
const LOST_OFFSETS_MAX: i64 = JUMP_STEP / 2;

/// The number of offsets in each filler of a jump but the last. Clients compute a batch's number of
/// offsets in 32 signed bits.
pub const JUMP_FILLER_OFFSETS: u32 = i32::MAX.unsigned_abs();

/// The operator's choice of the offsets with which a recovered partition continues.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum OffsetNumbering {
    /// New records get offsets beyond those of all lost records.
    #[default]
    Jump,
    /// New records follow the recovered ones, and so get the offsets of the lost records.
    Keep,
}

/// What an operator allows a recovery to give up.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RecoveryConsent {
    /// The ids of the nodes that are declared lost, or `None` if the operator has named none.
    pub lost_nodes: Option<Vec<i32>>,
    pub numbering: OffsetNumbering,
    /// Whether a tiered partition may start empty, although the bucket may have its records.
    pub allows_empty_start: bool,
    /// Whether partitions may start empty although other data directories of this machine have
    /// them.
    pub leaves_other_directories: bool,
}

/// Returns the offset at which a partition continues if it may have lost records after `known_end`.
pub fn offset_jump_target(known_end: Offset) -> Offset {
    let steps = known_end.0.saturating_add(LOST_OFFSETS_MAX) / JUMP_STEP + 1;
    Offset(steps.saturating_mul(JUMP_STEP))
}

/// Returns whether a run of offsets without records is so long that it must include a jump. Another
/// log's records at its start may then have been lost here, and not deleted.
pub fn includes_offset_jump(gap: Range<Offset>) -> bool {
    // The gap is measured from a lost record, so it is shorter than the jump.
    gap.end.0.saturating_sub(gap.start.0) >= LOST_OFFSETS_MAX / 2
}

/// Returns whether a range of offsets is long enough to hold a whole filler of a jump. No batch,
/// segment or object with only records has that many.
pub fn spans_jump_filler(offsets: Range<Offset>) -> bool {
    offsets.end.0.saturating_sub(offsets.start.0) >= i64::from(JUMP_FILLER_OFFSETS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jump_skips_at_least_half_a_step_and_ends_at_a_round_offset() {
        let half = JUMP_STEP / 2;
        for (end, steps) in [(0, 1), (half - 1, 1), (half, 2), (JUMP_STEP, 2), (JUMP_STEP + 7, 2)] {
            let target = offset_jump_target(Offset(end));
            assert_eq!(target, Offset(steps * JUMP_STEP));
            assert!(includes_offset_jump(Offset(end + 1_000_000)..target));
        }

        assert!(!includes_offset_jump(Offset(JUMP_STEP - 5)..Offset(JUMP_STEP + 5)));
    }
}
