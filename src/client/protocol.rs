//! Values that the requests of many APIs share.

use std::ops::RangeInclusive;
use std::time::Duration;

/// The version range of a request that works in every version of its API.
pub(crate) const ANY_VERSION: RangeInclusive<i16> = 0..=i16::MAX;

/// Converts a duration to the milliseconds of a request field, saturating at `i32::MAX`.
pub(crate) fn to_wire_ms(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}
