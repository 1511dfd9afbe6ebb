//! A journal entry that says where its data lie in a segment. See *Reference* in the formats.

use bytes::Bytes;
use corelog_base::{Offset, PartitionIndex, TopicId};

use crate::codec::{count, count_u32, get, get_i32, get_i64, get_u32, get_u64, index, put};

/// Before the bytes that are not in the segment's whole blocks.
const FIXED_BYTES: usize = 48;

/// Where an entry's data lie in its group's newest segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Place {
    pub base_offset: Offset,
    pub position: u64,
    /// Whole blocks were written up to here; what lies behind is in the reference.
    pub written: u64,
    /// CRC32C of the data.
    pub crc: u32,
    pub stored: Stored,
}

/// What the segment's file has at a place. Only memory knows this.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Stored {
    Sound,
    /// It is corrupt, and memory has the data.
    Stale,
    /// It is corrupt, and memory has only what the reference holds of the data.
    Lost,
}

impl Place {
    /// How much of the data's end is in no whole block.
    fn inline_bytes(&self, data: u64) -> u64 {
        (self.position + data)
            .saturating_sub(self.written)
            .min(data)
    }

    /// How long the reference is.
    pub(crate) fn bytes(&self, data: &[u8]) -> usize {
        FIXED_BYTES + index(self.inline_bytes(count(data.len())))
    }

    pub(crate) fn encode(&self, topic: TopicId, partition: PartitionIndex, data: &[u8]) -> Vec<u8> {
        let inline = index(self.inline_bytes(count(data.len())));
        let mut bytes = vec![0u8; FIXED_BYTES];
        put(&mut bytes, 0, count_u32(data.len()).to_le_bytes());
        put(&mut bytes, 4, self.crc.to_le_bytes());
        put(&mut bytes, 8, topic.0);
        put(&mut bytes, 24, partition.0.to_le_bytes());
        put(&mut bytes, 28, count_u32(inline).to_le_bytes());
        put(&mut bytes, 32, self.base_offset.0.to_le_bytes());
        put(&mut bytes, 40, self.position.to_le_bytes());
        bytes.extend_from_slice(&data[data.len() - inline..]);
        bytes
    }
}

/// A reference as it was journaled.
pub(crate) struct Reference {
    pub topic: TopicId,
    pub partition: PartitionIndex,
    pub base_offset: Offset,
    pub position: u64,
    pub data_bytes: u64,
    pub crc: u32,
    pub inline: Bytes,
}

impl Reference {
    pub(crate) fn decode(bytes: &Bytes) -> Option<Self> {
        let reference = Self {
            data_bytes: u64::from(get_u32(bytes, 0)?),
            crc: get_u32(bytes, 4)?,
            topic: TopicId(get(bytes, 8)?),
            partition: PartitionIndex(get_i32(bytes, 24)?),
            base_offset: Offset(get_i64(bytes, 32)?),
            position: get_u64(bytes, 40)?,
            inline: bytes.slice(FIXED_BYTES..),
        };
        let inline = count(reference.inline.len());
        let is_whole = u64::from(get_u32(bytes, 28)?) == inline
            && inline <= reference.data_bytes
            && reference
                .position
                .checked_add(reference.data_bytes)
                .is_some();
        is_whole.then_some(reference)
    }

    /// The end of what is in the segment.
    pub(crate) fn file_end(&self) -> u64 {
        self.position + self.data_bytes - count(self.inline.len())
    }

    pub(crate) fn place(&self) -> Place {
        Place {
            base_offset: self.base_offset,
            position: self.position,
            written: self.file_end(),
            crc: self.crc,
            stored: Stored::Sound,
        }
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::crc32c;

    use super::*;

    fn check(position: u64, written: u64, inline: usize) {
        let data = Bytes::from_static(b"0123456789");
        let place = Place {
            base_offset: Offset(7),
            position,
            written,
            crc: crc32c(&data),
            stored: Stored::Sound,
        };
        let bytes = Bytes::from(place.encode(TopicId([3; 16]), PartitionIndex(5), &data));
        assert_eq!(bytes.len(), place.bytes(&data));
        let read = Reference::decode(&bytes).unwrap();
        assert_eq!(read.inline, data.slice(10 - inline..));
        assert_eq!(read.file_end(), position + 10 - inline as u64);
        assert_eq!(
            (read.topic, read.partition),
            (TopicId([3; 16]), PartitionIndex(5))
        );
        for cut in 0..bytes.len() {
            assert!(
                Reference::decode(&bytes.slice(..cut)).is_none(),
                "cut at {cut}"
            );
        }
    }

    #[test]
    fn what_is_in_no_whole_block_is_inline() {
        check(100, 4096, 0);
        check(4090, 4096, 4);
        check(4096, 4096, 10);
        check(5000, 4096, 10);
    }
}
