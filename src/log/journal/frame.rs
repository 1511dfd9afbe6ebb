//! Builds journal frames in place, and parses them. The layout is in `docs/internals/formats.md`.

use std::ops::Range;

use corelog_base::{EntryKind, GroupId, LogIndex, Offset, Term, crc32c};
use corelog_rt::AlignedBuf;

use super::entry_checksum::{checksum_entry, matches_checksum};
use crate::JournalId;
use crate::codec::{get, get_i64, get_u16, get_u32, get_u64, put, to_u32, to_u64, to_usize};

pub(crate) const FRAME_HEADER_BYTES: usize = 128;
pub(crate) const ENTRY_HEADER_BYTES: usize = 64;
const DIRECTORY_HEADER_BYTES: usize = 24;
/// The size of one row of a frame's directory.
const ROW_BYTES: usize = 56;
/// Entries begin at multiples of this many bytes from the start of their frame.
pub(crate) const ENTRY_ALIGNMENT: usize = 8;
const MAGIC: &[u8; 8] = b"CLGFRAME";
const DIRECTORY_MAGIC: &[u8; 4] = b"CLGD";
const VERSION: u16 = 1;
/// The header flag of a seal: a frame without entries.
pub(crate) const FLAG_SEAL: u16 = 1;
/// The header flag of the last seal, which is written when the log closes.
pub(crate) const FLAG_CLOSING: u16 = 2;
/// The flag of a directory row that includes a group record.
const ROW_FLAG_GROUP_RECORD: u32 = 1;
/// The flag of a directory row whose entries are repeated from earlier frames.
const ROW_FLAG_CARRIED: u32 = 2;
/// The flag of an entry that is repeated from an earlier frame.
const ENTRY_FLAG_CARRIED: u8 = 1;
/// The kind byte of [`JournalEntryKind::GroupRecord`].
const KIND_GROUP_RECORD: u8 = 16;
/// The kind byte of [`JournalEntryKind::Reference`].
const KIND_REFERENCE: u8 = 17;

const _: () = assert!(
    FRAME_HEADER_BYTES.is_multiple_of(ENTRY_ALIGNMENT)
        && ENTRY_HEADER_BYTES.is_multiple_of(ENTRY_ALIGNMENT)
);

/// The decoded header of a frame, which is one aligned write to the journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FrameHeader {
    /// A combination of [`FLAG_SEAL`] and [`FLAG_CLOSING`].
    pub flags: u16,
    pub journal: JournalId,
    /// The random number that identifies one opening of the journal.
    pub generation: u64,
    /// The frame's number in the journal. It starts at 1, and continues across files.
    pub sequence: u64,
    /// The highest sequence that was known to be flushed when the frame was built.
    pub flushed_through: u64,
    /// The lowest sequence that recovery still needs.
    pub live_from: u64,
    /// The first sequence of this generation.
    pub generation_first: u64,
    /// The last sequence that recovery kept when this generation began.
    pub continues_after: u64,
    /// The length of the frame, including its padding.
    pub bytes: u32,
    pub entry_count: u32,
    /// The byte position of the directory within the frame.
    pub directory_position: u32,
    /// The number of rows in the directory.
    pub row_count: u32,
    /// The last earlier frame that contains anything of the metadata group.
    pub last_metadata_frame: LastMetadataFrame,
}

impl FrameHeader {
    /// Returns the byte range of the directory within the frame.
    pub(crate) fn directory_range(&self) -> Range<usize> {
        let start = self.directory_position as usize;
        start..start + DIRECTORY_HEADER_BYTES + self.row_count as usize * ROW_BYTES
    }

    /// Writes a frame header into `bytes`, including its checksum.
    fn encode(&self, bytes: &mut [u8]) {
        bytes.fill(0);
        put(bytes, 0, *MAGIC);
        put(bytes, 8, VERSION.to_le_bytes());
        put(bytes, 10, self.flags.to_le_bytes());
        put(bytes, 16, self.journal.0.to_le_bytes());
        put(bytes, 24, self.generation.to_le_bytes());
        put(bytes, 32, self.sequence.to_le_bytes());
        put(bytes, 40, self.flushed_through.to_le_bytes());
        put(bytes, 48, self.live_from.to_le_bytes());
        put(bytes, 56, self.generation_first.to_le_bytes());
        put(bytes, 64, self.continues_after.to_le_bytes());
        put(bytes, 72, self.bytes.to_le_bytes());
        put(bytes, 76, self.entry_count.to_le_bytes());
        put(bytes, 80, self.directory_position.to_le_bytes());
        put(bytes, 84, self.row_count.to_le_bytes());
        put(bytes, 88, self.last_metadata_frame.0.to_le_bytes());

        let crc = crc32c(bytes);
        put(bytes, 12, crc.to_le_bytes());
    }
}

/// Identifies the last earlier frame that contains anything of the metadata group.
///
/// Recovery uses it to prove that a lost frame contained no metadata. The value is that frame's
/// sequence plus one. It is 1 if there is no such frame, and 0 if that is unknown.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct LastMetadataFrame(pub u64);

impl LastMetadataFrame {
    /// No earlier frame contains metadata.
    pub(crate) const NONE: Self = Self(1);

    pub(crate) fn from_sequence(sequence: u64) -> Self {
        Self(sequence + 1)
    }

    /// Returns whether the last frame with metadata is known to precede `sequence`.
    pub(crate) fn is_before(self, sequence: u64) -> bool {
        self.0 > 0 && self.0 <= sequence
    }
}

/// The kind of data in a journal entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum JournalEntryKind {
    /// A Raft entry with its data.
    Entry(EntryKind),
    /// The durable state of a group, such as its hard state and log start.
    GroupRecord,
    /// The location of a batch whose data lie in a segment.
    Reference,
}

impl JournalEntryKind {
    fn to_u8(self) -> u8 {
        match self {
            Self::Entry(kind) => kind as u8,
            Self::GroupRecord => KIND_GROUP_RECORD,
            Self::Reference => KIND_REFERENCE,
        }
    }

    fn from_u8(byte: u8) -> Option<Self> {
        match byte {
            KIND_GROUP_RECORD => Some(Self::GroupRecord),
            KIND_REFERENCE => Some(Self::Reference),
            _ => EntryKind::from_u8(byte).map(Self::Entry),
        }
    }
}

/// The header of a journal entry, without the checksum, length and sequence that the frame builder
/// adds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct JournalEntryHeader {
    pub group: GroupId,
    /// The Raft index, or 0 for a group record.
    pub index: LogIndex,
    pub term: Term,
    pub base_offset: Offset,
    pub next_offset: Offset,
    /// The version of the assignment of journals to cores under which the entry was written.
    pub placement_epoch: u32,
    pub kind: JournalEntryKind,
    /// The entry is repeated from an earlier frame, so it does not truncate the log on replay.
    pub carried: bool,
}

/// The summary of one group's entries in a frame. Carried entries have a row of their own, because
/// their indexes are not adjacent to the new ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct DirectoryRow {
    pub group: GroupId,
    /// The lowest Raft index, or 0 if the row has only a group record.
    pub first_index: LogIndex,
    /// The last Raft index, inclusive.
    pub last_index: LogIndex,
    pub base_offset: Offset,
    pub next_offset: Offset,
    /// The number of journal entries, including group records.
    pub entry_count: u32,
    pub has_group_record: bool,
    /// The row's entries are repeated from earlier frames.
    pub carried: bool,
    pub placement_epoch: u32,
    /// The term of the row's last entry. It is not stored on disk.
    pub last_term: Term,
}

impl DirectoryRow {
    fn encode(&self, bytes: &mut [u8]) {
        let mut flags = 0;
        if self.has_group_record {
            flags |= ROW_FLAG_GROUP_RECORD;
        }
        if self.carried {
            flags |= ROW_FLAG_CARRIED;
        }

        put(bytes, 0, self.group.0.to_le_bytes());
        put(bytes, 8, self.first_index.0.to_le_bytes());
        put(bytes, 16, self.last_index.0.to_le_bytes());
        put(bytes, 24, self.base_offset.0.to_le_bytes());
        put(bytes, 32, self.next_offset.0.to_le_bytes());
        put(bytes, 40, self.entry_count.to_le_bytes());
        put(bytes, 44, flags.to_le_bytes());
        put(bytes, 48, self.placement_epoch.to_le_bytes());
    }
}

/// Returns the value that is XORed into the CRCs of a frame's entries and directory. It differs
/// between frames, so stale bytes in a reused file never pass as new ones.
pub(crate) fn checksum_seed(generation: u64, sequence: u64) -> u32 {
    let mut bytes = [0u8; 16];
    put(&mut bytes, 0, generation.to_le_bytes());
    put(&mut bytes, 8, sequence.to_le_bytes());
    crc32c(&bytes)
}

/// The header fields and layout of a frame that are known only when it is written. See
/// [`FrameHeader`] for the fields.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FrameStamp {
    pub flags: u16,
    pub journal: JournalId,
    pub flushed_through: u64,
    pub live_from: u64,
    pub generation_first: u64,
    pub continues_after: u64,
    pub last_metadata_frame: LastMetadataFrame,
    /// The alignment of the file, to which the frame is padded.
    pub block_bytes: u32,
    /// The space to leave after the directory, for a copy of the previous frame's directory.
    pub previous_directory_bytes: usize,
}

/// Builds one journal frame in the buffer from which it is written.
pub(crate) struct FrameBuilder {
    buf: AlignedBuf,
    generation: u64,
    sequence: u64,
    /// The value that is XORed into the CRCs of this frame.
    seed: u32,
    rows: Vec<DirectoryRow>,
    entry_count: u32,
}

/// The indexes of a group's directory rows in the open frame. Each group keeps one, which saves a
/// search.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct RowHint {
    /// The frame for which the indexes are valid.
    sequence: u64,
    /// The row of the group's newly appended entries.
    new_row: Option<u32>,
    /// The row of the group's carried entries.
    carried_row: Option<u32>,
}

impl FrameBuilder {
    /// Starts an empty frame in `buf`, whose contents are discarded.
    pub(crate) fn new(mut buf: AlignedBuf, generation: u64, sequence: u64) -> Self {
        buf.set_len(0);
        buf.extend_zeros(FRAME_HEADER_BYTES);
        Self {
            buf,
            generation,
            sequence,
            seed: checksum_seed(generation, sequence),
            rows: Vec::new(),
            entry_count: 0,
        }
    }

    /// Makes an empty frame reuse the list that an earlier frame has left.
    pub(crate) fn reuse_rows(&mut self, mut rows: Vec<DirectoryRow>) {
        assert!(self.rows.is_empty());
        rows.clear();
        self.rows = rows;
    }

    pub(crate) fn sequence(&self) -> u64 {
        self.sequence
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entry_count == 0
    }

    /// Returns the size that the frame would have with one more entry and directory row, without
    /// padding.
    pub(crate) fn bytes_with_entry(&self, data_bytes: usize) -> usize {
        let entries_end =
            self.buf.len() + ENTRY_HEADER_BYTES + data_bytes.next_multiple_of(ENTRY_ALIGNMENT);
        entries_end + DIRECTORY_HEADER_BYTES + (self.rows.len() + 1) * ROW_BYTES
    }

    /// Copies an entry into the frame, which is the journal's only copy operation. Returns the
    /// CRC32C of `data` if it is large.
    pub(crate) fn add_entry(
        &mut self,
        header: &JournalEntryHeader,
        data: &[u8],
        hint: &mut RowHint,
    ) -> Option<u32> {
        self.reserve(self.bytes_with_entry(data.len()));
        let start = self.buf.len();
        let end = start + ENTRY_HEADER_BYTES + data.len();
        self.buf.extend_zeros(ENTRY_HEADER_BYTES);
        self.buf.extend_from_slice(data);

        let bytes = &mut self.buf[start..end];
        put(bytes, 4, to_u32(data.len()).to_le_bytes());
        put(bytes, 8, header.group.0.to_le_bytes());
        put(bytes, 16, header.index.0.to_le_bytes());
        put(bytes, 24, header.term.0.to_le_bytes());
        put(bytes, 32, header.base_offset.0.to_le_bytes());
        put(bytes, 40, header.next_offset.0.to_le_bytes());
        put(bytes, 48, header.placement_epoch.to_le_bytes());
        put(bytes, 52, [header.kind.to_u8()]);
        let flags = if header.carried { ENTRY_FLAG_CARRIED } else { 0 };
        put(bytes, 53, [flags]);
        put(bytes, 56, self.sequence.to_le_bytes());

        // The checksum covers everything after its own four bytes.
        let (crc, data_crc) = checksum_entry(&bytes[4..], ENTRY_HEADER_BYTES - 4);
        put(bytes, 0, (crc ^ self.seed).to_le_bytes());
        self.buf.pad_to(ENTRY_ALIGNMENT);

        self.entry_count += 1;
        self.update_directory(header, hint);
        data_crc
    }

    /// Adds an entry to its group's directory row, and creates the row if needed.
    fn update_directory(&mut self, header: &JournalEntryHeader, hint: &mut RowHint) {
        if hint.sequence != self.sequence {
            *hint = RowHint { sequence: self.sequence, new_row: None, carried_row: None };
        }

        let slot = if header.carried { &mut hint.carried_row } else { &mut hint.new_row };
        let row_index = *slot.get_or_insert_with(|| {
            self.rows.push(DirectoryRow {
                group: header.group,
                first_index: LogIndex(0),
                last_index: LogIndex(0),
                base_offset: Offset(0),
                next_offset: Offset(0),
                entry_count: 0,
                has_group_record: false,
                carried: header.carried,
                placement_epoch: header.placement_epoch,
                last_term: Term(0),
            });
            to_u32(self.rows.len() - 1)
        });

        let row = &mut self.rows[row_index as usize];
        assert_eq!(row.group, header.group);
        row.entry_count += 1;
        if header.kind == JournalEntryKind::GroupRecord {
            row.has_group_record = true;
            return;
        }

        if row.first_index == LogIndex(0) || header.index < row.first_index {
            row.first_index = header.index;
            row.base_offset = header.base_offset;
        }
        // A new entry is always the group's last, even with a lower index, because it truncates the
        // log.
        if !header.carried || header.index > row.last_index {
            row.last_index = header.index;
            row.last_term = header.term;
            row.next_offset = header.next_offset;
        }
    }

    /// Grows the buffer to at least `bytes`. It grows to a power of two, so that a reused buffer
    /// soon fits every frame.
    fn reserve(&mut self, bytes: usize) {
        if bytes <= self.buf.capacity() {
            return;
        }
        let mut larger = AlignedBuf::uninitialised(bytes.next_power_of_two());
        larger.extend_from_slice(&self.buf);
        self.buf = larger;
    }

    /// Writes the directory, header and padding, and returns the frame with its directory rows.
    pub(crate) fn finish(mut self, stamp: &FrameStamp) -> (AlignedBuf, Vec<DirectoryRow>) {
        let directory_position = self.buf.len();
        let directory_bytes = DIRECTORY_HEADER_BYTES + self.rows.len() * ROW_BYTES;
        let block_bytes = stamp.block_bytes as usize;
        let end = directory_position + directory_bytes;
        self.reserve((end + stamp.previous_directory_bytes).next_multiple_of(block_bytes));
        self.buf.extend_zeros(directory_bytes + stamp.previous_directory_bytes);

        let directory = &mut self.buf[directory_position..end];
        put(directory, 0, *DIRECTORY_MAGIC);
        put(directory, 4, to_u32(self.rows.len()).to_le_bytes());
        put(directory, 16, self.sequence.to_le_bytes());
        let row_slots = directory[DIRECTORY_HEADER_BYTES..].chunks_exact_mut(ROW_BYTES);
        for (row, bytes) in self.rows.iter().zip(row_slots) {
            row.encode(bytes);
        }
        let crc = crc32c(&directory[16..]) ^ self.seed;
        put(directory, 8, crc.to_le_bytes());
        self.buf.pad_to(block_bytes);

        let header = FrameHeader {
            flags: stamp.flags,
            journal: stamp.journal,
            generation: self.generation,
            sequence: self.sequence,
            flushed_through: stamp.flushed_through,
            live_from: stamp.live_from,
            generation_first: stamp.generation_first,
            continues_after: stamp.continues_after,
            bytes: to_u32(self.buf.len()),
            entry_count: self.entry_count,
            directory_position: to_u32(directory_position),
            row_count: to_u32(self.rows.len()),
            last_metadata_frame: stamp.last_metadata_frame,
        };
        header.encode(&mut self.buf[..FRAME_HEADER_BYTES]);
        debug_assert!(parse_header(&self.buf).is_some());
        (self.buf, self.rows)
    }
}

/// Parses the frame header at the start of `bytes`. Returns None unless it is valid.
pub(crate) fn parse_header(bytes: &[u8]) -> Option<FrameHeader> {
    let mut copy: [u8; FRAME_HEADER_BYTES] = get(bytes, 0)?;
    if &copy[..8] != MAGIC {
        return None;
    }

    let crc = get_u32(&copy, 12)?;
    // The checksum was computed with its own field set to zero.
    put(&mut copy, 12, [0; 4]);
    if crc32c(&copy) != crc || get_u16(&copy, 8)? != VERSION {
        return None;
    }

    let header = FrameHeader {
        flags: get_u16(&copy, 10)?,
        journal: JournalId(get_u64(&copy, 16)?),
        generation: get_u64(&copy, 24)?,
        sequence: get_u64(&copy, 32)?,
        flushed_through: get_u64(&copy, 40)?,
        live_from: get_u64(&copy, 48)?,
        generation_first: get_u64(&copy, 56)?,
        continues_after: get_u64(&copy, 64)?,
        bytes: get_u32(&copy, 72)?,
        entry_count: get_u32(&copy, 76)?,
        directory_position: get_u32(&copy, 80)?,
        row_count: get_u32(&copy, 84)?,
        last_metadata_frame: LastMetadataFrame(get_u64(&copy, 88)?),
    };

    let is_consistent = header.bytes as usize >= FRAME_HEADER_BYTES + DIRECTORY_HEADER_BYTES
        && header.directory_position as usize >= FRAME_HEADER_BYTES
        && header.directory_position < header.bytes
        && header.flushed_through < header.sequence;
    if !is_consistent {
        return None;
    }
    Some(header)
}

/// A verified journal entry, whose data are borrowed from its frame.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ParsedJournalEntry<'a> {
    pub header: JournalEntryHeader,
    pub data: &'a [u8],
    /// The distance in bytes from the start of this entry to the next.
    pub stride: usize,
}

/// Parses the entry at the start of `bytes`. Returns None unless it is intact and belongs to the
/// frame `sequence`.
pub(crate) fn parse_entry(
    bytes: &[u8],
    seed: u32,
    sequence: u64,
) -> Option<ParsedJournalEntry<'_>> {
    if get_u64(bytes, 56)? != sequence {
        return None;
    }

    let data_bytes = get_u32(bytes, 4)? as usize;
    let end = ENTRY_HEADER_BYTES.checked_add(data_bytes)?;
    let checksummed = bytes.get(4..end)?;
    if !matches_checksum(checksummed, get_u32(bytes, 0)? ^ seed) {
        return None;
    }

    let [kind, flags] = get(bytes, 52)?;
    let header = JournalEntryHeader {
        group: GroupId(get_u64(bytes, 8)?),
        index: LogIndex(get_u64(bytes, 16)?),
        term: Term(get_u64(bytes, 24)?),
        base_offset: Offset(get_i64(bytes, 32)?),
        next_offset: Offset(get_i64(bytes, 40)?),
        placement_epoch: get_u32(bytes, 48)?,
        kind: JournalEntryKind::from_u8(kind)?,
        carried: flags & ENTRY_FLAG_CARRIED != 0,
    };
    Some(ParsedJournalEntry {
        header,
        data: bytes.get(ENTRY_HEADER_BYTES..end)?,
        stride: end.next_multiple_of(ENTRY_ALIGNMENT),
    })
}

/// Parses the directory at the start of `bytes`. Returns None unless it is intact and belongs to
/// the frame `sequence`.
pub(crate) fn parse_directory(bytes: &[u8], seed: u32, sequence: u64) -> Option<Vec<DirectoryRow>> {
    if get::<4>(bytes, 0)? != *DIRECTORY_MAGIC || get_u64(bytes, 16)? != sequence {
        return None;
    }

    let row_count = get_u32(bytes, 4)? as usize;
    let end = row_count.checked_mul(ROW_BYTES)?.checked_add(DIRECTORY_HEADER_BYTES)?;
    let checksummed = bytes.get(16..end)?;
    if crc32c(checksummed) ^ seed != get_u32(bytes, 8)? {
        return None;
    }

    bytes.get(DIRECTORY_HEADER_BYTES..end)?.chunks_exact(ROW_BYTES).map(parse_row).collect()
}

/// Decodes one directory row. The term is not stored, so it is 0.
fn parse_row(bytes: &[u8]) -> Option<DirectoryRow> {
    let flags = get_u32(bytes, 44)?;
    Some(DirectoryRow {
        group: GroupId(get_u64(bytes, 0)?),
        first_index: LogIndex(get_u64(bytes, 8)?),
        last_index: LogIndex(get_u64(bytes, 16)?),
        base_offset: Offset(get_i64(bytes, 24)?),
        next_offset: Offset(get_i64(bytes, 32)?),
        entry_count: get_u32(bytes, 40)?,
        has_group_record: flags & ROW_FLAG_GROUP_RECORD != 0,
        carried: flags & ROW_FLAG_CARRIED != 0,
        placement_epoch: get_u32(bytes, 48)?,
        last_term: Term(0),
    })
}

/// Returns the entries of a frame, or None if its directory or any entry is corrupt. `bytes` must
/// be exactly the frame.
pub(crate) fn parse_frame<'a>(
    bytes: &'a [u8],
    header: &FrameHeader,
) -> Option<Vec<ParsedJournalEntry<'a>>> {
    assert_eq!(to_u64(bytes.len()), u64::from(header.bytes));

    let seed = checksum_seed(header.generation, header.sequence);
    let directory_position = to_usize(u64::from(header.directory_position));
    let rows = parse_directory(bytes.get(directory_position..)?, seed, header.sequence)?;
    let entry_count: u64 = rows.iter().map(|row| u64::from(row.entry_count)).sum();
    if to_u64(rows.len()) != u64::from(header.row_count)
        || entry_count != u64::from(header.entry_count)
    {
        return None;
    }

    let mut entries = Vec::new();
    let mut position = FRAME_HEADER_BYTES;
    while position < directory_position {
        let entry = parse_entry(bytes.get(position..directory_position)?, seed, header.sequence)?;
        position += entry.stride;
        entries.push(entry);
    }

    if position != directory_position || to_u64(entries.len()) != entry_count {
        return None;
    }
    Some(entries)
}

#[cfg(test)]
#[path = "frame_test.rs"]
mod frame_test;
