//! Finds the intact fragments of a corrupt frame.

use super::frame::{
    DirectoryRow, ENTRY_ALIGNMENT, FrameHeader, ParsedJournalEntry, checksum_seed, parse_directory,
    parse_entry, parse_header,
};
use crate::codec::to_u64;

/// The parts of a corrupt frame that still pass their checksums.
#[derive(Default, Debug)]
pub(crate) struct FrameFragments<'a> {
    pub header: Option<FrameHeader>,
    /// The frame's directory, if it is intact.
    pub rows: Option<Vec<DirectoryRow>>,
    pub entries: Vec<ParsedJournalEntry<'a>>,
}

/// Searches `bytes`, which begin at a block boundary, for intact parts of the frame `sequence`. The
/// checksum seed makes a false match as unlikely as a CRC collision.
pub(crate) fn find_fragments<'a>(
    bytes: &'a [u8],
    generation: u64,
    sequence: u64,
    block_bytes: usize,
) -> FrameFragments<'a> {
    let seed = checksum_seed(generation, sequence);
    let mut fragments = FrameFragments::default();

    let mut position = 0;
    while position < bytes.len() {
        let rest = &bytes[position..];
        if position.is_multiple_of(block_bytes)
            && let Some(header) = parse_header(rest)
            && header.sequence == sequence
            && header.generation == generation
        {
            fragments.header = Some(header);
        }

        if let Some(entry) = parse_entry(rest, seed, sequence) {
            position += entry.stride;
            fragments.entries.push(entry);
            continue;
        }

        if let Some(rows) = parse_directory(rest, seed, sequence) {
            fragments.rows = Some(rows);
        }
        position += ENTRY_ALIGNMENT;
    }
    fragments
}

impl FrameFragments<'_> {
    pub(crate) fn is_empty(&self) -> bool {
        self.header.is_none() && self.rows.is_none() && self.entries.is_empty()
    }

    /// Returns whether the header or the directory confirms that all entries were found.
    pub(crate) fn has_all_entries(&self) -> bool {
        let entry_count = to_u64(self.entries.len());
        if let Some(header) = self.header
            && u64::from(header.entry_count) == entry_count
        {
            return true;
        }

        let Some(rows) = &self.rows else {
            return false;
        };
        let listed_count: u64 = rows.iter().map(|row| u64::from(row.entry_count)).sum();
        listed_count == entry_count
    }
}
