//! The broker: a shard a core, and the handle by which the doors of a core reach all of them.
//!
//! A [`Broker`] is the handle of one core. It plans an operation by the cores that own the
//! partitions, sends each at most one message over the mesh, and gathers the answers. The shard
//! behind it owns its groups alone: it checks, assigns offsets, proposes to the replicas, appends
//! to the log, and answers when Raft has committed. No shard sees a socket or Kafka's protocol.

mod admin;
mod api;
mod condition;
mod coordinators;
mod core;
mod effects;
mod error;
mod findings;
mod handle;
mod health;
mod items;
mod job;
mod message;
mod metadata;
mod numbered;
mod reads;
mod recover;
mod remote;
mod replica;
mod requests;
mod returns;
mod shard;
mod site;
mod survey;
mod visits;
mod waits;

pub use admin::{AdminReply, AdminRequest, CreatedTopic};
pub use api::{
    Aborted, Acks, CopyLeft, Counters, EndMarker, EpochFound, EpochPart, FetchPart, FetchRequest,
    Fetched, Isolation, Leadership, MarkerEpoch, MarkerPart, OffsetFound, OffsetPart, OffsetQuery,
    Outcomes, PartitionKey, PartitionSize, ProducePart, ProduceRequest, Produced, ProducerInfo,
    Quorum, Source, Standing, StandingPart, TrimPart, Verified,
};
pub use core::{Lanes, NoPeers, Opened, Peers, Setup, Traffic, aside_files, lanes};
pub use error::{Error, Result};
pub use findings::{Finding, FindingKind, Reported, Scope, Severity, Subject, Summary};
pub use handle::{Broker, Leaderless, Stats, SubmittedProduce};
pub use recover::{Left, Remains};
pub use survey::{Behind, ClusterHealth, Lacking, NodeHealth};
