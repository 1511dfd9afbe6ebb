//! Repeats each frame's directory in the next frame.
//!
//! A disk may lose a whole frame: it acknowledges the write, and keeps the old contents. The copy
//! then shows which entries were lost, so that no others count as corrupt. It follows the next
//! frame's own directory, byte for byte. It has its own checksum, and older readers treat it as
//! padding.

use corelog_rt::AlignedBuf;

use super::frame::{DirectoryRow, FrameHeader, checksum_seed, parse_directory, parse_header};

/// The encoded directory of the last frame. It is empty until this process has written a frame.
#[derive(Default)]
pub(crate) struct LastDirectory(Vec<u8>);

impl LastDirectory {
    /// Returns how many bytes the next frame reserves for this directory: its full length, or 0.
    ///
    /// `frame_bytes` is the frame's size without the copy and padding. The copy usually fits into
    /// the padding. It is omitted if it adds more than a block and more than a sixteenth of the
    /// frame.
    pub(crate) fn bytes_to_repeat(&self, frame_bytes: usize, block_bytes: u32) -> usize {
        let block_bytes = block_bytes as usize;
        let with_copy_bytes = (frame_bytes + self.0.len()).next_multiple_of(block_bytes);
        let added_bytes = with_copy_bytes - frame_bytes.next_multiple_of(block_bytes);

        if added_bytes <= block_bytes.max(frame_bytes / 16) { self.0.len() } else { 0 }
    }

    /// Copies the stored directory into the space reserved in `frame`, and then stores that frame's
    /// directory instead.
    pub(crate) fn repeat_in(&mut self, frame: &mut AlignedBuf, reserved_bytes: usize) {
        let Some(header) = parse_header(frame) else {
            return;
        };

        let directory = header.directory_range();
        if reserved_bytes > 0 {
            frame[directory.end..directory.end + reserved_bytes].copy_from_slice(&self.0);
        }

        self.0.clear();
        self.0.extend_from_slice(&frame[directory]);
    }
}

/// Returns the directory of the previous frame, if this frame has an intact copy.
pub(crate) fn previous_frame_rows(frame: &[u8], header: &FrameHeader) -> Option<Vec<DirectoryRow>> {
    let previous = header.sequence.checked_sub(1)?;
    let trailer = frame.get(header.directory_range().end..)?;
    parse_directory(trailer, checksum_seed(header.generation, previous), previous)
}

#[cfg(test)]
mod tests {
    use corelog_base::{EntryKind, GroupId, LogIndex, Offset, Term};

    use super::*;
    use crate::JournalId;
    use crate::journal::frame::{
        FrameBuilder, FrameStamp, JournalEntryHeader, JournalEntryKind, LastMetadataFrame, RowHint,
        parse_frame,
    };

    /// Builds a frame with one entry for each of `groups` groups.
    fn build_frame(last: &mut LastDirectory, sequence: u64, groups: u64) -> AlignedBuf {
        let mut builder = FrameBuilder::new(AlignedBuf::with_capacity(4096), 9, sequence);
        for group in 1..=groups {
            let header = JournalEntryHeader {
                group: GroupId(group),
                index: LogIndex(sequence),
                term: Term(1),
                base_offset: Offset(0),
                next_offset: Offset(1),
                placement_epoch: 1,
                kind: JournalEntryKind::Entry(EntryKind::Batch),
                carried: false,
            };
            builder.add_entry(&header, b"some", &mut RowHint::default());
        }

        let reserved_bytes = last.bytes_to_repeat(builder.bytes_with_entry(0), 4096);
        let stamp = FrameStamp {
            flags: 0,
            journal: JournalId(1),
            flushed_through: sequence - 1,
            live_from: 1,
            generation_first: 1,
            continues_after: 0,
            last_metadata_frame: LastMetadataFrame::NONE,
            block_bytes: 4096,
            previous_directory_bytes: reserved_bytes,
        };

        let (mut buf, _) = builder.finish(&stamp);
        last.repeat_in(&mut buf, reserved_bytes);
        buf
    }

    /// Builds two frames, and asserts the second one's length and how many rows it repeats.
    fn check(first_groups: u64, second_groups: u64, expected: Option<usize>, bytes: usize) {
        let mut last = LastDirectory::default();
        let first = build_frame(&mut last, 1, first_groups);
        let header = parse_header(&first).unwrap();
        assert!(previous_frame_rows(&first, &header).is_none(), "nothing is before");

        let second = build_frame(&mut last, 2, second_groups);
        let header = parse_header(&second).unwrap();
        let entries = parse_frame(&second, &header).map(|entries| entries.len() as u64);
        assert_eq!(entries, Some(second_groups), "the frame is valid");

        let rows = previous_frame_rows(&second, &header);
        assert!(
            rows.iter().flatten().all(|row| row.first_index == LogIndex(1) && row.entry_count == 1)
        );
        assert_eq!((rows.map(|rows| rows.len()), second.len()), (expected, bytes));
    }

    #[test]
    fn a_frame_names_what_the_one_before_it_had() {
        check(1, 1, Some(1), 4096);
        check(60, 0, Some(60), 4096);
        // The copy may add one block, but no more.
        check(60, 20, Some(60), 8192);
        check(200, 1, None, 4096);
    }
}
