//! A frame repeats the directory of the one before it.
//!
//! A disk may lose a whole frame: it acknowledges the write and keeps what was there before. Then the next frame says
//! what was in it, and nothing else counts as corrupt. The directory stands behind the frame's own one, byte for byte.
//! It has a sum of its own, and readers that don't know of it take it for padding.

use corelog_rt::AlignedBuf;

use super::frame::{FrameHeader, Row, parse_directory, parse_header, seed};

/// The directory of the last frame; empty if this process has written none.
#[derive(Default)]
pub(crate) struct LastDirectory(Vec<u8>);

impl LastDirectory {
    /// So many bytes of a frame are for this: all that it has, or none. `frame_bytes` is what the frame takes without
    /// it and without padding. It mostly fits into the padding, and adds a block or a sixteenth of the frame at most.
    pub(crate) fn room(&self, frame_bytes: usize, block: u32) -> usize {
        let block = block as usize;
        let whole = |bytes: usize| bytes.next_multiple_of(block);
        let more = whole(frame_bytes + self.0.len()) - whole(frame_bytes);
        if more <= block.max(frame_bytes / 16) {
            self.0.len()
        } else {
            0
        }
    }

    /// Writes it into the room behind a frame's own directory, which is the last one from now on.
    pub(crate) fn repeat(&mut self, frame: &mut AlignedBuf, room: usize) {
        let Some(header) = parse_header(frame) else {
            return;
        };
        let own = header.directory();
        let own_bytes = frame[own.clone()].to_vec();
        if room > 0 {
            frame[own.end..own.end + room].copy_from_slice(&self.0);
        }
        self.0 = own_bytes;
    }
}

/// What the frame before this one had, if it says so.
pub(crate) fn rows_before(frame: &[u8], header: &FrameHeader) -> Option<Vec<Row>> {
    let before = header.sequence.checked_sub(1)?;
    let behind = frame.get(header.directory().end..)?;
    parse_directory(behind, seed(header.generation, before), before)
}

#[cfg(test)]
mod tests {
    use corelog_base::{EntryKind, GroupId, LogIndex, Offset, Term};

    use super::*;
    use crate::JournalId;
    use crate::journal::frame::{
        Builder, EntryHead, MetadataBefore, Payload, RowHint, Stamp, parse_frame,
    };

    /// A frame with an entry of each of so many groups.
    fn frame(last: &mut LastDirectory, sequence: u64, groups: u64) -> AlignedBuf {
        let mut builder = Builder::new(AlignedBuf::with_capacity(4096), 9, sequence);
        for group in 1..=groups {
            let head = EntryHead {
                group: GroupId(group),
                index: LogIndex(sequence),
                term: Term(1),
                base_offset: Offset(0),
                next_offset: Offset(1),
                placement_epoch: 1,
                payload: Payload::Entry(EntryKind::Batch),
                carried: false,
            };
            builder.put(&head, b"some", &mut RowHint::default());
        }
        let room = last.room(builder.bytes_with(0), 4096);
        let stamp = Stamp {
            flags: 0,
            journal: JournalId(1),
            flushed_through: sequence - 1,
            live_from: 1,
            generation_first: 1,
            continues_after: 0,
            metadata_before: MetadataBefore::NONE,
            block: 4096,
            room_behind: room,
        };
        let (mut buf, _) = builder.finish(&stamp);
        last.repeat(&mut buf, room);
        buf
    }

    /// How many groups the second of two frames names of the first; and its length.
    fn check(groups: (u64, u64), expected: Option<usize>, bytes: usize) {
        let mut last = LastDirectory::default();
        let first = frame(&mut last, 1, groups.0);
        let header = parse_header(&first).unwrap();
        assert!(rows_before(&first, &header).is_none(), "nothing is before");
        let second = frame(&mut last, 2, groups.1);
        let header = parse_header(&second).unwrap();
        let entries = parse_frame(&second, &header).map(|entries| entries.len() as u64);
        assert_eq!(entries, Some(groups.1), "it is good");
        let rows = rows_before(&second, &header);
        assert!(
            rows.iter()
                .flatten()
                .all(|row| row.first == LogIndex(1) && row.entries == 1)
        );
        assert_eq!(
            (rows.map(|rows| rows.len()), second.len()),
            (expected, bytes)
        );
    }

    #[test]
    fn a_frame_names_what_the_one_before_it_had() {
        check((1, 1), Some(1), 4096);
        check((60, 0), Some(60), 4096);
        // A block more, and no more than that.
        check((60, 20), Some(60), 8192);
        check((200, 1), None, 4096);
    }
}
