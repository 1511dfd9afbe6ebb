//! The checksum of a journal entry.

use corelog_base::{crc32c, crc32c_combine};

use crate::codec::to_u64;

/// The data size from which an entry's own CRC is kept for settling. Settling checksums smaller
/// entries together in one pass, which is faster than combining their CRCs.
const SEPARATE_CRC_BYTES_MIN: usize = 2 << 10;

/// Returns the CRC32C of an entry's header and data. For large data, also returns the CRC32C of the
/// data alone, so that settling need not read them again.
pub(super) fn checksum_entry(bytes: &[u8], data_position: usize) -> (u32, Option<u32>) {
    let (header, data) = bytes.split_at(data_position);
    if data.len() < SEPARATE_CRC_BYTES_MIN {
        return (crc32c(bytes), None);
    }

    let data_crc = crc32c(data);
    let entry_crc = crc32c_combine(crc32c(header), data_crc, to_u64(data.len()));
    (entry_crc, Some(data_crc))
}

/// Returns whether `bytes` have the expected CRC32C.
pub(super) fn matches_checksum(bytes: &[u8], expected_crc: u32) -> bool {
    #[cfg(debug_assertions)]
    if crate::planted::is_enabled(crate::planted::PlantedBug::IgnoresChecksums) {
        return true;
    }
    crc32c(bytes) == expected_crc
}
