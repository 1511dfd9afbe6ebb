//! The broker: one shard per core, and the handle by which the listeners of a core reach all of them.
//!
//! A [`Broker`] is the handle of one core. It plans an operation by the cores that own the partitions, sends each at most
//! one message over the mesh, and gathers the answers. A shard owns its groups alone: it checks batches, assigns offsets,
//! proposes to Raft, appends to the log, and answers once Raft has committed. No shard sees a socket or Kafka's protocol.
//!
//! A folder uses only those below it in this table.
//!
//! | folder | job |
//! |---|---|
//! | `handle` | what the listeners call |
//! | `core` | loops, effects and jobs; messages to other cores and nodes |
//! | `shard` | owns the state of a core, and routes each event to the part that it concerns |
//! | `health` | derives findings from that state, and the verdicts from all nodes' reports |
//! | `sample` | what a core measures for metrics |
//! | `repair` | block repair, snapshots, forced reconfiguration |
//! | `replication` | catch-up, throttle, ISR, leader transfer, reassignment |
//! | `metadata`, `coordinators` | the controller and the start of a core; group, transaction and share coordinators |
//! | `replica` | one partition's replica: append, commit, read, retention |
//! | `remote` | the frames between nodes |

mod admin;
mod api;

mod coordinators;
mod core;
mod effects;
mod error;
mod findings;
mod handle;
mod health;
mod items;
mod job;
mod leaders;
mod message;
mod metadata;
mod numbered;
mod remote;
mod repair;
mod replica;
mod replication;
mod report;
mod route_changes;
mod routing;
pub mod sample;
mod shard;
mod site;
mod status;
mod testimony;
mod turns;
mod view;
mod visits;

pub use admin::{AdminReply, AdminRequest, CreatedTopic};
pub use api::{
    Aborted, Acks, Counters, EndMarker, EpochFound, EpochPart, FetchPart, FetchRequest, Fetched,
    Isolation, Leadership, MarkerEpoch, MarkerPart, MirrorEnds, MirrorHolder, MirrorPart,
    OffsetFound, OffsetPart, OffsetQuery, Outcomes, PartitionKey, PartitionSize, ProducePart,
    ProduceRequest, Produced, ProducerInfo, Quorum, RemainingReplica, ReplicaTraffic, Route,
    Source, Standing, StandingPart, TrimPart, Verified,
};
pub use core::{Lanes, NoPeers, Opened, Peers, Setup, Traffic, lanes};
pub use error::{Error, MirrorRefusal, Result};
pub use findings::{Finding, FindingKind, Reported, Scope, Severity, Subject, Summary};
pub use handle::{Broker, LEADER_WAIT_MAX, Stats, SubmittedMirror, SubmittedProduce};
pub use health::{HealthVerdict, StopObstacle, StopVerdict};
pub use repair::leaderless::Leaderless;
pub use repair::recovery::{Left, Remains};
pub use route_changes::RouteChanges;
pub use shard::aside_files;
pub use status::{Behind, ClusterHealth, Lacking, NodeHealth};
