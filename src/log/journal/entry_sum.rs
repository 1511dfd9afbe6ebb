//! The checksum of a journal entry.

use corelog_base::{crc32c, crc32c_combine};

use crate::codec::count;

/// Settling sums smaller entries together, in one pass. That is quicker than to combine a sum for each.
const KEPT_BYTES_MIN: usize = 2 << 10;

/// CRC32C of an entry's header and data, which begin at `data_at`. Beside it that of the data alone, if they are so many
/// that settling should not read them again.
pub(super) fn sum_entry(bytes: &[u8], data_at: usize) -> (u32, Option<u32>) {
    let (header, data) = bytes.split_at(data_at);
    if data.len() < KEPT_BYTES_MIN {
        return (crc32c(bytes), None);
    }
    let of_data = crc32c(data);
    let of_all = crc32c_combine(crc32c(header), of_data, count(data.len()));
    (of_all, Some(of_data))
}

pub(super) fn is_sum_of(bytes: &[u8], sum: u32) -> bool {
    #[cfg(debug_assertions)]
    if crate::planted::is_awake(crate::planted::Bug::IgnoresChecksums) {
        return true;
    }
    crc32c(bytes) == sum
}
