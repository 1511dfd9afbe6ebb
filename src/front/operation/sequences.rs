//! The order of an idempotent producer's sequence numbers.

/// Whether `sequence` is later than `earlier`. Sequences wrap to 0 after `i32::MAX`, so "later"
/// means ahead by less than half of their range.
pub(crate) fn is_later_sequence(sequence: i32, earlier: i32) -> bool {
    let distance = sequence.wrapping_sub(earlier) & i32::MAX;
    (1..=i32::MAX / 2).contains(&distance)
}
