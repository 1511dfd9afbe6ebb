//! How a journal continues after a start, from what the scan has found of it.

use super::frame::MetadataBefore;
use super::state::{Journal, JournalFile};

/// The sequences that a scan has found.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sequences {
    /// The lowest one that is still needed.
    pub live_from: u64,
    /// The last one that counts.
    pub last: u64,
    /// The highest one on disk. It is above `last` if a torn tail was dropped.
    pub highest: u64,
}

impl Journal {
    pub(crate) fn resume(&mut self, found: Sequences) {
        self.next_sequence = found.highest + 1;
        self.generation_first = self.next_sequence;
        self.continues_after = found.last;
        // The last frame may hold metadata: its header does not say.
        self.metadata_before = MetadataBefore::at(found.last);
        self.flushed_through = found.last;
        self.live_from = found.live_from;
    }

    /// All files are gone. File 0 would be that of a new journal, which has promised nothing.
    pub(crate) fn note_files_lost(&mut self) {
        self.next_number = 1;
    }

    /// Takes over the files that were found, oldest first. Frames up to `corrupt_through` may be unreadable.
    pub(crate) fn adopt_files(&mut self, files: Vec<JournalFile>, corrupt_through: u64) {
        self.corrupt_through = corrupt_through;
        for file in files {
            self.next_number = self.next_number.max(file.number + 1);
            match file.last_sequence {
                0 => self.free.push(file),
                _ => self.files.push_back(file),
            }
        }
        if let Some(current) = self.files.back_mut() {
            current.prewritten = current.prewritten.max(current.used);
        }
    }
}
