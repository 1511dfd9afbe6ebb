//! The journal's state: its files, the *open* frame that is being filled, and the queues for that
//! frame.
//!
//! The log's state owns it, and the tasks in `write` do its I/O. `growth.rs` decides how many
//! files there are.
//!
//! Sequences always satisfy `next_sequence` > written >= `flushed_through` >= `live_from` - 1.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::time::Duration;

use corelog_base::{GroupId, HardState, Monotonic};
use corelog_rt::local::Sender;
use corelog_rt::{AlignedBuf, File};

use super::extension::{FileBeforeExtension, FrameSizes};
use super::frame::{
    DirectoryRow, FLAG_CLOSING, FLAG_SEAL, FrameBuilder, FrameStamp, LastMetadataFrame,
};
use super::growth::SpaceAllowance;
use super::headroom::{HeadroomUse, NEW_ENTRY_EIGHTHS};
use super::last_directory::LastDirectory;
use super::queues::JournalItem;
use super::unflushed_frames::UnflushedFrames;
use crate::codec::{to_u64, to_usize};
use crate::{JournalId, JournalOptions};

/// The size limit of a frame. A frame with a single entry may exceed it.
const FRAME_BYTES_MAX: u64 = 4 << 20;
/// A generous estimate of the header, directory and padding of a frame with one entry.
const FRAME_OVERHEAD_BYTES: u64 = 8 << 10;
/// The capacity of a new frame buffer, which grows when needed.
const INITIAL_BUFFER_BYTES: usize = 256 << 10;
/// The largest frame buffer that is kept for reuse. It fits any frame with its directory, except
/// that of one oversized entry.
const SPARE_BUFFER_BYTES_MAX: usize = 2 * FRAME_BYTES_MAX as usize;
/// The number of buffers kept for reuse: one for the open frame, and one for the frame in flight.
const SPARE_BUFFERS_MAX: usize = 2;

/// The duration of a write after which the disk counts as hung, and not merely slow.
pub(crate) const WRITE_HANGS_AFTER: Duration = Duration::from_secs(1);

/// The idle time after which an empty frame tests whether the disk still accepts writes.
const IDLE_PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// An open file of the journal, with how much of it is allocated and used.
pub(crate) struct JournalFile {
    /// The number in the file's name.
    pub number: u32,
    pub file: File,
    /// The length of the file that is allocated, and filled with zeros or frames.
    pub prewritten_bytes: u64,
    /// The position at which the next frame is written.
    pub used_bytes: u64,
    /// The sequence of the file's first frame, or 0 if it has none.
    pub first_sequence: u64,
    /// The sequence of the file's last frame, or 0 if it has none.
    pub last_sequence: u64,
}

/// A frame's need for a flush, and the notifications that are due after it.
#[derive(Default)]
pub(crate) struct FrameAttachments {
    /// The frame must be flushed, and not only written.
    pub needs_flush: bool,
    /// The hard states to report as persisted after the flush.
    pub hard_states: Vec<(GroupId, HardState)>,
    /// The waiters to notify after the flush.
    pub barriers: Vec<Sender<()>>,
}

/// A finished frame, with the file and position to write it to.
pub(crate) struct FrameWrite {
    pub file: File,
    /// The frame's bytes, until the writer takes them.
    pub buf: Option<AlignedBuf>,
    pub position: u64,
    pub sequence: u64,
    /// The lowest sequence that is still needed, as stated in the frame's header.
    pub live_from: u64,
    pub rows: Vec<DirectoryRow>,
    pub attachments: FrameAttachments,
    pub file_number: u32,
    /// The other files to flush with this frame. It is Some, though perhaps empty, if this flush
    /// must cover earlier frames.
    pub other_unflushed_files: Option<Vec<File>>,
}

/// The frames of a journal that are not written yet.
pub(crate) struct UnwrittenFrames {
    /// The sequence of the first such frame, or of the next frame if there is none.
    pub first_sequence: u64,
    /// The estimated size of all such frames.
    pub bytes: u64,
}

/// The number of unflushed frames after which the next frame is flushed. That is a seal if no other
/// frame is open.
const UNFLUSHED_FRAMES_MAX: u32 = 64;

/// The next action of the task that writes the journal.
pub(crate) enum WriterStep {
    /// Write this frame.
    Write(FrameWrite),
    /// Nothing waits to be written.
    Idle {
        /// A seal is due if the journal stays idle.
        needs_seal: bool,
    },
    /// Items wait to be written, but no file has space for them.
    Blocked,
}

/// The in-memory state of a core's write-ahead log. It assigns frames to files, and does no I/O.
pub(crate) struct Journal {
    pub(super) id: JournalId,
    pub(super) dir: PathBuf,
    pub(super) options: JournalOptions,
    /// The random number that identifies this opening of the journal.
    pub(super) generation: u64,
    /// The first sequence of this generation.
    pub(super) generation_first: u64,
    /// The last sequence that recovery kept when this generation began.
    pub(super) continues_after: u64,
    pub(super) last_metadata_frame: LastMetadataFrame,
    last_directory: LastDirectory,
    /// The sequence of the next frame to be opened.
    pub(super) next_sequence: u64,
    /// The sequence through which all frames are durable.
    pub(super) flushed_through: u64,
    /// The lowest sequence that is still needed.
    pub(super) live_from: u64,
    /// The last sequence that was flushed when the latest scrub pass began. The next pass checks
    /// through it.
    pub(super) scrub_through: u64,
    /// The sequence through which frames may be corrupt on disk. Their files are rolled and
    /// released early.
    pub(super) corrupt_through: u64,
    /// The frame that is being filled.
    open_frame: Option<FrameBuilder>,
    /// The attachments of the open frame.
    pub(super) attachments: FrameAttachments,
    /// The appended items that wait for a frame, in order.
    pub(super) backlog: VecDeque<JournalItem>,
    /// The items that go ahead of the backlog, such as entries from a file that is being released.
    pub(super) carried: VecDeque<JournalItem>,
    /// The files in use, oldest first. The last one is being filled.
    pub(super) files: VecDeque<JournalFile>,
    /// The released files that may not be overwritten until a flushed frame records their release.
    pub(super) retired: VecDeque<JournalFile>,
    /// The files that are ready to be overwritten.
    pub(super) free: Vec<JournalFile>,
    unflushed: UnflushedFrames<File>,
    spare_buffers: Vec<AlignedBuf>,
    /// The directory rows of the last written frame, whose memory the next frame reuses.
    spare_rows: Vec<DirectoryRow>,
    /// A frame is being written.
    pub(super) in_flight: bool,
    /// The size of the frame that is being written, or 0.
    in_flight_bytes: u64,
    /// The time at which the last frame was handed to the writer.
    pub(super) last_write_started: Monotonic,
    /// No frame was written since the last seal.
    pub(super) sealed: bool,
    /// A seal is to be written next, or the open frame is to be flushed instead.
    pub(super) seal_now: bool,
    /// The closing seal is to be written once the queues are empty.
    pub(super) closing: bool,
    /// The closing seal was handed to the writer.
    pub(super) closed: bool,
    pub(super) next_file_number: u32,
    pub(super) allowance: SpaceAllowance,
    pub(super) frame_sizes: FrameSizes,
    /// The earlier state of the current file, while the frame in flight extends it.
    pub(super) extension: Option<FileBeforeExtension>,

    /// The writer's last step found no space for the items that wait.
    blocked: bool,
    /// The size of the frame that waits for space, or 0 if none does.
    blocked_frame_bytes: u64,
}

impl Journal {
    /// Creates the state of an empty journal, without files.
    pub(crate) fn new(
        id: JournalId,
        dir: PathBuf,
        options: JournalOptions,
        generation: u64,
    ) -> Self {
        Self {
            allowance: SpaceAllowance::new(options.file_bytes),
            id,
            dir,
            options,
            generation,
            generation_first: 1,
            continues_after: 0,
            last_metadata_frame: LastMetadataFrame::NONE,
            last_directory: LastDirectory::default(),
            next_sequence: 1,
            flushed_through: 0,
            live_from: 1,
            scrub_through: 0,
            corrupt_through: 0,
            open_frame: None,
            attachments: FrameAttachments::default(),
            backlog: VecDeque::new(),
            carried: VecDeque::new(),
            files: VecDeque::new(),
            retired: VecDeque::new(),
            free: Vec::new(),
            unflushed: UnflushedFrames::new(),
            spare_buffers: Vec::new(),
            spare_rows: Vec::new(),
            in_flight: false,
            in_flight_bytes: 0,
            last_write_started: Monotonic::default(),
            sealed: true,
            seal_now: false,
            closing: false,
            closed: false,
            next_file_number: 0,
            frame_sizes: FrameSizes::default(),
            extension: None,
            blocked: false,
            blocked_frame_bytes: 0,
        }
    }

    /// Returns the size limit of a frame with several entries. It is at most an eighth of a file.
    pub(crate) fn frame_bytes_max(&self) -> u64 {
        FRAME_BYTES_MAX.min(self.file_bytes() / 8)
    }

    /// Returns whether the files have space for a new entry in the open frame.
    ///
    /// New entries do not fill the last file. Its rest is reserved for carried entries, which skip
    /// this check, so that a file can always be released.
    pub(crate) fn has_space_for_new_entry(&mut self, data_bytes: u64) -> bool {
        if !self.free.is_empty() {
            // The frame may roll to the free file, of which only the initial part may be allocated.
            let usable_bytes = self.initial_file_bytes() / 8 * NEW_ENTRY_EIGHTHS;
            if self.open_frame_bytes_with(data_bytes) <= usable_bytes {
                return true;
            }
            if self.open_frame.is_some() {
                return false;
            }
            return self.prepare_for_large_entry(data_bytes);
        }

        let bytes = self.frame_bytes_max().max(data_bytes + FRAME_OVERHEAD_BYTES);
        self.files.back().is_some_and(|f| f.used_bytes + bytes <= self.end_of_new_entries(f))
            && self.has_headroom(data_bytes, HeadroomUse::Records)
    }

    /// Returns the open frame if an entry of `data_bytes` fits into it. Opens a frame if there is
    /// none.
    pub(crate) fn frame_with_space_for(&mut self, data_bytes: usize) -> Option<&mut FrameBuilder> {
        let bytes_max = to_usize(self.frame_bytes_max());
        if self.open_frame.is_none() {
            self.begin_frame();
        }
        self.open_frame.as_mut().filter(|builder| {
            builder.is_empty() || builder.bytes_with_entry(data_bytes) <= bytes_max
        })
    }

    /// Estimates the file space that the open frame needs with `data_bytes` more.
    pub(super) fn open_frame_bytes_with(&self, data_bytes: u64) -> u64 {
        self.open_frame.as_ref().map_or(0, |open| to_u64(open.bytes_with_entry(0)))
            + data_bytes
            + FRAME_OVERHEAD_BYTES
    }

    /// Opens an empty frame with the next sequence, in a spare buffer if there is one.
    fn begin_frame(&mut self) {
        let buf = self
            .spare_buffers
            .pop()
            .unwrap_or_else(|| AlignedBuf::uninitialised(INITIAL_BUFFER_BYTES));
        let mut frame = FrameBuilder::new(buf, self.generation, self.next_sequence);
        frame.reuse_rows(std::mem::take(&mut self.spare_rows));

        self.open_frame = Some(frame);
        self.next_sequence += 1;
    }

    /// Takes back the rows of a written frame, to reuse their memory.
    pub(crate) fn recycle_rows(&mut self, rows: Vec<DirectoryRow>) {
        self.spare_rows = rows;
    }

    /// Returns the size of the open frame, unless there is none or it must not wait for more
    /// entries.
    pub(crate) fn delayable_frame_bytes(&self) -> Option<u64> {
        if self.closing || !self.backlog.is_empty() || !self.carried.is_empty() {
            return None;
        }
        Some(to_u64(self.open_frame.as_ref()?.bytes_with_entry(0)))
    }

    /// Returns the time at which the last frame was handed to the writer.
    pub(crate) fn last_write_started(&self) -> Monotonic {
        self.last_write_started
    }

    /// Returns the frames that are open or in flight.
    pub(crate) fn unwritten_frames(&self) -> UnwrittenFrames {
        let frames = u64::from(self.in_flight) + u64::from(self.open_frame.is_some());
        UnwrittenFrames {
            first_sequence: self.next_sequence - frames,
            bytes: self.in_flight_bytes + self.open_frame_bytes_with(0),
        }
    }

    /// Returns whether the writer's last step found no space for the items that wait.
    pub(crate) fn is_blocked(&self) -> bool {
        self.blocked
    }

    /// Returns the number of appended items that wait for a frame.
    pub(crate) fn backlog_len(&self) -> usize {
        self.backlog.len()
    }

    /// Returns the size of the frame that waits for space, or 0 if none does.
    pub(crate) fn blocked_frame_bytes(&self) -> u64 {
        self.blocked_frame_bytes
    }

    /// Returns whether a frame is open, or items wait for one.
    pub(crate) fn has_work(&self) -> bool {
        self.open_frame.is_some() || !self.backlog.is_empty() || !self.carried.is_empty()
    }

    /// Returns the writer's next step. If the open frame fits into a file, it is finished and
    /// counts as in flight. `block_bytes` is the alignment of the files.
    pub(crate) fn next_writer_step(&mut self, block_bytes: u32, now: Monotonic) -> WriterStep {
        assert!(!self.in_flight, "only one frame is in flight at a time");

        let closing_seal = self.closing && !self.closed && !self.has_work();
        // The current file can't be released. If it is corrupt, an empty frame rolls to the next
        // one.
        let leaves_corrupt_file = self.is_corrupt(self.files.back()) && !self.free.is_empty();
        if self.open_frame.is_none() && (self.seal_now || closing_seal || leaves_corrupt_file) {
            self.begin_frame();
            self.attachments.needs_flush = true;
        }

        let Some(open) = &self.open_frame else {
            self.blocked_frame_bytes = 0;
            self.blocked = self.has_work();
            return if self.blocked {
                WriterStep::Blocked
            } else {
                WriterStep::Idle { needs_seal: !self.sealed }
            };
        };

        let frame_bytes = open.bytes_with_entry(0);
        let previous_directory_bytes =
            self.last_directory.bytes_to_repeat(frame_bytes, block_bytes);
        let bytes =
            to_u64(frame_bytes + previous_directory_bytes).next_multiple_of(u64::from(block_bytes));
        let is_seal = open.is_empty();

        let mut has_space = self.roll_if_needed(bytes);
        if !has_space {
            has_space = self.extend_file_by_frame(bytes);
        }
        self.blocked = !has_space;
        if self.blocked {
            self.blocked_frame_bytes = bytes;
            return WriterStep::Blocked;
        }
        self.blocked_frame_bytes = 0;

        if !is_seal {
            self.record_frame_size(bytes);
        }
        self.last_write_started = now;
        WriterStep::Write(self.finish_frame(block_bytes, previous_directory_bytes))
    }

    /// Returns whether a file in use has frames that may be corrupt.
    pub(crate) fn is_corrupt(&self, file: Option<&JournalFile>) -> bool {
        file.is_some_and(|f| f.first_sequence > 0 && f.first_sequence <= self.corrupt_through)
    }

    /// Rolls to a free file if the current one is full or corrupt. Returns whether a frame of
    /// `bytes` then fits into prewritten space.
    fn roll_if_needed(&mut self, bytes: u64) -> bool {
        if self.should_roll(bytes) {
            let mut file = self.free.remove(0);
            file.used_bytes = 0;
            file.first_sequence = 0;
            file.last_sequence = 0;
            self.files.push_back(file);
        }

        self.files.back().is_some_and(|f| f.used_bytes + bytes <= f.prewritten_bytes)
    }

    /// Returns whether a frame of `bytes` belongs in the free file instead of the current one.
    fn should_roll(&self, bytes: u64) -> bool {
        let Some(free) = self.free.first() else {
            return false;
        };
        let Some(current) = self.files.back() else {
            return true;
        };
        if self.is_corrupt(Some(current)) {
            return true;
        }
        // A frame that is larger than a file has one of its own.
        if current.used_bytes == 0 {
            return false;
        }

        let frame_end = current.used_bytes + bytes;
        if self.is_short_of_space() {
            if frame_end > current.prewritten_bytes {
                return true;
            }
            // The free file may never grow long enough. So stay, since the frame fits here.
            if free.prewritten_bytes < bytes {
                return false;
            }
        }

        frame_end > self.file_bytes()
    }

    /// Finishes the open frame, assigns it the next position in the current file, and marks it as
    /// in flight. The caller has made sure that the frame fits there.
    ///
    /// *Invariant:* a file's frames lie back to back in the order of their sequences, and only the
    /// last one may be in flight. So the state moves past the frame before it is written, and
    /// [`Self::complete_write`] is left to record what is durable. Every request that was made of
    /// "the next frame" ends with this one.
    fn finish_frame(&mut self, block_bytes: u32, previous_directory_bytes: usize) -> FrameWrite {
        let open = self.open_frame.take().expect("a frame is open");
        let sequence = open.sequence();
        let is_seal = open.is_empty();

        // An empty frame is a seal. Its header proves to recovery which frames were flushed.
        let mut flags = 0;
        if is_seal {
            flags |= FLAG_SEAL;
            // Blocked items may need a seal to free a file. Such a seal is not the closing one.
            if self.closing && !self.has_work() {
                flags |= FLAG_CLOSING;
                self.closed = true;
            }
        }

        // The header describes the journal before this frame, so it is stamped first.
        let stamp = FrameStamp {
            flags,
            journal: self.id,
            flushed_through: self.flushed_through,
            live_from: self.live_from,
            generation_first: self.generation_first,
            continues_after: self.continues_after,
            last_metadata_frame: self.last_metadata_frame,
            block_bytes,
            previous_directory_bytes,
        };

        let (mut buf, rows) = open.finish(&stamp);
        self.last_directory.repeat_in(&mut buf, previous_directory_bytes);
        if rows.iter().any(|row| row.group == GroupId::METADATA) {
            self.last_metadata_frame = LastMetadataFrame::from_sequence(sequence);
        }

        // Claim the frame's place in the current file.
        let file = self.files.back_mut().expect("a file has space for the frame");
        let position = file.used_bytes;
        file.used_bytes += to_u64(buf.len());
        assert!(file.used_bytes <= file.prewritten_bytes);
        if file.first_sequence == 0 {
            file.first_sequence = sequence;
        }
        file.last_sequence = sequence;

        // A flush moves `flushed_through` past all earlier frames. So it must include the other
        // files in which such frames are unflushed.
        self.attachments.needs_flush |= self.seal_now;
        let attachments = std::mem::take(&mut self.attachments);
        let other_unflushed_files = if attachments.needs_flush {
            self.unflushed.take_files_except(file.number)
        } else {
            None
        };

        // The next frame begins without requests. Unless this one is a seal, it needs one later.
        self.allowance.free_file_bytes_min = 0;
        self.seal_now = false;
        self.sealed = is_seal;

        self.in_flight = true;
        self.in_flight_bytes = to_u64(buf.len());

        FrameWrite {
            file: file.file.clone(),
            buf: Some(buf),
            position,
            sequence,
            live_from: self.live_from,
            rows,
            attachments,
            file_number: file.number,
            other_unflushed_files,
        }
    }

    /// Records that the frame in flight is written, and recycles its buffer.
    ///
    /// If the frame was flushed, `flushed_live_from` is the `live_from` of its header. The retired
    /// files below that sequence become free.
    pub(crate) fn complete_write(
        &mut self,
        file_number: u32,
        file: File,
        buf: AlignedBuf,
        sequence: u64,
        flushed_live_from: Option<u64>,
    ) {
        assert!(self.in_flight, "a frame is submitted before it is written");
        self.in_flight = false;
        self.in_flight_bytes = 0;
        self.extension = None;

        if self.spare_buffers.len() < SPARE_BUFFERS_MAX && buf.capacity() <= SPARE_BUFFER_BYTES_MAX
        {
            self.spare_buffers.push(buf);
        }

        match flushed_live_from {
            Some(live_from) => {
                assert!(sequence > self.flushed_through);
                self.flushed_through = sequence;

                let freed_count =
                    self.retired.iter().take_while(|file| file.last_sequence < live_from).count();
                self.free.extend(self.retired.drain(..freed_count));
            }
            None => {
                // The next seal flushes this frame, unless another frame does so first.
                self.sealed = false;
                self.unflushed.push(file_number, file);
                self.seal_now |= self.unflushed.frame_count() >= UNFLUSHED_FRAMES_MAX;
            }
        }
    }

    /// Retires the oldest file, which ends with `last_sequence`. All its entries must be settled or
    /// carried.
    pub(crate) fn release_oldest_file(&mut self, last_sequence: u64) {
        let oldest = self.files.pop_front().expect("a file to release");
        assert_eq!(oldest.last_sequence, last_sequence);
        self.retired.push_back(oldest);

        let next = self.files.front().expect("the file being filled stays");
        // The disk may have misdirected an early frame into the next file, so its first sequence
        // can be too low.
        self.live_from = next.first_sequence.max(last_sequence + 1);

        // The file becomes free only once a frame records the new `live_from`. Items that wait for
        // this very file produce no frame, so request a seal.
        if self.open_frame.is_none() {
            self.seal_now = true;
        }
    }

    pub(crate) fn close_files(&mut self) {
        self.files.clear();
        self.retired.clear();
        self.free.clear();
        self.unflushed = UnflushedFrames::new();
    }

    /// Returns whether the frame in flight has taken longer than [`WRITE_HANGS_AFTER`].
    pub(crate) fn is_write_hung(&self, now: Monotonic) -> bool {
        self.in_flight && now.since(self.last_write_started) > WRITE_HANGS_AFTER
    }

    /// Returns whether the journal has been idle for so long that an empty frame should test the
    /// disk.
    pub(crate) fn is_probe_due(&self, now: Monotonic) -> bool {
        !self.in_flight
            && !self.has_work()
            && now.since(self.last_write_started) > IDLE_PROBE_INTERVAL
    }

    pub(crate) fn id(&self) -> JournalId {
        self.id
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the sequence through which all frames are durable.
    pub(crate) fn flushed_through(&self) -> u64 {
        self.flushed_through
    }

    /// Requests a seal, unless new items have arrived during the writer's idle timeout.
    pub(crate) fn seal_if_idle(&mut self) {
        self.seal_now = !self.has_work();
    }

    /// Requests the closing seal, which is written once the queues are empty.
    pub(crate) fn begin_close(&mut self) {
        self.closing = true;
    }

    /// Returns whether the closing seal was handed to the writer.
    pub(crate) fn is_closed(&self) -> bool {
        self.closed
    }

    /// Returns whether the oldest file in use has frames that may be corrupt.
    pub(crate) fn is_oldest_corrupt(&self) -> bool {
        self.is_corrupt(self.files.front())
    }
}
