//! The requests that listeners pass to the broker, and their results.
//!
//! All of it is plain, owned data, so that it can travel to the core that owns a partition.

pub(crate) mod admin;
pub mod admin_requests;
pub(crate) mod items;
mod types;

pub use types::{
    AbortedTransaction, Acks, EndMarker, EpochLookupPart, EpochLookupResult, FetchOptions,
    FetchPart, FetchRequest, FetchSource, FetchedPartition, Isolation, Leadership, ListOffsetPart,
    LookupService, MarkerEpochRule, MarkerPart, MirrorHolder, MirrorLogRange, MirrorPart,
    OffsetLookupResult, OffsetQuery, Outcomes, PartitionKey, PartitionRoute, PartitionSize,
    ProducePart, ProduceRequest, ProducedBatch, ProducerInfo, ProducerTransactionStatus,
    QuorumStatus, RecordLocation, RemainingReplica, ReplicaTraffic, ShardCounters,
    TransactionStatusPart, TransactionVerification, TrimPart,
};
pub(crate) use types::{ClockReport, InspectionResult, ReplicaInspection};
