//! Large frames make a new journal file longer by themselves, without zeros before them.
//!
//! Zeros spare each flush an update of the file's length and extents, which takes about as long as the write of
//! 128 KiB. So they are worth their bytes for small frames only. For large frames they would halve the disk's rate.
//!
//! Zeros also reserve room: another program may fill the disk at any time, and the journal must still take votes and
//! new log starts. So a frame extends its file only while a free file has zeros for it. The frame moves there if the
//! disk refuses it.

use std::time::Duration;

use corelog_base::Monotonic;
use corelog_rt::File;

use super::state::{Frame, Journal};

/// Frames count as large from this mean size on, and until it has fallen to half of it.
const LARGE_BYTES: u64 = 128 << 10;
/// The mean follows about so many frames.
const MEAN_FRAMES: u64 = 8;
/// After so long without a frame, the next one is expected to be small.
const FORGOTTEN_AFTER: Duration = Duration::from_millis(500);

/// How large the latest frames were.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct FrameSizes {
    mean_bytes: u64,
    pub(super) are_large: bool,
}

impl FrameSizes {
    fn note(&mut self, bytes: u64, large_bytes: u64) {
        // One frame, however large, moves the mean by half of the threshold at most.
        let bytes = bytes.min(large_bytes * MEAN_FRAMES / 2);
        self.mean_bytes = (self.mean_bytes * (MEAN_FRAMES - 1) + bytes) / MEAN_FRAMES;
        self.are_large = if self.are_large {
            self.mean_bytes >= large_bytes / 2
        } else {
            self.mean_bytes >= large_bytes
        };
    }
}

/// The current file as it was before the frame in flight, which extends it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Extension {
    prewritten: u64,
    last_sequence: u64,
}

impl Journal {
    /// Counts a frame that has entries.
    pub(super) fn note_frame(&mut self, bytes: u64) {
        // Small files have small frames.
        let large_bytes = LARGE_BYTES.min(self.frame_bytes_max() / 8);
        self.sizes.note(bytes, large_bytes);
    }

    /// The mean size of the latest frames that had entries.
    pub(crate) fn mean_frame_bytes(&self) -> u64 {
        self.sizes.mean_bytes
    }

    pub(super) fn forget_sizes_if_idle(&mut self, now: Monotonic) {
        if !self.in_flight && !self.has_work() && now.since(self.busy_at) > FORGOTTEN_AFTER {
            self.sizes = FrameSizes::default();
        }
    }

    /// Whether a frame of so many bytes may end behind the current file's zeros.
    pub(super) fn may_extend(&self, bytes: u64) -> bool {
        let has_refuge = self.free.first().is_some_and(|f| f.prewritten >= bytes);
        // A file that a frame leaves again must have another frame.
        let fits = |used: u64| used > 0 && used + bytes <= self.file_bytes();
        let has_place = self.files.back().is_some_and(|f| fits(f.used));
        self.sizes.are_large && has_refuge && has_place && self.may_take(bytes)
    }

    /// A frame waits that needs no zeros any more. The grower has nothing to do for it, so it must wake the writer.
    pub(crate) fn may_go_on(&self) -> bool {
        self.waiting_bytes() > 0 && self.may_extend(self.waiting_bytes())
    }

    /// Makes room for the next frame behind the current file's zeros, if that is allowed.
    pub(super) fn extend_for(&mut self, bytes: u64) -> bool {
        // The grower may be writing zeros to this very place, or cutting it off.
        if self.is_growing() || !self.may_extend(bytes) {
            return false;
        }
        let current = self.files.back().expect("checked by may_extend");
        self.extension = Some(Extension {
            prewritten: current.prewritten,
            last_sequence: current.last_sequence,
        });
        self.extended(current.number, current.used + bytes);
        true
    }

    /// The disk had no room for the frame in flight, which has so many bytes. If the frame extends its file, it moves to
    /// the start of the free one. Gives the file that it has left, and the length to which that file is to be cut.
    pub(crate) fn relocate(&mut self, frame: &mut Frame, bytes: u64) -> Option<(File, u64)> {
        self.free.first().filter(|f| f.prewritten >= bytes)?;
        let before = self.extension.take()?;
        let left = self.files.back_mut().expect("the frame is in it");
        left.used = frame.position;
        left.prewritten = before.prewritten;
        left.last_sequence = before.last_sequence;
        let left = left.file.clone();
        let mut next = self.free.remove(0);
        next.used = bytes;
        (next.first_sequence, next.last_sequence) = (frame.sequence, frame.sequence);
        (frame.file, frame.number, frame.position) = (next.file.clone(), next.number, 0);
        // The frames that wait for this one's flush stay where they are.
        if let Some(others) = &mut frame.unflushed {
            others.push(left.clone());
        }
        self.files.push_back(next);
        Some((left, before.prewritten))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(kibs: &[(u64, usize)], expected: bool) {
        let mut sizes = FrameSizes::default();
        for (kib, count) in kibs {
            (0..*count).for_each(|_| sizes.note(kib << 10, LARGE_BYTES));
        }
        assert_eq!(sizes.are_large, expected, "{kibs:?}");
    }

    #[test]
    fn frames_are_large_while_most_of_the_latest_are() {
        check(&[(4, 100), (4096, 1)], false);
        check(&[(4, 100), (4096, 3)], true);
        check(&[(100, 100)], false);
        check(&[(200, 20), (100, 100)], true);
        check(&[(4096, 100), (4, 20)], false);
    }
}
