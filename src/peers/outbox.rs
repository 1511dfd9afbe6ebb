//! What waits to be sent to one core on one lane.

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};
use corelog_base::Gathered;

use crate::frame::{HEADER_BYTES, header_of_summed};

/// One send carries at most so many bytes, unless a single frame is longer.
const SEND_BYTES_MAX: u64 = 1 << 20;
/// What a frame costs in memory beside its bytes. So frames without bytes have a bound, too.
pub(crate) const FRAME_COST_BYTES: u64 = 128;
/// Shorter frames are copied: the kernel takes one slice faster than several.
const COPIED_BYTES: u32 = 1024;
const SCRATCH_BYTES: usize = 16 << 10;
const _: () = assert!(HEADER_BYTES + (COPIED_BYTES as usize) < SCRATCH_BYTES);

struct Waiting {
    parts: Gathered,
    bytes: u32,
}

pub(crate) struct Outbox {
    frames: VecDeque<Waiting>,
    /// Of frames that wait, and of those that are being sent.
    bytes: u64,
    sending_bytes: u64,
    sending_frames: u64,
    bytes_max: u64,
    /// Where headers and copies are written; used again once they are sent.
    scratch: BytesMut,
}

impl Outbox {
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self {
            frames: VecDeque::new(),
            bytes: 0,
            sending_bytes: 0,
            sending_frames: 0,
            bytes_max,
            scratch: BytesMut::new(),
        }
    }

    /// Takes a frame of so many bytes. False if too much waits already; a frame that is alone
    /// always fits.
    #[must_use]
    pub(crate) fn push(&mut self, parts: Gathered, bytes: u32) -> bool {
        let cost = u64::from(bytes) + FRAME_COST_BYTES;
        if self.bytes > 0 && self.bytes + cost > self.bytes_max {
            return false;
        }
        self.bytes += cost;
        self.frames.push_back(Waiting { parts, bytes });
        true
    }

    pub(crate) fn set_bytes_max(&mut self, bytes_max: u64) {
        self.bytes_max = bytes_max;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// The next frames for one gathered send; [`Outbox::sent`] follows.
    pub(crate) fn take(&mut self) -> Vec<Bytes> {
        debug_assert_eq!(self.sending_frames, 0);
        let mut parts = Vec::new();
        while let Some(frame) = self.frames.front() {
            let cost = u64::from(frame.bytes) + FRAME_COST_BYTES;
            if self.sending_frames > 0 && self.sending_bytes + cost > SEND_BYTES_MAX {
                break;
            }
            self.sending_bytes += cost;
            self.sending_frames += 1;
            if let Some(frame) = self.frames.pop_front() {
                self.lay_out(frame, &mut parts);
            }
        }
        self.cut(&mut parts);
        parts
    }

    fn lay_out(&mut self, frame: Waiting, parts: &mut Vec<Bytes>) {
        let header = header_of_summed(frame.bytes, frame.parts.crc());
        let is_copied = frame.bytes <= COPIED_BYTES;
        let copied = if is_copied { frame.bytes as usize } else { 0 };
        if self.scratch.capacity() - self.scratch.len() < HEADER_BYTES + copied {
            self.cut(parts);
            self.scratch.reserve(SCRATCH_BYTES);
        }
        self.scratch.put_slice(&header);
        if is_copied {
            frame
                .parts
                .iter()
                .for_each(|part| self.scratch.put_slice(part));
        } else {
            self.cut(parts);
            parts.extend(frame.parts.into_parts());
        }
    }

    /// What was written to the scratch is a part of its own.
    fn cut(&mut self, parts: &mut Vec<Bytes>) {
        if !self.scratch.is_empty() {
            parts.push(self.scratch.split().freeze());
        }
    }

    /// What was taken last has left. Returns how many frames that were.
    pub(crate) fn sent(&mut self) -> u64 {
        self.bytes -= std::mem::take(&mut self.sending_bytes);
        std::mem::take(&mut self.sending_frames)
    }

    /// How many frames are in it, with those that are being sent.
    pub(crate) fn frames(&self) -> u64 {
        self.sending_frames + self.frames.len() as u64
    }
}

#[cfg(test)]
#[path = "outbox_test.rs"]
mod tests;
