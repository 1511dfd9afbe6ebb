//! AlterTier, DescribeTier and CheckTier, the requests of `corelog tier`. Only corelog has them.

use corelog_base::{BucketAddressing, BucketLocation};

use crate::kafka::table::message;
use crate::kafka::{Array, ErrorCode};

message! {
    request AlterTier => AlterTierResponse<'a>;

    /// Sets the cluster's bucket, or makes the cluster the owner of its prefix.
    AlterTierRequest<'a> {
        /// [`AlterTierRequest::INIT`] or [`AlterTierRequest::CLAIM`].
        operation: i8 [0..],
        /// The new location. A claim ignores it.
        location: TierLocationData<'a> [0..],
    }

    /// The wire form of a [`BucketLocation`]. An empty bucket stands for no location.
    TierLocationData<'a> {
        bucket: &'a str [0..],
        prefix: &'a str [0..],
        region: &'a str [0..],
        endpoint: Option<&'a str> [0..] nullable [0..],
        /// Whether the host name has the bucket. Otherwise the path has it.
        is_virtual: bool [0..],
    }
}

message! {
    response AlterTier;

    AlterTierResponse<'a> {
        throttle_time_ms: i32 [0..],
        /// `INVALID_CONFIG` if a request to the bucket has failed.
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        /// The number of other clusters' owner tokens that a claim has deleted.
        deleted_token_count: u32 [0..],
    }
}

message! {
    request DescribeTier => DescribeTierResponse<'a>;

    /// Requests one node's state of tiered storage, with the partitions that it leads.
    DescribeTierRequest<'a> {
        /// The names of the topics. Empty for all.
        topics: Array<'a, &'a str> [0..],
    }
}

message! {
    response DescribeTier;

    DescribeTierResponse<'a> {
        throttle_time_ms: i32 [0..],
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        location: TierLocationData<'a> [0..],
        /// Whether the node has `tier.read_only`.
        is_read_only: bool [0..],
        /// The result of the node's checks: `unchecked`, `probation`, `owner` or `disputed`.
        ownership: &'a str [0..],
        /// The node's problems with the bucket, and their remedies. Empty if it has none.
        message: &'a str [0..],
        /// The directories in the bucket that belong to no topic. Only the controller lists them.
        unknown_prefixes: Array<'a, &'a str> [0..],
        /// The tiered topics that the client may describe.
        topics: Array<'a, DescribeTierTopic<'a>> [0..],
    }

    /// A topic that has tiered storage enabled, or still has records in the bucket.
    DescribeTierTopic<'a> {
        name: &'a str [0..],
        /// The number of partitions that all nodes together report, if none is offline. It is 0
        /// while tiered storage is being turned off.
        partition_count: u32 [0..],
        /// The partitions that the node leads.
        partitions: Array<'a, DescribeTierPartition<'a>> [0..],
    }

    /// The offsets, sizes and state of a tiered partition at its leader.
    DescribeTierPartition<'a> {
        partition_index: i32 [0..],
        leader_epoch: i32 [0..],
        /// The first offset that clients can read.
        start_offset: i64 [0..],
        /// The first offset on the leader's disk.
        local_start_offset: i64 [0..],
        /// The offset after the last uploaded record.
        uploaded_end_offset: i64 [0..],
        /// The high watermark.
        end_offset: i64 [0..],
        local_bytes: i64 [0..],
        remote_bytes: i64 [0..],
        /// An estimate of the bytes that wait for their upload.
        pending_bytes: i64 [0..],
        /// How long the oldest record has waited for its upload.
        pending_seconds: i64 [0..],
        /// `ok`, or the name of the worst problem.
        state: &'a str [0..],
        /// The problems and their remedies. Empty if there is none.
        message: &'a str [0..],
        @tagged {
            /// The size of the leftover objects that the last audit has found.
            0: leftover_bytes: i64 [0..],
        }
    }
}

message! {
    request CheckTier => CheckTierResponse<'a>;

    /// Starts or polls a check of one partition's objects, at its leader.
    CheckTierRequest<'a> {
        topic: &'a str [0..],
        partition_index: i32 [0..],
        /// The id in the previous response, or 0 to start a check.
        check_id: i64 [0..],
        /// [`CheckTierRequest::VERIFY`] or one of the constants beside it.
        operation: i8 [0..],
        /// The copy of the prefix to verify. Empty for the cluster's own.
        location: TierLocationData<'a> [0..],
        /// The first offset that may be given up, and the end (exclusive).
        start_offset: i64 [0..],
        end_offset: i64 [0..],
    }
}

message! {
    response CheckTier;

    CheckTierResponse<'a> {
        throttle_time_ms: i32 [0..],
        /// `NOT_LEADER_OR_FOLLOWER` if the check must be started again.
        error_code: ErrorCode [0..],
        error_message: Option<&'a str> [0..] nullable [0..],
        check_id: i64 [0..],
        /// The offsets that the bucket should have, and the end of those that are checked.
        start_offset: i64 [0..],
        end_offset: i64 [0..],
        checked_end_offset: i64 [0..],
        /// Whether the check has ended. Only then do the fields below have values.
        is_done: bool [0..],
        object_count: i64 [0..],
        object_bytes: i64 [0..],
        losses: Array<'a, CheckTierLoss<'a>> [0..],
        /// The size of the objects that no sweep is due to delete, and the first of their keys.
        leftover_bytes: i64 [0..],
        leftover_keys: Array<'a, &'a str> [0..],
        /// Further facts, as sentences for the operator.
        notes: Array<'a, &'a str> [0..],
    }

    /// Offsets that are lost or given up, and the cause. The end is exclusive.
    CheckTierLoss<'a> {
        start_offset: i64 [0..],
        end_offset: i64 [0..],
        message: &'a str [0..],
    }
}

impl CheckTierRequest<'_> {
    /// The operation that compares a listing with the partition's rows, and reads the footers.
    pub const VERIFY: i8 = 1;
    /// The operation that also reads all objects.
    pub const VERIFY_EVERY_BYTE: i8 = 2;
    /// The operation that finds what [`Self::GIVE_UP`] would do.
    pub const PREVIEW_GIVE_UP: i8 = 3;
    /// The operation that lets readers pass lost offsets.
    pub const GIVE_UP: i8 = 4;
}

impl AlterTierRequest<'_> {
    /// The operation that probes a location, and stores it in the metadata.
    pub const INIT: i8 = 1;
    /// The operation that deletes the owner tokens of other clusters.
    pub const CLAIM: i8 = 2;
}

impl<'a> TierLocationData<'a> {
    pub fn from_location(location: &'a BucketLocation) -> Self {
        Self {
            bucket: &location.bucket,
            prefix: &location.prefix,
            region: &location.region,
            endpoint: location.endpoint.as_deref(),
            is_virtual: location.addressing == BucketAddressing::Virtual,
        }
    }

    /// Returns the location without validating it, or `None` if the bucket is empty.
    pub fn to_location(&self) -> Option<BucketLocation> {
        (!self.bucket.is_empty()).then(|| BucketLocation {
            bucket: self.bucket.to_owned(),
            prefix: self.prefix.to_owned(),
            region: self.region.to_owned(),
            endpoint: self.endpoint.map(str::to_owned),
            addressing: if self.is_virtual {
                BucketAddressing::Virtual
            } else {
                BucketAddressing::Path
            },
        })
    }
}
