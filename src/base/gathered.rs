//! Bytes in parts, which are sent as one without being copied.

use std::ops::Deref;

use bytes::Bytes;

use crate::crc::{crc32c, crc32c_append, crc32c_combine};

/// The parts, with the length and the CRC32C of all of them.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Gathered {
    parts: Vec<Bytes>,
    bytes: u64,
    crc: u32,
}

impl Gathered {
    pub fn push(&mut self, part: Bytes) {
        self.crc = match self.bytes {
            0 => crc32c(&part),
            _ => crc32c_append(self.crc, &part),
        };
        self.add(part);
    }

    /// A part whose CRC32C is known: its bytes are not read.
    pub fn push_summed(&mut self, part: Bytes, crc: u32) {
        debug_assert_eq!(crc, crc32c(&part));
        self.crc = crc32c_combine(self.crc, crc, part.len() as u64);
        self.add(part);
    }

    fn add(&mut self, part: Bytes) {
        self.bytes += part.len() as u64;
        self.parts.push(part);
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn crc(&self) -> u32 {
        self.crc
    }

    pub fn into_parts(self) -> Vec<Bytes> {
        self.parts
    }
}

impl From<Vec<Bytes>> for Gathered {
    fn from(parts: Vec<Bytes>) -> Self {
        let mut all = Self::default();
        parts.into_iter().for_each(|part| all.push(part));
        all
    }
}

impl Deref for Gathered {
    type Target = [Bytes];

    fn deref(&self) -> &[Bytes] {
        &self.parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sum_is_that_of_the_whole() {
        let mut all = Gathered::default();
        assert_eq!(all.crc(), crc32c(b""));
        all.push(Bytes::from_static(b"123"));
        all.push_summed(Bytes::from_static(b"4567"), crc32c(b"4567"));
        all.push(Bytes::new());
        all.push(Bytes::from_static(b"89"));
        assert_eq!(all.concat(), b"123456789");
        assert_eq!((all.bytes(), all.crc()), (9, crc32c(b"123456789")));
    }
}
