//! The formats of tiered storage, and the interface to a bucket.
//!
//! This crate decides nothing about when records are uploaded or deleted, and has no clock and no
//! socket. The broker and `corelog tier restore` both build on it.

mod audit;
mod blocks;
mod bucket;
mod builder;
#[cfg(test)]
mod builder_test;
mod codec;
mod envelope;
mod error;
mod findings;
mod footer;
mod footer_codec;
#[cfg(test)]
mod formats_test;
mod index;
mod index_recovery;
#[cfg(test)]
mod index_recovery_test;
mod key;
mod location;
#[cfg(test)]
mod location_test;
mod loss_batches;
mod memory_bucket;
mod options;
mod patch;
mod row;
mod state;
#[cfg(test)]
mod state_test;
mod walk;

pub use audit::{AuditDepth, AuditReport, StoredPartition};
pub use bucket::{
    Bucket, BucketConnector, BucketFuture, ByteRange, ListDepth, ListPage, ListRequest,
    ListedObject, ObjectPart,
};
pub use builder::{DataObject, DataObjectBuilder, DataObjectFacts};
pub use error::{Error, ErrorKind, Result};
pub use findings::{BucketFindings, LostRange, PATCHES_MAX};
pub use footer::{
    AbortedSpan, DataBlock, DataFooter, EpochStart, FooterFormat, TopicSummary, read_footer,
};
pub use index::{IndexObject, read_index};
pub use index_recovery::PartitionListing;
pub use key::{
    OWNER_DIRECTORY, ObjectKind, ObjectName, PartitionPrefix, owner_key, parse_object_key,
    parse_owner_key, parse_topic_directory, topic_directory,
};
pub use location::parse_location;
pub use loss_batches::{loss_start, to_loss_batch};
pub use memory_bucket::MemoryBucket;
pub use options::TierOptions;
pub use patch::{LocalStart, PatchPlan};
pub use row::{ObjectRow, ROWS_PER_INDEX, apply_patches, row_at};
pub use state::{RowRefusal, STATE_ROWS_MAX, TierState};
pub use walk::{DataRowWalk, WalkStep};
