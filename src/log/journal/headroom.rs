//! The journal's headroom: the end of its last file, which has its blocks already and which new entries leave alone.
//!
//! On a disk without a free byte, whatever frees space is written here. Each kind of writer leaves a part for those that
//! matter more.

use super::growth::Grow;
use super::state::{Journal, JournalFile};

/// Enough for the maps of a full segment and of its successor.
const LOAN_BYTES_MAX: u64 = 1 << 20;

/// What takes headroom. The number says how many sixteenths of a short journal file it leaves.
#[derive(Clone, Copy)]
pub(crate) enum Purpose {
    Metadata = 0,
    /// Votes, log starts, and other entries without records.
    Control = 1,
    /// See `settle/trim.rs`.
    Loan = 2,
    /// Batches, whether new or taken along by a log start or a vote.
    Records = 3,
}

impl Journal {
    /// Whether `data` more bytes have a place in the file that is being filled.
    pub(crate) fn has_headroom(&self, data: u64, purpose: Purpose) -> bool {
        let bytes = self.open_bytes_with(data) + self.bytes_left_by(purpose);
        self.files
            .back()
            .is_some_and(|f| f.used + bytes <= f.prewritten)
    }

    /// Whether the free file has blocks for a large entry, and for the headroom behind it. If not, the grower adds them
    /// while the entry waits in the backlog, where others can overtake it.
    pub(super) fn prepare_for(&mut self, data: u64) -> bool {
        let Some(free) = self.free.first() else {
            return false;
        };
        let bytes = self.open_bytes_with(data) + self.first_bytes() / 8 * 3;
        self.room.wanted_bytes = bytes
            .next_multiple_of(u64::from(free.file.alignment()))
            .min(self.options.file_bytes);
        free.prewritten >= self.room.wanted_bytes
    }

    /// Whether a release can carry so many bytes without a new block.
    pub(crate) fn can_carry(&self, bytes: u64) -> bool {
        self.has_headroom(bytes, Purpose::Control)
            || self
                .free
                .first()
                .is_some_and(|f| self.open_bytes_with(bytes) <= f.prewritten)
    }

    fn bytes_left_by(&self, purpose: Purpose) -> u64 {
        self.first_bytes() / 16 * purpose as u64
    }

    /// How much the journal gives back to the file system for one trim. None if it can't spare that.
    pub(crate) fn loan_bytes(&self) -> Option<u64> {
        let lender = self.free.last().or(self.files.back())?;
        let bytes = LOAN_BYTES_MAX
            .min(self.first_bytes() / 4)
            .next_multiple_of(u64::from(lender.file.alignment()));
        // New entries count on five eighths of each file.
        let stays_usable = lender.prewritten >= bytes + self.first_bytes() / 4 * 3;
        let is_unused = !self.free.is_empty() || self.has_headroom(bytes, Purpose::Loan);
        (stays_usable && is_unused && self.extension.is_none()).then_some(bytes)
    }

    /// Only the grower changes the length of a file, so it makes the loan.
    pub(crate) fn ask_to_lend(&mut self) {
        self.room.is_asked_to_lend = true;
    }

    pub(crate) fn is_lending(&self) -> bool {
        self.room.is_asked_to_lend || self.is_growing()
    }

    pub(super) fn lend(&mut self) -> Option<Grow> {
        if !std::mem::take(&mut self.room.is_asked_to_lend) {
            return None;
        }
        let bytes = self.loan_bytes()?;
        // Or the grower would take the space again.
        self.refused();
        let JournalFile {
            file, prewritten, ..
        } = self.free.last_mut().or(self.files.back_mut())?;
        *prewritten -= bytes;
        Some(Grow::Shorten {
            file: file.clone(),
            to: *prewritten,
        })
    }
}
