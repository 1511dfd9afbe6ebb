//! Compares the frames that the scrubber has found on disk with those that the journal has written.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::state::{Journal, JournalFile};
use crate::JournalId;

/// What a journal has on disk since before the last search.
pub(crate) struct OldFrames {
    pub id: JournalId,
    /// Files with such frames, and where the last frame ends.
    pub files: Vec<(PathBuf, u64)>,
    /// The highest sequence.
    pub last: u64,
}

/// Good frames.
#[derive(Default)]
pub(crate) struct FoundFrames {
    pub sequences: Vec<u64>,
    /// Of each start: its first sequence, and the last one before that it took over.
    pub starts: BTreeMap<u64, u64>,
}

impl Journal {
    /// A busy journal has nothing so old, and what a start has read is not old yet.
    pub(crate) fn old_frames(&mut self) -> OldFrames {
        let last = std::mem::replace(&mut self.old_through, self.flushed_through);
        let is_old = |file: &&JournalFile| (1..=last).contains(&file.first_sequence);
        let files = self.files.iter().filter(is_old);
        OldFrames {
            id: self.id,
            files: files.map(|f| (self.path(f.number), f.used)).collect(),
            last,
        }
    }

    /// What still counts was written up to `last`, and `found` is there. Notes the last frame that is missing; true if
    /// one is.
    pub(crate) fn compare(&mut self, last: u64, found: &mut FoundFrames) -> bool {
        found.sequences.sort_unstable();
        let starts = &mut found.starts;
        starts.insert(self.generation_first, self.continues_after);
        // What a start has dropped is missed by nobody.
        let is_void = |sequence: u64| {
            let mut starts = starts.iter();
            starts.any(|(first, after)| *after < sequence && sequence < *first)
        };
        let is_there = |sequence: &u64| found.sequences.binary_search(sequence).is_ok();
        let mut written = (self.live_from..=last).rev();
        let lost = written.find(|sequence| !is_there(sequence) && !is_void(*sequence));
        // After a start, the first frames of a file may be those that are missing.
        let first = self.files.front().map_or(0, |file| file.first_sequence);
        let through = lost.map_or(0, |lost| lost.max(first));
        self.corrupt_through = self.corrupt_through.max(through);
        lost.is_some()
    }
}
