//! Recovers the readable parts of corrupt frames, from the gaps between valid frames and from the
//! directory that the next frame repeats.

use std::collections::BTreeMap;

use bytes::Bytes;
use corelog_rt::Runtime;

use super::journal_scan::{FoundJournal, WINDOW_BYTES};
use super::replay::{Content, Data, JournalEntry};
use crate::Error;
use crate::codec::{count, index};
use crate::journal::frame::Row;
use crate::journal::last_directory::rows_before;
use crate::journal::reader::{STEP_BYTES, Window};
use crate::journal::remains::{Remains, find_remains};

/// The parts of one corrupt frame that were recovered so far.
#[derive(Default)]
struct Known/*>PartialFrame*/ {
    /// The entries that pass their checksums.
    entries: Vec<JournalEntry>,
    /// The number of gaps that hold entries of the frame. The disk may have written them twice.
    places/*>gap_count*/: u32,
    /// Whether the frame's own count of its entries was found, and all of those entries.
    is_complete: bool,
    /// The rows of the frame's directory, if a copy of it was found.
    rows: Option<Vec<Row>>,
}

impl Known {
    /// Adds the parts of the frame that one gap holds.
    fn add/*>add_fragments*/(&mut self, fragments: &Remains<'_>) {
        let has_entries = !fragments.entries.is_empty();
        if has_entries || self.places == 0 {
            self.is_complete = fragments.is_complete();
        }
        self.places += u32::from(has_entries);
        self.entries
            .extend(fragments.entries.iter().map(|e| JournalEntry {
                head: e.head,
                data: Data::Own(Bytes::copy_from_slice(e.data)),
            }));
        if self.rows.is_none() {
            self.rows.clone_from(&fragments.rows);
        }
    }

    /// Returns the frame's content, which is complete if all entries were found in one gap.
    fn content/*>into_content*/(self) -> Content {
        let rows = self.rows.iter().flatten();
        let expected_entries: u64 = rows.map(|row| u64::from(row.entries)).sum();
        let has_all_entries = self.rows.is_some() && expected_entries == count(self.entries.len());
        // If all entries are present, only the frame's header or directory is corrupt.
        if self.places <= 1 && (self.is_complete || has_all_entries) {
            Content::Good(self.entries)
        } else {
            Content::Partial {
                entries: self.entries,
                rows: self.rows,
            }
        }
    }
}

/// Searches a journal's files for its corrupt frames, and adds their readable parts to
/// `journal.contents`.
///
/// # Errors
/// `Io` if a journal file cannot be read.
pub(crate) async fn find_corrupt/*>recover_corrupt_frames*/(rt: &Runtime, journal: &mut FoundJournal) -> Result<(), Error> {
    let corrupt = &journal.verdict.corrupt;
    if corrupt.is_empty() {
        return Ok(());
    }
    let frames = journal.files.iter().flat_map(|file| &file.frames);
    // Each start writes under a new generation. If a sequence was used again, the frame that an
    // earlier generation wrote under it is ignored.
    let generations = frames.map(|(_, header)| (header.generation_first, header.generation));
    let generations: BTreeMap<u64, u64> = generations.collect();
    let mut partial_frames: BTreeMap<u64, Known> = BTreeMap::new();
    for file in &journal.files {
        let mut window = Window::open(rt, &file.path, WINDOW_BYTES).await?.around();
        for gap in &file.gaps {
            let bytes = window.get(gap.start, gap.end - gap.start).await?;
            if bytes.iter().all(|b| *b == 0) {
                continue;
            }
            for sequence in corrupt {
                let Some((_, generation)) = generations.range(..=sequence).next_back() else {
                    continue;
                };
                let fragments = find_remains(bytes, *generation, *sequence, index(STEP_BYTES));
                if !fragments.is_empty() {
                    partial_frames.entry(*sequence).or_default().add(&fragments);
                }
            }
        }
        // A frame may repeat the directory of the frame before it.
        for (position, header) in &file.frames {
            let previous = header.sequence.wrapping_sub(1);
            if corrupt.binary_search(&previous).is_err() {
                continue;
            }
            let frame = window.get(*position, u64::from(header.bytes)).await?;
            if let Some(rows) = rows_before(frame, header) {
                partial_frames.entry(previous).or_default().rows = Some(rows);
            }
        }
    }
    let contents = partial_frames.into_iter().map(|(sequence, frame)| (sequence, frame.content()));
    journal.contents.extend(contents);
    Ok(())
}
