//! Spaces the thin frames of each journal while the disk is short of operations (IOPS).
//!
//! For example, 16 cores flush to a disk with 3,000 operations per second. Each frame then waits
//! for 15 others and takes 5 ms, and a record waits for up to two frames. With 8 ms between the
//! frames of a core, the queue is empty. A record waits no longer, and a third of the operations is
//! free.
//!
//! A frame waits only if entries arrived while the previous one waited or was written. So a client
//! with one request in flight never waits alone.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use corelog_base::Monotonic;

use super::atomics::{AtomicFloat, AtomicTime};

/// The size below which a frame is *thin*: its cost is the operation, and not its bytes.
pub(crate) const THIN_FRAME_BYTES: u64 = 32 << 10;
/// The number of other thin frames at the disk from which they may be the cause of a slow one.
const QUEUED_FRAMES_MIN: u32 = 4;
/// The time beyond two flushes from which frames count as queued. Linux lets a flush wait for the
/// one in progress, and a busy core notices a completion late.
const QUEUE_TIME_MIN: Duration = Duration::from_micros(500);
/// The spacing as a multiple of a queued frame's time. Below 2, no record waits longer for it.
const SPACING_FACTOR: f64 = 1.5;
const SPACING_MAX: Duration = Duration::from_millis(100);
/// The time after which a spacing ends, so that the queue is measured again without it.
const SPACING_LIFETIME: Duration = Duration::from_secs(1);
/// The time for which a queue must last before frames are spaced, in durations of a queued frame.
/// A stall delays only one frame of each core, and so starts no spacing.
const QUEUED_ROUNDS_MIN: u32 = 3;

/// The least time between the starts of two thin frames of a journal. All cores share it.
#[derive(Debug, Default)]
pub(crate) struct FrameSpacing {
    /// The number of thin frames at the disk.
    in_flight_count: AtomicU32,
    /// The last time at which the disk had no queue of thin frames.
    unqueued_at: AtomicTime,
    seconds: AtomicFloat,
    expires_at: AtomicTime,
}

impl FrameSpacing {
    /// Returns the spacing, or `None` while the disk doesn't queue frames.
    pub(crate) fn current(&self, now: Monotonic) -> Option<Duration> {
        if now >= self.expires_at.get() {
            return None;
        }
        Some(Duration::from_secs_f64(self.seconds.get()))
    }

    /// Records that a thin frame goes to the disk `now`. [`Self::end_frame`] must follow.
    pub(crate) fn begin_frame(&self, now: Monotonic) {
        if self.in_flight_count.fetch_add(1, Relaxed) == 0 {
            self.unqueued_at.advance_to(now);
        }
    }

    /// Records that a thin frame has ended `now`. `flush_time` is that of the idle disk.
    pub(crate) fn end_frame(&self, began: Monotonic, flush_time: Duration, now: Monotonic) {
        let other_count = self.in_flight_count.fetch_sub(1, Relaxed) - 1;
        let elapsed = now.since(began);
        let has_queued =
            other_count >= QUEUED_FRAMES_MIN && elapsed > 2 * flush_time + QUEUE_TIME_MIN;
        if !has_queued {
            self.unqueued_at.advance_to(now);
            return;
        }

        let is_lasting = now.since(self.unqueued_at.get()) >= QUEUED_ROUNDS_MIN * elapsed;
        if is_lasting && self.current(now).is_none() {
            let spacing = elapsed.mul_f64(SPACING_FACTOR).min(SPACING_MAX);
            self.seconds.set(spacing.as_secs_f64());
            self.expires_at.advance_to(now + SPACING_LIFETIME);
        }
    }
}
