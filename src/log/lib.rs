//! One core's log: the journal, the segments, and reads from them.
//!
//! Owns every byte under `DIR/journal` and `DIR/topics` (see *Disk* in
//! `docs/internals/formats.md`). Each core has one [`Log`]. Nothing in it crosses a thread except
//! [`ScanShare`], which a [`scan`] hands out at startup. [`Log::append`] is synchronous, and fills
//! the pending journal frame. The log's own task writes frames, and [`Log::events`] reports what
//! has become durable. Committed entries are later *settled*: written to their partition's
//! segments.
//!
//! The log decides nothing about consensus, offsets or producers. It stores entries in the order of
//! their appends, and never acknowledges one before it is as durable as its group requires.
//!
//! The modules, from the bottom up. Each uses only those before it:
//!
//! | module | job |
//! |---|---|
//! | `disk` | names of files, and durable steps on them |
//! | `scheduler` | the pace of all background work on the disk |
//! | `segment`, `journal` | the two formats, and the state that belongs to each |
//! | `state` | the groups in memory, the budgets, the queues of work |
//! | `read`, `write` | fetches and appends |
//! | `settle` | from the journal into segments; retention |
//! | `compact` | compaction |
//! | `repair` | the scrubber, and repair from other replicas |
//! | `recovery` | restores the groups at startup |
//! | `tools` | `verify`, `dump` and `salvage` on a stopped node |
//! | `api` | the public methods of [`Log`] |

mod api;
mod cache_monitor;
mod codec;
mod compact;
mod disk;
mod error;
mod journal;
mod options;
#[cfg(debug_assertions)]
pub mod planted;
mod read;
mod recovery;
mod repair;
mod scheduler;
mod segment;
mod settle;
mod space_monitor;
mod spill_files;
mod state;
mod tools;
mod types;
mod write;

pub use error::{Error, ErrorKind, is_out_of_space};
pub use options::{
    BulkOptions, CompactionConfig, Durability, GroupConfig, JournalOptions, LogOptions,
    ScrubOptions,
};
pub use read::plans::{BatchRead, EntryRead, EntryReadPlan, ReadPlan, SegmentBatches};
pub use read::upload_reader::UploadReader;
pub use recovery::retired_journals::remove_retired_journals;
pub use recovery::scan::{RecoveryScan, ScanShare, scan, scan_with_progress};
pub use repair::blocks::SegmentHole;
pub use repair::kept_logs::{KeptLog, has_unconfirmed_logs};
pub use repair::log_end::{LogEnd, RECOVERY_TERM_MIN};
pub use repair::placed::CorruptBatch;
pub use repair::segment_copy::{SegmentCopy, SegmentFile};
pub use scheduler::{DiskLimit, Urgency, WorkKind, WorkSample};
pub use segment::cache_growth::CacheGrowth;
pub use settle::retention::{DatedSegment, LocalRetention, RetentionTimes, TieredRetention};
pub use state::disk_status::DiskFill;
pub use state::flush_times::FlushTimes;
pub use state::handle::Log;
pub use state::load::{DiskLoad, DiskUsers};
pub use tools::salvage::{SalvagedLog, salvage};
pub use tools::verify::{VerifyFinding, dump, verify, verify_with_spill_files};
pub use types::{
    AbortedRange, Checkpoint, CompactionStats, CoreStats, CorruptRange, GroupStats, JournalId,
    LastProducerWrite, LogEvent, LogPosition, NoProducerState, ProducerStateSource, RestoredGroup,
    ScrubStats, SpillFile, TermStart,
};
