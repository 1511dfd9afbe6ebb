//! The tasks of tiered storage on one core: everything that waits for the bucket.
//!
//! `background.rs` starts the loops, once the metadata names a bucket. Until then, nothing here
//! runs. The decisions about one partition are made in `replica`, and the formats are in the crate
//! `corelog-tier`. A shutdown never waits for the bucket: it ends all tasks and requests.

mod audits;
mod background;
pub(crate) mod checks;
mod cluster_prefix;
mod core_tier;
mod deleted_topics;
mod downloads;
mod footer_cache;
mod give_up;
pub(crate) mod init;
mod leader_polls;
pub(super) mod log_confirmation;
pub(crate) mod lost_objects;
mod low_disk;
mod metered_bucket;
mod object_reader;
pub(crate) mod owner;
mod probe;
pub(super) mod read_probes;
mod recent_failures;
mod requests;
mod retention;
mod retries;
mod retrying_bucket;
mod setup;
mod shutdown;
pub(crate) mod status;
mod sweeps;
mod throttles;
pub(super) mod time_search;
mod upload_reads;
mod uploads;

pub(super) use background::start_once_configured;
pub(crate) use core_tier::CoreTier;
pub use metered_bucket::{BucketCounters, BucketRequestCounters};
pub use setup::TierSetup;
pub use throttles::TierThrottles;
