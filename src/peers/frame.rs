//! Frames as they travel.
//!
//! | bytes | field (little-endian) |
//! |---|---|
//! | 4 | length n of the payload |
//! | 4 | CRC32C of the length's 4 bytes and of the payload |
//! | n | payload |
//!
//! A *beat* has the length 2^32 - 1 and nothing behind its header: each side sends one every half
//! second, and so tells that it is there. The checksum is there because a vote that a bad network
//! card has changed would be counted: TCP's own sum misses one such error in 65,536.
//!
//! Where both nodes have a [counter](crate::age), the side that has connected sends that in place of each beat: as a frame of
//! 8 bytes, whose length is then overwritten with 2^32 - 2.

use bytes::Bytes;
use corelog_base::Crc32c;

pub(crate) const HEADER_BYTES: usize = 8;
pub(crate) const BEAT: u32 = u32::MAX;
pub(crate) const COUNTER: u32 = u32::MAX - 1;
pub(crate) const COUNTER_BYTES: u32 = 8;

/// What is sent for a beat.
pub(crate) fn beat() -> Bytes {
    Bytes::copy_from_slice(&header(BEAT, []))
}

/// A beat that tells the sender's counter.
pub(crate) fn counter_beat(counter: u64) -> Bytes {
    let counter = counter.to_le_bytes();
    let mut header = header(COUNTER_BYTES, [&counter[..]]);
    header[..4].copy_from_slice(&COUNTER.to_le_bytes());
    [header, counter].concat().into()
}

pub(crate) fn header<'a>(
    length: u32,
    parts: impl IntoIterator<Item = &'a [u8]>,
) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[..4].copy_from_slice(&length.to_le_bytes());
    header[4..].copy_from_slice(&checksum(length, parts).to_le_bytes());
    header
}

/// Of a frame whose payload lies in these parts.
pub(crate) fn checksum<'a>(length: u32, parts: impl IntoIterator<Item = &'a [u8]>) -> u32 {
    let mut sum = Crc32c::new();
    sum.update(&length.to_le_bytes());
    for part in parts {
        sum.update(part);
    }
    sum.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_layout_is_frozen() {
        let parts: [&[u8]; 2] = [b"12345", b"6789"];
        assert_eq!(header(9, parts), [9, 0, 0, 0, 0x78, 0xd2, 0x17, 0x57]);
        assert_eq!(
            &beat()[..],
            [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff]
        );
    }
}
