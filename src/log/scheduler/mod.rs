//! The scheduler of the disk's background work.
//!
//! A flush of the journal waits for all bytes that are ahead of it at the disk. So while producers
//! write, background work runs in small pieces, at the highest rate that hardly delays flushes.
//!
//! | file | job |
//! |---|---|
//! | `work` | the kinds of work, and their metrics |
//! | `rate_control` | that rate, which follows the times of the journals' frames |
//! | `budget` | the disk's time, which all cores share |
//! | `pacer` | one core's decisions, without I/O: how large a piece is, and when it starts |
//! | `job` | the handles through which tasks wait for those decisions |
//! | `transfer` | reads and writes in pieces |
//! | `flush_cost` | the measured cost of a flush |
//! | `disk_limit` | whether the disk's bytes are short, so that batches bypass the journal |
//! | `thin_frames` | fewer flushes for a disk that is short of operations |
//!
//! The scheduler never delays bulk writes, or work that another task waits for.

mod atomics;
mod budget;
mod deletion_limits;
mod disk_limit;
mod flush_cost;
mod job;
mod pacer;
mod rate_control;
mod thin_frames;
mod transfer;
mod units;
mod work;

pub(crate) use budget::DiskBudget;
pub(crate) use deletion_limits::DirDeletionLimits;
pub use disk_limit::DiskLimit;
pub(crate) use disk_limit::{LimitDetector, QueueClock, WriteSample};
pub(crate) use job::{DiskJob, DiskScheduler};
pub(crate) use pacer::{LAG_STEP, PacingDemand};
pub(crate) use thin_frames::THIN_FRAME_BYTES;
pub(crate) use transfer::read_paced;
pub(crate) use work::{DiskOperation, TIME_SLICE};
pub use work::{Urgency, WorkKind, WorkSample};
