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
use corelog_base::{crc32c, crc32c_combine};

pub(crate) const HEADER_BYTES: usize = 8;
pub(crate) const BEAT: u32 = u32::MAX;
pub(crate) const COUNTER: u32 = u32::MAX - 1;
pub(crate) const COUNTER_BYTES: u32 = 8;

/// What is sent for a beat.
pub(crate) fn beat() -> Bytes {
    let length = BEAT.to_le_bytes();
    [length, crc32c(&length).to_le_bytes()].concat().into()
}

/// A beat that tells the sender's counter.
pub(crate) fn counter_beat(counter: u64) -> Bytes {
    let counter = counter.to_le_bytes();
    let mut header = header(&counter);
    header[..4].copy_from_slice(&COUNTER.to_le_bytes());
    [header, counter].concat().into()
}

pub(crate) fn header(payload: &[u8]) -> [u8; HEADER_BYTES] {
    let length = u32::try_from(payload.len()).expect("a frame's length has 32 bits");
    header_of_summed(length, crc32c(payload))
}

/// Of a frame whose payload has this CRC32C.
pub(crate) fn header_of_summed(length: u32, sum: u32) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[..4].copy_from_slice(&length.to_le_bytes());
    let sum = crc32c_combine(crc32c(&header[..4]), sum, length.into());
    header[4..].copy_from_slice(&sum.to_le_bytes());
    header
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_layout_is_frozen() {
        assert_eq!(header(b"123456789"), [9, 0, 0, 0, 0x78, 0xd2, 0x17, 0x57]);
        assert_eq!(
            &beat()[..],
            [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff]
        );
    }
}
