//! Scrubs the journal, which is otherwise not read until the next startup needs it.
//!
//! While the process runs, all live contents of the journal are also in memory. So the contents of
//! a corrupt file are rewritten or settled, and the file is released.

use std::path::Path;

use super::scrubber::{PIECE_BYTES, Scrub};
use crate::Error;
use crate::journal::audit::{FoundFrames, OldFrames};
use crate::journal::reader::{STEP_BYTES, Window};

impl Scrub {
    /// Verifies the frames that the journal has written, and triggers the release of corrupt files.
    ///
    /// # Errors
    /// `Closed` if the log is stopping.
    pub(super) async fn scrub_journal(&self) -> Result<(), Error> {
        let log = &self.log;
        let expected = log.with(|core| core.journal.old_frames());
        let mut valid_frames = FoundFrames::default();
        for (path, end) in &expected.files {
            self.scrub_frames(&expected, path, *end, &mut valid_frames)
                .await?;
        }
        let is_corrupt = log.with(|core| {
            let is_corrupt = core.journal.compare(expected.last, &mut valid_frames);
            core.stats.scrub.corrupt += u64::from(is_corrupt);
            is_corrupt
        });
        if is_corrupt {
            let journal = expected.id;
            tracing::warn!(
                "journal {:016x} is corrupt: its records are written again",
                journal.0
            );
            log.wake.grow.notify();
            log.wake.write.notify();
            log.wake.release.notify();
        }
        Ok(())
    }

    /// Reads a journal file up to position `end`, and adds its intact frames to `valid_frames`. An
    /// unreadable file has none.
    async fn scrub_frames/*>scrub_journal_file*/(
        &self,
        expected: &OldFrames,
        path: &Path, end: u64,
        valid_frames: &mut FoundFrames,
    ) -> Result<(), Error> {
        let Ok(mut window) = Window::open(&self.log.rt, path, PIECE_BYTES).await else {
            return Ok(());
        };
        window.set_job(self.job.clone());
        let mut position = 0;
        let mut throttled_position = 0;
        while position < end {
            match window.frame(position, expected.id).await {
                // Stop, because each failing read may take seconds. The rest of the file counts as
                // missing.
                Err(_) => break,
                Ok(Some((header, _))) if header.sequence > expected.last => break,
                Ok(Some((header, _))) => {
                    valid_frames.sequences.push(header.sequence);
                    let generation_first = header.generation_first;
                    let continues_after = header.continues_after;
                    valid_frames.starts.insert(generation_first, continues_after);
                    position += u64::from(header.bytes);
                }
                Ok(None) => position += STEP_BYTES,
            }
            if position - throttled_position >= PIECE_BYTES {
                self.pause(position - throttled_position).await?;
                throttled_position = position;
            }
        }
        Ok(())
    }
}
