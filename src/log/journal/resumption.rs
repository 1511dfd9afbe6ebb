//! Resumes a journal after a restart, from the results of the recovery scan.

use super::frame::LastMetadataFrame;
use super::state::{Journal, JournalFile};

/// The range of frame sequences that the recovery scan has found.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScannedSequences {
    /// The lowest sequence that is still needed.
    pub live_from: u64,
    /// The last sequence that recovery keeps.
    pub last_kept: u64,
    /// The highest sequence on disk. It is above the last kept one if a torn tail was dropped.
    pub highest: u64,
}

impl Journal {
    /// Begins a new generation, whose sequences follow all those on disk.
    pub(crate) fn resume(&mut self, scanned: ScannedSequences) {
        self.next_sequence = scanned.highest + 1;
        self.generation_first = self.next_sequence;
        self.continues_after = scanned.last_kept;
        // Assume that the last frame contains metadata, since its header describes only earlier
        // frames.
        self.last_metadata_frame = LastMetadataFrame::from_sequence(scanned.last_kept);
        self.flushed_through = scanned.last_kept;
        self.live_from = scanned.live_from;
    }

    /// Records that all files were lost, by skipping file number 0. A file 0 would look like a new
    /// journal that never acknowledged anything.
    pub(crate) fn mark_files_lost(&mut self) {
        self.next_file_number = 1;
    }

    /// Adopts the files that the scan has found, oldest first. Frames through the sequence
    /// `corrupt_through` may be unreadable.
    pub(crate) fn adopt_files(&mut self, files: Vec<JournalFile>, corrupt_through: u64) {
        self.corrupt_through = corrupt_through;
        for file in files {
            self.next_file_number = self.next_file_number.max(file.number + 1);
            match file.last_sequence {
                0 => self.free.push(file),
                _ => self.files.push_back(file),
            }
        }

        if let Some(current) = self.files.back_mut() {
            current.prewritten_bytes = current.prewritten_bytes.max(current.used_bytes);
        }
    }
}
