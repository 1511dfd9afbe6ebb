//! How many files a journal has and how large they are. Decided here without I/O; the grower in
//! `write` does it. Large frames extend a file by themselves: see `extension.rs`.
//!
//! A journal takes `files_max` files of `Allowance::file_bytes`, and leaves the disk's reserve alone.
//! Two things go beyond that, because nothing could move without them: a frame that is built
//! already, and the next file of a journal that has nothing to release. So votes, opening entries
//! and what a release carries always find a place, and with them whatever frees the disk.

use std::path::PathBuf;

use corelog_base::Monotonic;
use corelog_rt::File;

use super::state::{Journal, JournalFile};
use crate::codec::count;

/// For small frames, files are extended ahead of use by at least this.
const AHEAD_BYTES: u64 = 32 << 20;
/// The longest step of that, and the shortest.
const EXTEND_BYTES: u64 = 8 << 20;
const EXTEND_BYTES_MIN: u64 = 1 << 20;

/// What the grower does next.
pub(crate) enum Grow {
    Extend {
        file: File,
        number: u32,
        from: u64,
        to: u64,
    },
    Shorten {
        file: File,
        to: u64,
    },
    Create {
        number: u32,
        path: PathBuf,
    },
    Remove {
        path: PathBuf,
    },
    Nothing,
}

/// What the disk has for a journal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Allowance {
    /// A file that is this full is left for the next one. At most the options' size.
    pub(super) file_bytes: u64,
    /// What may be taken until the disk is looked at again.
    spare_bytes: u64,
    /// The journal gives back what it can do without.
    is_short: bool,
    /// The disk took nothing more: it is asked again after the next look.
    has_refused: bool,
    /// Files beyond the maximum, for what no release can move out of the journal.
    pub(super) held_files: u64,
    /// A trim waits for a part of the headroom.
    pub(super) is_asked_to_lend: bool,
    /// How long the next frame needs the free file to be; 0 if any length will do.
    pub(super) wanted_bytes: u64,
    /// The grower is at work.
    pub(super) grows: bool,
}

impl Allowance {
    pub(crate) fn new(file_bytes: u64) -> Self {
        Self {
            file_bytes,
            spare_bytes: u64::MAX,
            is_short: false,
            has_refused: false,
            held_files: 0,
            wanted_bytes: 0,
            is_asked_to_lend: false,
            grows: false,
        }
    }
}

impl Journal {
    /// A file that is this full is left for the next one, in bytes.
    pub(crate) fn file_bytes(&self) -> u64 {
        if self.room.is_short {
            self.first_bytes()
        } else {
            self.room.file_bytes
        }
    }

    /// How much of a new file is prewritten before it is used.
    pub(crate) fn first_bytes(&self) -> u64 {
        self.options.prewrite_bytes.min(self.room.file_bytes)
    }

    pub(crate) fn is_short(&self) -> bool {
        self.room.is_short
    }

    /// How far new entries may fill the current file while there is no free one.
    pub(super) fn end_of_new_entries(&self, current: &JournalFile) -> u64 {
        self.file_bytes().max(current.prewritten) / 8 * 5
    }

    /// About how many bytes of new entries find room without more zeros, or another file.
    pub(crate) fn room_bytes(&self) -> u64 {
        let Some(current) = self.files.back() else {
            return 0;
        };
        let end = match self.free.first() {
            Some(next) if current.prewritten >= self.file_bytes() => {
                current.prewritten + next.prewritten
            }
            Some(_) => current.prewritten,
            None => {
                let end = self.end_of_new_entries(current);
                current
                    .prewritten
                    .min(end.saturating_sub(self.frame_bytes_max()))
            }
        };
        end.saturating_sub(current.used)
    }

    /// Whether an entry of `bytes` has a place: one that is larger than a file makes that one longer,
    /// for which a short disk has no room.
    pub(crate) fn can_hold(&self, bytes: u64) -> bool {
        !self.room.is_short || bytes <= self.first_bytes() / 4 * 3
    }

    /// The disk was looked at: so much of it is this journal's to take. Short is where another whole
    /// file does not fit, until there is room for all of them: what the journal has given back must
    /// not be reason enough to take it again.
    pub(crate) fn set_room(&mut self, spare_bytes: u64) {
        let own: u64 = self.all_files().map(|f| f.prewritten).sum();
        let file = self.room.file_bytes;
        let whole = file * (u64::from(self.options.files_max) + 1);
        self.room.is_short = if self.room.is_short {
            spare_bytes.saturating_add(own) < whole
        } else {
            spare_bytes < file
        };
        self.room.spare_bytes = spare_bytes;
        self.room.has_refused = false;
    }

    /// The journal must do with the blocks that it has.
    pub(crate) fn make_short(&mut self) {
        self.room.is_short = true;
    }

    /// The disk has no room: nothing is asked of it until it was looked at.
    pub(crate) fn refused(&mut self) {
        self.room.has_refused = true;
    }

    fn all_files(&self) -> impl Iterator<Item = &JournalFile> {
        self.files.iter().chain(&self.retired).chain(&self.free)
    }

    pub(crate) fn file_count(&self) -> usize {
        self.files.len() + self.retired.len() + self.free.len()
    }

    fn files_max(&self) -> u64 {
        u64::from(self.options.files_max) + self.room.held_files
    }

    /// The oldest file, if it is time to release it.
    pub(crate) fn release_due(&self) -> Option<u64> {
        let is_left = self.rolled() > 0 && self.is_corrupt(self.files.front());
        if self.rolled() < self.rolled_max() && !is_left {
            return None;
        }
        self.files.front().map(|f| f.last_sequence)
    }

    /// The oldest file, if its release is due within half a file of further frames.
    pub(crate) fn release_soon(&self) -> Option<u64> {
        let is_next = self.rolled() > 0 && self.rolled() + 1 == self.rolled_max();
        let is_soon = is_next && self.files.back()?.used >= self.file_bytes() / 2;
        is_soon.then_some(self.files.front()?.last_sequence)
    }

    /// With so many rolled files, the oldest is released.
    fn rolled_max(&self) -> u64 {
        let kept = if self.room.is_short {
            1
        } else {
            u64::from(self.options.files_max).saturating_sub(2).max(1)
        };
        kept + self.room.held_files
    }

    /// Files behind which another one is being filled.
    pub(crate) fn rolled(&self) -> u64 {
        count(self.files.len()).saturating_sub(1)
    }

    /// What to do next about the files.
    pub(crate) fn grow(&mut self, now: Monotonic) -> Grow {
        self.forget_sizes_if_idle(now);
        self.room.grows = false;
        if let Some(shorten) = self.lend() {
            self.room.grows = true;
            return shorten;
        }
        if self.room.has_refused {
            return Grow::Nothing;
        }
        let next = self.shrink().or_else(|| self.extend());
        let next = next.or_else(|| self.add());
        self.room.grows = next.is_some();
        next.unwrap_or(Grow::Nothing)
    }

    /// Gives back what is more than the journal should have.
    fn shrink(&mut self) -> Option<Grow> {
        let file_bytes = self.file_bytes();
        let surplus = count(self.file_count()) > self.files_max() || self.room.is_short;
        // One stays, so that the journal can go on.
        if surplus && self.free.len() > 1 {
            let file = self.free.pop()?;
            return Some(Grow::Remove {
                path: self.path(file.number),
            });
        }
        let ahead = self.first_bytes();
        let is_short = self.room.is_short;
        // A frame that waits may need all that there is.
        let is_blocked = self.is_blocked();
        let current = self.files.back_mut().filter(|_| is_short && !is_blocked);
        let current = current.map(|f| {
            let keep = (f.used + ahead).next_multiple_of(1 << 20);
            (keep.max(file_bytes), f)
        });
        let free_bytes = file_bytes.max(self.room.wanted_bytes);
        let free = self.free.iter_mut().map(|f| (free_bytes, f));
        let (to, file) = free
            .chain(current)
            .find(|(keep, file)| file.prewritten > *keep)?;
        // Nothing is written there any more until the file is extended again.
        file.prewritten = to;
        Some(Grow::Shorten {
            file: file.file.clone(),
            to,
        })
    }

    /// The file that is being filled, and the next one, are prewritten ahead of use. Large frames do without.
    fn extend(&self) -> Option<Grow> {
        let wanted = self.room.wanted_bytes;
        if let Some(free) = self.free.first().filter(|f| f.prewritten < wanted) {
            return Some(self.extend_to(free, wanted));
        }
        let waiting = self.waiting_bytes();
        if self.extension.is_some() || self.may_extend(waiting) {
            return None;
        }
        let file_bytes = self.file_bytes();
        let current = self.files.back()?;
        // A frame that is larger than a file has one of its own.
        let end = match current.used {
            0 => file_bytes.max(waiting),
            _ => file_bytes,
        };
        let fits = current.used + waiting <= end;
        let ahead = current.prewritten.saturating_sub(current.used);
        // Large frames only need zeros until there is a free file.
        let is_due = if self.sizes.are_large {
            ahead < EXTEND_BYTES && !self.may_add()
        } else {
            ahead < AHEAD_BYTES
        };
        if fits && current.prewritten < end && (is_due || self.is_blocked()) {
            // A frame may soon wait for this step, so it is short while little is ahead.
            let step = ahead.max(waiting).clamp(EXTEND_BYTES_MIN, EXTEND_BYTES);
            let to = (current.prewritten + step).min(end);
            if waiting > 0 || self.may_take(to - current.prewritten) {
                return Some(self.extend_to(current, to));
            }
        }
        if self.sizes.are_large {
            return None;
        }
        // The next file keeps pace with the second half of this one. All of it at once would hold up every flush meanwhile.
        let due = 2 * current.used.checked_sub(file_bytes / 2)? + self.first_bytes();
        let next = self.free.first();
        let next = next.filter(|f| f.prewritten < due.min(file_bytes))?;
        let to = (next.prewritten + EXTEND_BYTES).min(file_bytes);
        self.may_take(to - next.prewritten)
            .then(|| self.extend_to(next, to))
    }

    fn extend_to(&self, file: &JournalFile, to: u64) -> Grow {
        Grow::Extend {
            file: file.file.clone(),
            number: file.number,
            from: file.prewritten,
            to,
        }
    }

    /// Another file, if there is no free one and one will be needed.
    fn add(&self) -> Option<Grow> {
        let adds = self.may_add() || self.free.is_empty() && self.is_stuck();
        adds.then(|| Grow::Create {
            number: self.next_number,
            path: self.path(self.next_number),
        })
    }

    fn may_add(&self) -> bool {
        let current = self.files.back();
        // Large frames need a free file to get by without zeros. A release brings one soon.
        let is_early = |f: &JournalFile| {
            let lacks_zeros = self.sizes.are_large && f.prewritten < self.file_bytes();
            f.used < self.add_from_bytes() && (!lacks_zeros || self.releases())
        };
        let is_early = !self.is_blocked() && current.is_some_and(is_early);
        let is_early = is_early && !self.is_corrupt(current);
        let has_place = self.free.is_empty() && count(self.file_count()) < self.files_max();
        !is_early && has_place && self.may_take(self.first_bytes())
    }

    /// The next file is created once the current one is this full. New entries need it from five
    /// eighths on, and its zeros are paced. So it comes earlier if they are a large part of a file.
    fn add_from_bytes(&self) -> u64 {
        let half = self.file_bytes() / 2;
        half.saturating_sub(self.first_bytes()).max(half / 2)
    }

    pub(super) fn may_take(&self, bytes: u64) -> bool {
        !self.room.is_short && !self.room.has_refused && bytes <= self.room.spare_bytes
    }

    fn releases(&self) -> bool {
        self.release_due().is_some() || !self.retired.is_empty()
    }

    /// Nothing but another file lets the journal go on: a frame waits that is built already, as what
    /// a release carries is, or nothing can be released.
    fn is_stuck(&self) -> bool {
        self.is_blocked() && (self.waiting_bytes() > 0 || !self.releases())
    }

    pub(crate) fn path(&self, number: u32) -> PathBuf {
        self.dir.join(format!("{number:08}.journal"))
    }

    /// A new file is there. Only now does its number count.
    pub(crate) fn created(&mut self, file: JournalFile) {
        self.next_number = self.next_number.max(file.number + 1);
        self.spend(file.prewritten);
        self.free.push(file);
    }

    /// A file was extended, with zeros or by a frame.
    pub(crate) fn extended(&mut self, number: u32, to: u64) {
        let all = self.files.iter_mut().chain(&mut self.retired);
        let file = all.chain(&mut self.free).find(|f| f.number == number);
        if let Some(file) = file {
            let more = to.saturating_sub(file.prewritten);
            file.prewritten += more;
            self.spend(more);
        }
    }

    fn spend(&mut self, bytes: u64) {
        self.room.spare_bytes = self.room.spare_bytes.saturating_sub(bytes);
    }

    /// Whether the grower should look.
    pub(crate) fn wants_growth(&self) -> bool {
        !self.room.grows && (self.may_add() || self.extend().is_some())
    }

    /// Sets the size at which a file is left for the next one.
    pub(crate) fn set_file_bytes(&mut self, bytes: u64) {
        self.room.file_bytes = bytes;
    }

    /// Allows so many files beyond the maximum, for entries that no release can move out of the journal.
    pub(crate) fn set_held_files(&mut self, files: u64) {
        self.room.held_files = files;
    }

    pub(crate) fn is_growing(&self) -> bool {
        self.room.grows
    }

    /// The files whose frames count.
    pub(crate) fn written_files(&self) -> Vec<File> {
        self.files.iter().map(|f| f.file.clone()).collect()
    }

    pub(crate) fn files_in_use(&self) -> usize {
        self.files.len()
    }

    /// The number of the next file that is created.
    pub(crate) fn next_number(&self) -> u32 {
        self.next_number
    }

    /// The largest alignment of its files, in bytes.
    pub(crate) fn alignment(&self) -> Option<u32>
where {
        self.all_files().map(|f| f.file.alignment()).max()
    }
}
