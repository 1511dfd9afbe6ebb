//! The scheduler of the disk's background work.
//!
//! A flush of the journal waits for all bytes that are ahead of it at the disk. So while producers
//! write, background work runs in small pieces, one at a time for all cores together.
//!
//! | file | job |
//! |---|---|
//! | `work` | the kinds of work, and their metrics |
//! | `speed` | the measured speed of the disk |
//! | `budget` | the disk's time, which all cores share |
//! | `pacer` | one core's decisions, without I/O: how large a piece is, and when it starts |
//! | `job` | the handles through which tasks wait for those decisions |
//! | `transfer` | reads and writes in pieces |
//!
//! The scheduler never delays journal frames, bulk writes, or work that another task waits for.

mod budget;
mod deletion_limits;
mod job;
mod pacer;
mod speed;
mod transfer;
mod work;

pub(crate) use budget::DiskBudget;
pub(crate) use deletion_limits::DirDeletionLimits;
pub(crate) use job::{DiskJob, DiskScheduler};
pub(crate) use pacer::{LAG_STEP, PacingDemand};
pub(crate) use speed::DiskOperation;
pub(crate) use transfer::read_paced;
pub(crate) use work::TIME_SLICE;
pub use work::{Urgency, WorkKind, WorkSample};
