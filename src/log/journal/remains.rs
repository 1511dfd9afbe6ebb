//! Finds the intact fragments of a corrupt frame.

use super::frame::{
    ALIGN, FrameHeader, Parsed, Row, parse_directory, parse_entry, parse_header, seed,
};
use crate::codec::count;

/// The parts of a corrupt frame that still pass their checksums.
#[derive(Default, Debug)]
pub(crate) struct Remains/*>FrameFragments*/<'a> {
    pub header: Option<FrameHeader>,
    /// The frame's directory, if it is intact.
    pub rows: Option<Vec<Row>>,
    pub entries: Vec<Parsed<'a>>,
}

/// Searches `bytes`, which begin at a block boundary, for intact parts of the frame `sequence`. The
/// checksum seed makes a false match as unlikely as a CRC collision.
pub(crate) fn find_remains/*>find_fragments*/<'a>(
    bytes: &'a [u8],
    generation: u64,
    sequence: u64,
    block_bytes: usize,
) -> Remains<'a> {
    let seed = seed(generation, sequence);
    let mut fragments = Remains::default();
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
        position += ALIGN;
    }
    fragments
}

impl Remains<'_> {
    pub(crate) fn is_empty(&self) -> bool {
        self.header.is_none() && self.rows.is_none() && self.entries.is_empty()
    }

    /// Returns whether the header or the directory confirms that all entries were found.
    pub(crate) fn is_complete/*>has_all_entries*/(&self) -> bool {
        let entry_count = count(self.entries.len());
        let matches_directory = self
            .rows
            .as_ref()
            .is_some_and(|rows| rows.iter().map(|row| u64::from(row.entries)).sum::<u64>() == entry_count);
        matches_directory || self.header.is_some_and(|header| u64::from(header.entries) == entry_count)
    }
}
