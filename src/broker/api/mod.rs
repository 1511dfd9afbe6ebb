//! The requests that listeners pass to the broker, and their results.
//!
//! All of it is plain, owned data, so that it can travel to the core that owns a partition.

pub(crate) mod admin;
pub(crate) mod items;
mod types;

pub use types::{
    Aborted, Acks, Counters, EndMarker, EpochFound, EpochPart, FetchPart, FetchRequest, Fetched,
    Isolation, Leadership, MarkerEpoch, MarkerPart, MirrorEnds, MirrorHolder, MirrorPart,
    OffsetFound, OffsetPart, OffsetQuery, Outcomes, PartitionKey, PartitionSize, ProducePart,
    ProduceRequest, Produced, ProducerInfo, Quorum, RemainingReplica, ReplicaTraffic, Route,
    Source, Standing, StandingPart, TrimPart, Verified,
};
pub(crate) use types::{Inspected, Inspection, Told};
