//! The order of the data directories that a node has had.
//!
//! A directory is identified by its *incarnation*, a random number. If it replaces a lost
//! directory, its upper 16 bits are those of the lost one plus 1, and the lower 48 are random. So
//! two incarnations of a node are enough to decide which is stale, in whatever order and from
//! whatever source they were received.

/// The number of low bits of an incarnation that are random. The bits above count replacements.
const RANDOM_BITS: u32 = 48;

/// Returns the incarnation for a data directory that replaces the one with incarnation `lost`. The
/// result is never 0.
pub fn next_incarnation(lost: u64, random: u64) -> u64 {
    let counter = (lost >> RANDOM_BITS).wrapping_add(1) << RANDOM_BITS;
    counter | (random >> (u64::BITS - RANDOM_BITS)).max(1)
}

/// Returns whether `incarnation` replaced `other`, directly or through others.
///
/// The counter wraps around, so this assumes that a node has had fewer than 2^15 directories.
pub fn is_later_incarnation(incarnation: u64, other: u64) -> bool {
    let distance = (incarnation >> RANDOM_BITS).wrapping_sub(other >> RANDOM_BITS);
    // Serial number arithmetic on 16 bits: less than half of the range ahead means later.
    (1..1 << 15).contains(&(distance & 0xffff))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_directory_is_distinguished_from_an_earlier_one() {
        for first in [1, 0x7fff << 48, u64::MAX, 0x1234_5678_9abc_def0] {
            let second = next_incarnation(first, u64::MAX);
            let third = next_incarnation(second, 0);
            assert!(
                is_later_incarnation(second, first)
                    && is_later_incarnation(third, second)
                    && is_later_incarnation(third, first)
            );
            assert!(!is_later_incarnation(first, second) && !is_later_incarnation(first, third));
            assert!(third != 0 && !is_later_incarnation(third, third));

            // Two directories that replaced the same one: neither is later.
            let other = next_incarnation(first, 7 << 48);
            assert!(
                other != second
                    && !is_later_incarnation(other, second)
                    && !is_later_incarnation(second, other)
            );
        }

        // Random incarnations that happen to be close have no order.
        assert!(!is_later_incarnation(8, 7) && !is_later_incarnation(7, 8));
    }
}
