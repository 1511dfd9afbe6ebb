//! What is still known of corrupt frames: by what gaps hold of them, and by the frames behind them.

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

/// What was found of one frame.
#[derive(Default)]
struct Known {
    entries: Vec<JournalEntry>,
    /// So many gaps hold some of them: the disk may have written them twice.
    places: u32,
    /// What the frame says itself of its entries has been found, and all of them.
    is_complete: bool,
    rows: Option<Vec<Row>>,
}

impl Known {
    fn add(&mut self, remains: &Remains<'_>) {
        let has_entries = !remains.entries.is_empty();
        if has_entries || self.places == 0 {
            self.is_complete = remains.is_complete();
        }
        self.places += u32::from(has_entries);
        self.entries
            .extend(remains.entries.iter().map(|e| JournalEntry {
                head: e.head,
                data: Data::Own(Bytes::copy_from_slice(e.data)),
            }));
        if self.rows.is_none() {
            self.rows.clone_from(&remains.rows);
        }
    }

    fn content(self) -> Content {
        let rows = self.rows.iter().flatten();
        let in_rows: u64 = rows.map(|row| u64::from(row.entries)).sum();
        let has_all = self.rows.is_some() && in_rows == count(self.entries.len());
        // Then nothing but the frame's own dress is lost.
        if self.places <= 1 && (self.is_complete || has_all) {
            Content::Good(self.entries)
        } else {
            Content::Partial {
                entries: self.entries,
                rows: self.rows,
            }
        }
    }
}

/// Looks for the corrupt frames of a journal, and adds what is left of them to its contents.
///
/// # Errors
/// `Io`
pub(crate) async fn find_corrupt(rt: &Runtime, journal: &mut FoundJournal) -> Result<(), Error> {
    let corrupt = &journal.verdict.corrupt;
    if corrupt.is_empty() {
        return Ok(());
    }
    let frames = journal.files.iter().flat_map(|file| &file.frames);
    // Each start writes under another generation, from its first frame on. What an earlier one has left under a
    // number that was used again doesn't count.
    let generations = frames.map(|(_, header)| (header.generation_first, header.generation));
    let generations: BTreeMap<u64, u64> = generations.collect();
    let mut known: BTreeMap<u64, Known> = BTreeMap::new();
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
                let remains = find_remains(bytes, *generation, *sequence, index(STEP_BYTES));
                if !remains.is_empty() {
                    known.entry(*sequence).or_default().add(&remains);
                }
            }
        }
        for (at, header) in &file.frames {
            let before = header.sequence.wrapping_sub(1);
            if corrupt.binary_search(&before).is_err() {
                continue;
            }
            let frame = window.get(*at, u64::from(header.bytes)).await?;
            if let Some(rows) = rows_before(frame, header) {
                known.entry(before).or_default().rows = Some(rows);
            }
        }
    }
    let contents = known.into_iter().map(|(at, known)| (at, known.content()));
    journal.contents.extend(contents);
    Ok(())
}
