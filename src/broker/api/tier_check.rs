//! The requests with which an operator verifies a partition's objects, and gives up lost ones.

use std::ops::Range;

use corelog_base::{BucketLocation, Offset};
use corelog_tier::{AuditDepth, LostRange};

use crate::PartitionKey;

/// The start or a poll of a check of one partition's objects.
#[derive(Clone, Debug)]
pub struct TierCheck {
    pub key: PartitionKey,
    /// The id of the check to poll, or `None` to start one.
    pub id: Option<u64>,
    pub action: TierCheckAction,
}

/// The work of a [`TierCheck`].
#[derive(Clone, Debug)]
pub enum TierCheckAction {
    /// Audits the cluster's bucket, repairs what it can, and updates health.
    Verify(AuditDepth),
    /// Audits a copy of the cluster's prefix, and changes nothing.
    VerifyCopy(BucketLocation, AuditDepth),
    /// Finds what [`Self::GiveUp`] would do.
    PreviewGiveUp(Range<Offset>),
    /// Lets readers pass those of these offsets that are lost.
    GiveUp(Range<Offset>),
}

/// The state of a check after a poll.
#[derive(Clone, Default, Debug)]
pub struct TierCheckProgress {
    pub id: u64,
    /// The offsets that the bucket should have.
    pub offsets: Range<Offset>,
    pub checked_end: Offset,
    /// The result, once the check has ended.
    pub outcome: Option<TierCheckOutcome>,
}

/// The result of a check.
#[derive(Clone, Default, Debug)]
pub struct TierCheckOutcome {
    /// The number of objects that a verification has found, and their size.
    pub object_count: u64,
    pub object_bytes: u64,
    /// The offsets that were found lost, or that are given up.
    pub losses: Vec<LostRange>,
    /// The size of the objects that no sweep is due to delete, and the first of their keys.
    pub leftover_bytes: u64,
    pub leftover_keys: Vec<String>,
    /// Further facts, as sentences for the operator.
    pub notes: Vec<String>,
}
