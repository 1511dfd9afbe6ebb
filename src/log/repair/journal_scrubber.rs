//! Scrubs the journal, which nobody reads before the next start needs it.
//!
//! Until then, memory has all that counts in it. So what a corrupt file holds is written again or settled, and the
//! file is released.

use std::path::Path;

use super::scrubber::{PIECE_BYTES, Scrub};
use crate::Error;
use crate::journal::audit::{FoundFrames, OldFrames};
use crate::journal::reader::{STEP_BYTES, Window};

impl Scrub {
    /// # Errors
    /// `Closed` if the log takes no more work.
    pub(super) async fn scrub_journal(&self) -> Result<(), Error> {
        let log = &self.log;
        let written = log.with(|c| c.journal.old_frames());
        let mut found = FoundFrames::default();
        for (path, end) in &written.files {
            self.scrub_frames(&written, (path, *end), &mut found)
                .await?;
        }
        let is_corrupt = log.with(|c| {
            let is_corrupt = c.journal.compare(written.last, &mut found);
            c.stats.scrub.corrupt += u64::from(is_corrupt);
            is_corrupt
        });
        if is_corrupt {
            let journal = written.id;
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

    /// A file that cannot be read has no good frame.
    async fn scrub_frames(
        &self,
        written: &OldFrames,
        (path, end): (&Path, u64),
        found: &mut FoundFrames,
    ) -> Result<(), Error> {
        let Ok(mut window) = Window::open(&self.log.rt, path, PIECE_BYTES).await else {
            return Ok(());
        };
        window.set_job(self.job.clone());
        let mut at = 0;
        let mut looked_at = 0;
        while at < end {
            match window.frame(at, written.id).await {
                // A disk may try for seconds each time. The rest of the file counts as missing.
                Err(_) => break,
                Ok(Some((header, _))) if header.sequence > written.last => break,
                Ok(Some((header, _))) => {
                    found.sequences.push(header.sequence);
                    let first = header.generation_first;
                    let after = header.continues_after;
                    found.starts.insert(first, after);
                    at += u64::from(header.bytes);
                }
                Ok(None) => at += STEP_BYTES,
            }
            if at - looked_at >= PIECE_BYTES {
                self.pause(at - looked_at).await?;
                looked_at = at;
            }
        }
        Ok(())
    }
}
