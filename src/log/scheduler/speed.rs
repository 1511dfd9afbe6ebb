//! The speed of a disk, estimated from the operations that the cores run on it anyway.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The smallest piece, of which all others are multiples. It is a multiple of every alignment, and
/// smaller pieces would cost more CPU time for their system calls than for their bytes.
pub(super) const PIECE_BYTES_MIN: u64 = 64 << 10;
/// The smallest truncation. Each goes through another thread and changes metadata, whatever its
/// size.
const TRUNCATE_BYTES_MIN: u64 = 4 * PIECE_BYTES_MIN;
/// The intended duration of a piece, in fast flushes. Between a half and one of them is the fixed
/// time of a request, during which the disk serves others.
const FLUSHES_PER_PIECE: f64 = 1.6;
/// The divisor of an estimate that gives the most by which one sample moves it. So a request that
/// hangs changes little.
const STEP_DIVISOR: u64 = 8;
const MEDIAN: u64 = 50;
/// The percentile of flush times that is used as the estimate. Slower flushes have waited for other
/// work.
const FAST_FLUSH_PERCENTILE: u64 = 10;

/// The kind of I/O that a piece of background work performs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DiskOperation {
    Read,
    Write,
    /// Frees the blocks at the end of a file.
    Truncate,
    /// A change of the file system's metadata: the flush of a grown file or a directory, or an
    /// unlink.
    Metadata,
}

/// The estimated latencies and rates of one disk, which all cores share. Each is zero until its
/// first sample.
#[derive(Debug, Default)]
pub(super) struct DiskSpeed {
    /// The time that producers wait for a journal frame, including a flush if their topics require
    /// one.
    frame_nanos: PercentileEstimate<FAST_FLUSH_PERCENTILE>,
    /// The duration of the frames that were flushed.
    flush_nanos: PercentileEstimate<FAST_FLUSH_PERCENTILE>,
    read_bytes_per_second: PercentileEstimate<MEDIAN>,
    write_bytes_per_second: PercentileEstimate<MEDIAN>,
    truncate_bytes_per_second: PercentileEstimate<MEDIAN>,
    /// The duration of a change of the file system's metadata.
    metadata_nanos: PercentileEstimate<MEDIAN>,
    /// The extra time that the first flush after a background write takes. A disk with a cache
    /// completes a write early, and leaves the rest of the work to that flush.
    write_back_nanos: PercentileEstimate<MEDIAN>,
    /// The lowest that `flush_nanos` has been: the flush time without load.
    idle_flush_nanos: AtomicU64,
}

impl DiskSpeed {
    /// Returns the duration of a fast journal frame at the present load.
    fn frame_time(&self) -> Duration {
        Duration::from_nanos(self.frame_nanos.get())
    }

    /// Records the duration of a journal frame that no background I/O has delayed.
    pub(super) fn record_frame(&self, elapsed: Duration) {
        self.frame_nanos.record(saturating_nanos(elapsed));
    }

    /// Records a frame that may have waited for a piece. It must not raise the estimate: pieces
    /// would grow, the next frame would wait longer, and so on.
    pub(super) fn record_delayed_frame(&self, elapsed: Duration) {
        if elapsed < self.frame_time() {
            self.record_frame(elapsed);
        }
    }

    /// Records the duration of a flushed frame, and tracks the lowest estimate as the flush time
    /// without load.
    pub(super) fn record_flush(&self, elapsed: Duration) {
        self.flush_nanos.record(saturating_nanos(elapsed));
        let idle = self.idle_flush_nanos.load(Ordering::Relaxed);
        let current = self.flush_nanos.get();
        if idle == 0 || current < idle {
            self.idle_flush_nanos.store(current, Ordering::Relaxed);
        }
    }

    /// Records how long a flush continued after a background write had ended.
    pub(super) fn record_flush_after_write(&self, elapsed: Duration) {
        // Zero would mean that there is no estimate yet.
        let excess = saturating_nanos(elapsed)
            .saturating_sub(self.flush_nanos.get())
            .max(1);
        self.write_back_nanos.record(excess);
    }

    /// Records the duration of a piece of background I/O that had reserved the disk.
    pub(super) fn record_piece(&self, operation: DiskOperation, bytes: u64, mut elapsed: Duration) {
        if operation == DiskOperation::Write {
            elapsed += Duration::from_nanos(self.write_back_nanos.get());
        }
        match self.rate(operation) {
            // The short end of a job takes mostly the fixed time of a request.
            Some(_) if bytes < PIECE_BYTES_MIN => {}
            Some(rate) => rate.record(bytes_per_second(bytes, elapsed)),
            None => self.metadata_nanos.record(saturating_nanos(elapsed)),
        }
    }

    /// Returns the size of a piece that delays a flush by about the time of one flush.
    pub(super) fn piece_bytes(&self, operation: DiskOperation) -> u64 {
        let rate = self.rate(operation).map_or(0, PercentileEstimate::get);
        let bytes = bytes_in(self.frame_time().mul_f64(FLUSHES_PER_PIECE), rate);
        if operation == DiskOperation::Truncate {
            bytes.max(TRUNCATE_BYTES_MIN)
        } else {
            bytes
        }
    }

    /// Returns how long a piece is expected to take.
    pub(super) fn piece_time(&self, operation: DiskOperation, bytes: u64) -> Duration {
        match self.rate(operation).map(PercentileEstimate::get) {
            // No rate has been measured yet.
            Some(0) => self.frame_time(),
            Some(rate) => transfer_time(bytes, rate),
            None => Duration::from_nanos(self.metadata_nanos.get()),
        }
    }

    /// Returns the estimated bytes per second of background writes. Until one is measured, the
    /// smallest piece is assumed to take as long as a frame.
    pub(super) fn write_rate(&self) -> u64 {
        let time = self.piece_time(DiskOperation::Write, PIECE_BYTES_MIN);
        if time.is_zero() {
            0
        } else {
            bytes_per_second(PIECE_BYTES_MIN, time)
        }
    }

    /// Returns how many bytes the disk writes in the time of one flush without load.
    pub(super) fn flush_cost_bytes(&self) -> u64 {
        let flush = Duration::from_nanos(self.idle_flush_nanos.load(Ordering::Relaxed));
        bytes_in(flush, self.write_bytes_per_second.get())
    }

    /// Returns the estimate of an operation's bytes per second, or `None` if its duration does not
    /// depend on a size.
    fn rate(&self, operation: DiskOperation) -> Option<&PercentileEstimate<MEDIAN>> {
        match operation {
            DiskOperation::Read => Some(&self.read_bytes_per_second),
            DiskOperation::Write => Some(&self.write_bytes_per_second),
            DiskOperation::Truncate => Some(&self.truncate_bytes_per_second),
            DiskOperation::Metadata => None,
        }
    }
}

/// A running estimate of a percentile, in one number.
///
/// Each sample moves it a step up or down. The two steps are sized so that they cancel out when
/// `PERCENT` of the samples are lower. If two cores record at once, one sample may be lost.
#[derive(Debug, Default)]
struct PercentileEstimate<const PERCENT: u64>(AtomicU64);

impl<const PERCENT: u64> PercentileEstimate<PERCENT> {
    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Moves the estimate towards `sample` by at most one step. The first sample sets it.
    fn record(&self, sample: u64) {
        let estimate = self.get();
        let step = |percent: u64| estimate.div_ceil(100 * STEP_DIVISOR) * percent;
        let next = if estimate == 0 {
            sample
        } else {
            let lowest = estimate.saturating_sub(step(100 - PERCENT));
            sample.clamp(lowest, estimate.saturating_add(step(PERCENT)))
        };
        self.0.store(next, Ordering::Relaxed);
    }
}

fn saturating_nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

pub(super) fn bytes_per_second(bytes: u64, time: Duration) -> u64 {
    (bytes as f64 * 1e9 / saturating_nanos(time).max(1) as f64) as u64
}

/// Returns how many bytes are transferred in `time` at the given rate.
pub(super) fn bytes_in(time: Duration, bytes_per_second: u64) -> u64 {
    (time.as_secs_f64() * bytes_per_second as f64) as u64
}

/// Returns how long it takes to transfer `bytes` at the given rate.
pub(super) fn transfer_time(bytes: u64, bytes_per_second: u64) -> Duration {
    Duration::from_nanos((bytes as f64 * 1e9 / bytes_per_second.max(1) as f64) as u64)
}
