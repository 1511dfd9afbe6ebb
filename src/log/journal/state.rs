//! The journal's state: its files, the frame that is being filled, what waits for it.
//!
//! Owned by the core's state; the tasks in `write` do its I/O. How many files
//! there are is decided in `growth.rs`.
//! The ladder of sequences: `next_sequence` > written >= flushed_through >= live_from - 1.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::time::Duration;

use corelog_base::{GroupId, HardState, Monotonic};
use corelog_rt::local::Sender;
use corelog_rt::{AlignedBuf, File};

use super::extension::{Extension, FrameSizes};
use super::frame::{Builder, FLAG_CLOSING, FLAG_SEAL, MetadataBefore, Row, Stamp};
use super::growth::Allowance;
use super::headroom::Purpose;
use super::intake::Item;
use super::last_directory::LastDirectory;
use super::unflushed_frames::Unflushed;
use crate::codec::{count, index};
use crate::{JournalId, JournalOptions};

/// Frames are not filled beyond this; one entry may be larger.
const FRAME_BYTES_MAX: u64 = 4 << 20;
/// Header, directory and padding of a frame with one entry, rounded up generously.
const SLACK_BYTES: u64 = 8 << 10;
/// A fresh frame buffer; grows when needed.
const BUFFER_BYTES: usize = 256 << 10;
/// What any frame but that of one large entry needs, with its directory. Larger ones are not kept.
const SPARE_BYTES_MAX: usize = 2 * FRAME_BYTES_MAX as usize;

/// A write that takes longer is no slow one: the disk hangs.
pub(crate) const HANGS_AFTER: Duration = Duration::from_secs(1);

/// A disk that nobody has written to for so long is asked whether it still takes something.
const ASKED_EVERY: Duration = Duration::from_secs(5);

pub(crate) struct JournalFile {
    pub number: u32,
    pub file: File,
    /// The file has its blocks up to here: zeros, or frames.
    pub prewritten: u64,
    /// Where the next frame goes.
    pub used: u64,
    /// Of the frames in it; 0 if none.
    pub first_sequence: u64,
    pub last_sequence: u64,
}

/// What belongs to the frame that is being filled, beside its bytes.
#[derive(Default)]
pub(crate) struct Attached {
    pub flush: bool,
    pub records: Vec<(GroupId, HardState)>,
    pub barriers: Vec<Sender<()>>,
}

/// A frame on its way to the disk.
pub(crate) struct Frame {
    pub file: File,
    /// Some until it is written.
    pub buf: Option<AlignedBuf>,
    pub position: u64,
    pub sequence: u64,
    pub live_from: u64,
    pub rows: Vec<Row>,
    pub attached: Attached,
    /// Of its file.
    pub number: u32,
    /// Some if frames before it were written and not flushed, which are flushed with it: the files of
    /// those that are in other ones.
    pub unflushed: Option<Vec<File>>,
}

/// So many frames are written without a flush, under load as well.
const UNFLUSHED_MAX: u32 = 64;

/// What the writer does next.
pub(crate) enum Next {
    Frame(Frame),
    /// Nothing waits; if true, a seal is due when that lasts.
    Idle {
        seal: bool,
    },
    /// Something waits, and there is no room for it.
    Blocked,
}

pub(crate) struct Journal {
    pub(super) id: JournalId,
    pub(super) dir: PathBuf,
    pub(super) options: JournalOptions,
    pub(super) generation: u64,
    pub(super) generation_first: u64,
    pub(super) continues_after: u64,
    pub(super) metadata_before: MetadataBefore,
    last_directory: LastDirectory,
    pub(super) next_sequence: u64,
    pub(super) flushed_through: u64,
    /// The lowest sequence that is still needed.
    pub(super) live_from: u64,
    /// Flushed before the last search for corruption began.
    pub(super) old_through: u64,
    /// Frames up to here may be corrupt on disk: their files are left, and released.
    pub(super) corrupt_through: u64,
    open: Option<Builder>,
    pub(super) attached: Attached,
    pub(super) backlog: VecDeque<Item>,
    pub(super) carry: VecDeque<Item>,
    /// In use, oldest first; the last one is being filled.
    pub(super) files: VecDeque<JournalFile>,
    /// Released, but no flushed frame says so yet.
    pub(super) retired: VecDeque<JournalFile>,
    pub(super) free: Vec<JournalFile>,
    unflushed: Unflushed<File>,
    spare: Vec<AlignedBuf>,
    pub(super) in_flight: bool,
    /// Of the frame that is in flight.
    flight_bytes: u64,
    /// When the last frame was given out.
    pub(super) busy_at: Monotonic,
    pub(super) sealed: bool,
    pub(super) seal_now: bool,
    pub(super) closing: bool,
    /// The closing seal was written.
    pub(super) closed: bool,
    pub(super) next_number: u32,
    pub(super) room: Allowance,
    pub(super) sizes: FrameSizes,
    /// Some while the frame in flight makes its file longer.
    pub(super) extension: Option<Extension>,

    /// Something waits for room, as far as the writer has seen.
    blocked: bool,
    /// The frame that waits for room, in bytes; 0 if none does.
    waiting_bytes: u64,
}

impl Journal {
    pub(crate) fn new(
        id: JournalId,
        dir: PathBuf,
        options: JournalOptions,
        generation: u64,
    ) -> Self {
        Self {
            room: Allowance::new(options.file_bytes),
            id,
            dir,
            options,
            generation,
            generation_first: 1,
            continues_after: 0,
            metadata_before: MetadataBefore::NONE,
            last_directory: LastDirectory::default(),
            next_sequence: 1,
            flushed_through: 0,
            live_from: 1,
            old_through: 0,
            corrupt_through: 0,
            open: None,
            attached: Attached::default(),
            backlog: VecDeque::new(),
            carry: VecDeque::new(),
            files: VecDeque::new(),
            retired: VecDeque::new(),
            free: Vec::new(),
            unflushed: Unflushed::new(),
            spare: Vec::new(),
            in_flight: false,
            flight_bytes: 0,
            busy_at: Monotonic::default(),
            sealed: true,
            seal_now: false,
            closing: false,
            closed: false,
            next_number: 0,
            sizes: FrameSizes::default(),
            extension: None,
            blocked: false,
            waiting_bytes: 0,
        }
    }

    pub(crate) fn frame_bytes_max(&self) -> u64 {
        FRAME_BYTES_MAX.min(self.file_bytes() / 8)
    }

    /// Whether a new entry of `data` bytes may go into the frame that is being filled; what is
    /// carried always may. New entries do not fill the last file: the rest of it is for what is
    /// carried, so that a file can always be released.
    pub(crate) fn has_room(&mut self, data: u64) -> bool {
        if !self.free.is_empty() {
            // The frame may have to do with the start of the free file.
            return self.open_bytes_with(data) <= self.first_bytes() / 8 * 5
                || self.open.is_none() && self.prepare_for(data);
        }
        let bytes = self.frame_bytes_max().max(data + SLACK_BYTES);
        self.files
            .back()
            .is_some_and(|f| f.used + bytes <= self.end_of_new_entries(f))
            && self.has_headroom(data, Purpose::Records)
    }

    /// The frame that is being filled, if `data` more bytes fit into it.
    pub(crate) fn frame_for(&mut self, data: usize) -> Option<&mut Builder> {
        let bytes_max = index(self.frame_bytes_max());
        if self.open.is_none() {
            self.open_frame();
        }
        self.open
            .as_mut()
            .filter(|b| b.is_empty() || b.bytes_with(data) <= bytes_max)
    }

    /// What the frame that is being filled takes of a file, with `data` more bytes.
    pub(super) fn open_bytes_with(&self, data: u64) -> u64 {
        self.open
            .as_ref()
            .map_or(0, |open| count(open.bytes_with(0)))
            + data
            + SLACK_BYTES
    }

    fn open_frame(&mut self) {
        let buf = self
            .spare
            .pop()
            .unwrap_or_else(|| AlignedBuf::uncleared(BUFFER_BYTES));
        self.open = Some(Builder::new(buf, self.generation, self.next_sequence));
        self.next_sequence += 1;
    }

    /// The first frame that is not written yet, and the bytes of all such frames.
    pub(crate) fn unwritten(&self) -> (u64, u64) {
        let frames = u64::from(self.in_flight) + u64::from(self.open.is_some());
        (
            self.next_sequence - frames,
            self.flight_bytes + self.open_bytes_with(0),
        )
    }

    /// Something waits for room, as far as the writer has seen.
    pub(crate) fn is_blocked(&self) -> bool {
        self.blocked
    }

    /// How many items wait behind a frame that is full.
    pub(crate) fn backlog_items(&self) -> usize {
        self.backlog.len()
    }

    /// The frame that waits for room, in bytes; 0 if none does.
    pub(crate) fn waiting_bytes(&self) -> u64 {
        self.waiting_bytes
    }

    pub(crate) fn has_work(&self) -> bool {
        self.open.is_some() || !self.backlog.is_empty() || !self.carry.is_empty()
    }

    /// The next frame, placed in a file. `block` is the files' alignment.
    pub(crate) fn next(&mut self, block: u32, now: Monotonic) -> Next {
        assert!(!self.in_flight, "one flush cycle in flight");
        let closing_seal = self.closing && !self.closed && !self.has_work();
        let leaves_file = self.is_corrupt(self.files.back()) && !self.free.is_empty();
        if self.open.is_none() && (self.seal_now || closing_seal || leaves_file) {
            self.open_frame();
            self.attached.flush = true;
        }
        let Some(open) = &self.open else {
            self.waiting_bytes = 0;
            self.blocked = self.has_work();
            return if self.blocked {
                Next::Blocked
            } else {
                Next::Idle { seal: !self.sealed }
            };
        };
        let own_bytes = open.bytes_with(0);
        let room_behind = self.last_directory.room(own_bytes, block);
        let bytes = count(own_bytes + room_behind).next_multiple_of(u64::from(block));
        let is_seal = open.is_empty();
        self.blocked = !self.make_room(bytes) && !self.extend_for(bytes);
        self.waiting_bytes = if self.blocked { bytes } else { 0 };
        if self.blocked {
            return Next::Blocked;
        }
        if !is_seal {
            self.note_frame(bytes);
        }
        self.busy_at = now;
        Next::Frame(self.take(block, room_behind))
    }

    /// Whether a file in use has frames that may be corrupt.
    pub(crate) fn is_corrupt(&self, file: Option<&JournalFile>) -> bool {
        file.is_some_and(|f| f.first_sequence > 0 && f.first_sequence <= self.corrupt_through)
    }

    fn make_room(&mut self, bytes: u64) -> bool {
        let file_bytes = self.file_bytes();
        let current = self.files.back();
        let end = |f: &JournalFile| {
            if self.is_short() {
                file_bytes.min(f.prewritten)
            } else {
                file_bytes
            }
        };
        // A frame that is larger than a file has one of its own.
        let full = current.is_none_or(|f| f.used > 0 && f.used + bytes > end(f))
            || self.is_corrupt(current);
        // A short disk may have no blocks to make the free file long enough.
        let stays = self.is_short()
            && !self.is_corrupt(current)
            && current.is_some_and(|f| f.used + bytes <= f.prewritten)
            && self.free.first().is_some_and(|f| f.prewritten < bytes);
        if full && !stays && !self.free.is_empty() {
            let mut file = self.free.remove(0);
            file.used = 0;
            file.first_sequence = 0;
            file.last_sequence = 0;
            self.files.push_back(file);
        }
        self.files
            .back()
            .is_some_and(|f| f.used + bytes <= f.prewritten)
    }

    fn take(&mut self, block: u32, room_behind: usize) -> Frame {
        let open = self.open.take().expect("checked by next");
        let sequence = open.sequence();
        let mut flags = 0;
        if open.is_empty() {
            flags |= FLAG_SEAL;
            // What still waits for room may need a seal to get some: that one is not the last.
            if self.closing && !self.has_work() {
                flags |= FLAG_CLOSING;
                self.closed = true;
            }
        }
        let stamp = Stamp {
            flags,
            journal: self.id,
            flushed_through: self.flushed_through,
            live_from: self.live_from,
            generation_first: self.generation_first,
            continues_after: self.continues_after,
            metadata_before: self.metadata_before,
            block,
            room_behind,
        };
        let is_seal = open.is_empty();
        let (mut buf, rows) = open.finish(&stamp);
        self.last_directory.repeat(&mut buf, room_behind);
        if rows.iter().any(|row| row.group == GroupId::METADATA) {
            self.metadata_before = MetadataBefore::at(sequence);
        }
        let file = self.files.back_mut().expect("made room");
        let position = file.used;
        file.used += count(buf.len());
        assert!(file.used <= file.prewritten);
        if file.first_sequence == 0 {
            file.first_sequence = sequence;
        }
        file.last_sequence = sequence;
        let attached = std::mem::take(&mut self.attached);
        let handle = file.file.clone();
        self.room.wanted_bytes = 0;
        self.sealed = is_seal;
        self.seal_now = false;
        self.in_flight = true;
        self.flight_bytes = count(buf.len());
        let number = file.number;
        let unflushed = if attached.flush {
            self.unflushed.take(number)
        } else {
            None
        };
        Frame {
            file: handle,
            buf: Some(buf),
            position,
            sequence,
            live_from: self.live_from,
            rows,
            attached,
            number,
            unflushed,
        }
    }

    /// A frame is on disk, flushed or not. Released files come free.
    pub(crate) fn done(
        &mut self,
        (number, file): (u32, File),
        buf: AlignedBuf,
        sequence: u64,
        flushed: Option<u64>,
    ) {
        self.in_flight = false;
        self.flight_bytes = 0;
        self.extension = None;
        if self.spare.len() < 2 && buf.capacity() <= SPARE_BYTES_MAX {
            self.spare.push(buf);
        }
        match flushed {
            Some(live_from) => {
                assert!(sequence > self.flushed_through);
                self.flushed_through = sequence;
                while self
                    .retired
                    .front()
                    .is_some_and(|f| f.last_sequence < live_from)
                {
                    self.free.extend(self.retired.pop_front());
                }
            }
            None => {
                // A seal will flush it at the latest.
                self.sealed = false;
                self.unflushed.push(number, file);
                self.seal_now |= self.unflushed.frames() > UNFLUSHED_MAX;
            }
        }
    }

    /// Everything in the oldest file is settled or carried.
    pub(crate) fn release(&mut self, last_sequence: u64) {
        let front = self.files.pop_front().expect("a file to release");
        assert_eq!(front.last_sequence, last_sequence);
        self.retired.push_back(front);
        let next = self.files.front().expect("the file being filled stays");
        // A disk may have written an early frame of that file to another one.
        self.live_from = next.first_sequence.max(last_sequence + 1);
        // Some frame must say so before the file comes free; what waits for that very file gives
        // none.
        if self.open.is_none() {
            self.seal_now = true;
        }
    }

    pub(crate) fn close_files(&mut self) {
        self.files.clear();
        self.retired.clear();
        self.free.clear();
        self.unflushed = Unflushed::new();
    }

    pub(crate) fn hangs(&self, now: Monotonic) -> bool {
        self.in_flight && now.since(self.busy_at) > HANGS_AFTER
    }

    pub(crate) fn is_unasked(&self, now: Monotonic) -> bool {
        !self.in_flight && !self.has_work() && now.since(self.busy_at) > ASKED_EVERY
    }

    pub(crate) fn id(&self) -> JournalId {
        self.id
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Every frame up to this sequence is durable.
    pub(crate) fn flushed_through(&self) -> u64 {
        self.flushed_through
    }

    /// The writer has waited long enough for more. It seals the journal unless something has come.
    pub(crate) fn seal_if_idle(&mut self) {
        self.seal_now = !self.has_work();
    }

    /// The closing seal follows once nothing waits.
    pub(crate) fn begin_close(&mut self) {
        self.closing = true;
    }

    /// The closing seal was written.
    pub(crate) fn is_closed(&self) -> bool {
        self.closed
    }

    pub(crate) fn is_oldest_corrupt(&self) -> bool {
        self.is_corrupt(self.files.front())
    }
}
