//! A list of buffers that are sent as one message without being copied.

use std::ops::Deref;

use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;

use crate::crc::{crc32c, crc32c_append, crc32c_combine};

/// The buffers of a vectored write, with their total length and the CRC32C of their concatenation.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct GatheredBytes {
    /// Most messages are a header and at most one batch, which need no allocated list.
    parts: SmallVec<[Bytes; 2]>,
    total_bytes: u64,
    /// The CRC32C of all parts, concatenated.
    crc: u32,
}

impl GatheredBytes {
    /// Appends a part, and reads it to update the checksum.
    pub fn push(&mut self, part: Bytes) {
        self.crc = match self.total_bytes {
            0 => crc32c(&part),
            _ => crc32c_append(self.crc, &part),
        };
        self.store_part(part);
    }

    /// Moves the contents of `buffer` to a new part, unless it is empty. The buffer keeps its spare
    /// capacity.
    pub fn push_buffer(&mut self, buffer: &mut BytesMut) {
        if !buffer.is_empty() {
            self.push(buffer.split().freeze());
        }
    }

    /// Appends a part whose CRC32C is already known, without reading its bytes.
    pub fn push_with_crc(&mut self, part: Bytes, crc: u32) {
        debug_assert_eq!(crc, crc32c(&part));
        self.crc = crc32c_combine(self.crc, crc, part.len() as u64);
        self.store_part(part);
    }

    /// Appends a part and counts its length. The caller updates the checksum.
    fn store_part(&mut self, part: Bytes) {
        self.total_bytes += part.len() as u64;
        self.parts.push(part);
    }

    pub fn total_bytes(&self) -> u64 {
        self.total_bytes
    }

    /// Returns the CRC32C of all parts, concatenated.
    pub fn crc(&self) -> u32 {
        self.crc
    }

    pub fn into_parts(self) -> impl Iterator<Item = Bytes> {
        self.parts.into_iter()
    }
}

impl From<Vec<Bytes>> for GatheredBytes {
    fn from(parts: Vec<Bytes>) -> Self {
        let mut gathered = Self::default();
        parts.into_iter().for_each(|part| gathered.push(part));
        gathered
    }
}

impl Deref for GatheredBytes {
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
        let mut gathered = GatheredBytes::default();
        assert_eq!(gathered.crc(), crc32c(b""));
        gathered.push(Bytes::from_static(b"123"));
        gathered.push_with_crc(Bytes::from_static(b"4567"), crc32c(b"4567"));
        gathered.push(Bytes::new());
        gathered.push(Bytes::from_static(b"89"));
        assert_eq!(gathered.concat(), b"123456789");
        assert_eq!((gathered.total_bytes(), gathered.crc()), (9, crc32c(b"123456789")));
    }
}
