//! Bounds-checked access to little-endian fields, and conversions between integer sizes.

/// Returns the `N` bytes at `position`, or None if they are out of bounds.
pub(crate) fn get<const N: usize>(bytes: &[u8], position: usize) -> Option<[u8; N]> {
    let end = position.checked_add(N)?;
    bytes.get(position..end)?.try_into().ok()
}

pub(crate) fn get_u16(bytes: &[u8], position: usize) -> Option<u16> {
    get(bytes, position).map(u16::from_le_bytes)
}

pub(crate) fn get_u32(bytes: &[u8], position: usize) -> Option<u32> {
    get(bytes, position).map(u32::from_le_bytes)
}

pub(crate) fn get_u64(bytes: &[u8], position: usize) -> Option<u64> {
    get(bytes, position).map(u64::from_le_bytes)
}

pub(crate) fn get_i32(bytes: &[u8], position: usize) -> Option<i32> {
    get(bytes, position).map(i32::from_le_bytes)
}

pub(crate) fn get_i64(bytes: &[u8], position: usize) -> Option<i64> {
    get(bytes, position).map(i64::from_le_bytes)
}

/// Writes a field at `position`. Panics if it is out of bounds, so the caller must have sized the
/// buffer.
pub(crate) fn put<const N: usize>(bytes: &mut [u8], position: usize, field: [u8; N]) {
    bytes[position..position + N].copy_from_slice(&field);
}

/// Converts a length or position to `usize`. Compiles only on 64-bit machines, where this is
/// lossless.
pub(crate) fn to_usize(value: u64) -> usize {
    const _: () = assert!(usize::BITS >= 64);
    value as usize
}

/// Converts a length to the `u64` that formats and state use.
pub(crate) fn to_u64(value: usize) -> u64 {
    value as u64
}

/// Converts a length that is known to be bounded to `u32`.
///
/// # Panics
/// If it exceeds 4 GiB: frames and map records are far smaller.
pub(crate) fn to_u32(value: usize) -> u32 {
    u32::try_from(value).expect("a bounded length fits u32")
}

/// Rounds `value` up to a multiple of `unit`.
pub(crate) fn round_up(value: u64, unit: u64) -> u64 {
    value.next_multiple_of(unit)
}

/// Rounds `value` down to a multiple of `unit`.
pub(crate) fn round_down(value: u64, unit: u64) -> u64 {
    value - value % unit
}
