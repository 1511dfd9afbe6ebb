//! Looks for damage in the journal, which nobody reads before the next start needs it.
//!
//! Until then, memory has all that counts in it. So what a damaged file holds is written again or settled, and the
//! file is released.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use corelog_rt::Runtime;

use crate::journal::{Journal, JournalFile};
use crate::scan_journal::{STEP_BYTES, Window};
use crate::scrub::{PIECE_BYTES, Scrub};
use crate::{Error, JournalId};

/// What a journal has on disk since before the last search.
struct Written {
    id: JournalId,
    /// Files with such frames, and where the last frame ends.
    files: Vec<(PathBuf, u64)>,
    /// The highest sequence.
    last: u64,
}

impl<F: Clone> Journal<F> {
    /// A busy journal has nothing so old, and what a start has read is not old yet.
    fn written(&mut self) -> Written {
        let last = std::mem::replace(&mut self.old_through, self.flushed_through);
        let is_old = |file: &&JournalFile<F>| (1..=last).contains(&file.first_sequence);
        let files = self.files.iter().filter(is_old);
        Written {
            id: self.id,
            files: files.map(|f| (self.path(f.number), f.used)).collect(),
            last,
        }
    }

    /// What still counts was written up to `last`, and `found` is there. Notes the last frame that is missing; true if
    /// one is.
    fn compare(&mut self, last: u64, found: &mut Found) -> bool {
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
        self.damaged_through = self.damaged_through.max(through);
        lost.is_some()
    }
}

/// Good frames.
#[derive(Default)]
struct Found {
    sequences: Vec<u64>,
    /// Of each start: its first sequence, and the last one before that it took over.
    starts: BTreeMap<u64, u64>,
}

impl<R: Runtime> Scrub<R> {
    /// # Errors
    /// `Closed` if the log takes no more work.
    pub(crate) async fn look_at_journal(&self) -> Result<(), Error> {
        let log = &self.log;
        let written = log.with(|c| c.journal.written());
        let mut found = Found::default();
        for (path, end) in &written.files {
            self.look_at_frames(&written, (path, *end), &mut found)
                .await?;
        }
        let is_damaged = log.with(|c| {
            let is_damaged = c.journal.compare(written.last, &mut found);
            c.stats.scrub.damaged += u64::from(is_damaged);
            is_damaged
        });
        if is_damaged {
            let journal = written.id;
            tracing::warn!(
                "journal {:016x} is damaged: what it holds is written again",
                journal.0
            );
            log.wake.grow.notify();
            log.wake.write.notify();
            log.wake.release.notify();
        }
        Ok(())
    }

    /// A file that cannot be read has no good frame.
    async fn look_at_frames(
        &self,
        written: &Written,
        (path, end): (&Path, u64),
        found: &mut Found,
    ) -> Result<(), Error> {
        let Ok(mut window) = Window::open(&self.log.rt, path, PIECE_BYTES).await else {
            return Ok(());
        };
        let (mut at, mut looked_at) = (0, 0);
        while at < end {
            match window.frame(at, written.id).await {
                // A disk may try for seconds each time. The rest of the file counts as missing.
                Err(_) => break,
                Ok(Some((header, _))) if header.sequence > written.last => break,
                Ok(Some((header, _))) => {
                    found.sequences.push(header.sequence);
                    let (first, after) = (header.generation_first, header.continues_after);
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
