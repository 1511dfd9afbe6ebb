//! The broker: one shard per core, and the handle by which the listeners of a core reach all of
//! them.
//!
//! A [`Broker`] is the handle of one core. It splits an operation by the cores that own the
//! partitions, sends each at most one message over the mesh, and gathers the replies. A shard is
//! the sole owner of its Raft groups: it checks batches, assigns offsets, proposes to Raft, appends
//! to the log, and replies once Raft has committed. No shard sees a socket or Kafka's protocol.
//!
//! A folder uses only those below it in this table.
//!
//! | folder | job |
//! |---|---|
//! | `handle` | what the listeners call |
//! | `core` | loops, effects and jobs; messages to other cores and nodes |
//! | `shard` | owns the state of a core, and routes each event to the part that it concerns |
//! | `health` | checks that state for findings; derives the verdicts from all nodes' reports |
//! | `sample` | what a core measures for metrics |
//! | `repair` | block repair, snapshots, forced reconfiguration |
//! | `replication` | catch-up, throttle, ISR, leader transfer, reassignment |
//! | `view` | read-only access to a shard; routes for clients |
//! | `metadata`, `coordinators` | controller, startup; group, transaction, share coordinators |
//! | `replica` | one partition's replica: append, commit, read, retention |
//! | `fetch` | a consumer's partitions: which to read, how much of each, how long to wait |
//! | `step` | a step's inputs and outputs: messages between cores, effects, jobs |
//! | `remote` | the calls between nodes, and their frames |
//! | `status` | leaders, ISR and reachable nodes, as one core tracks them |
//! | `api` | the requests of the listeners, and their results |
//! | `util` | generic data structures |
//!
//! Tiered storage has a leader's decisions in `replica/tier/`, and its tasks in `core/tier/`. All
//! that needs neither is in the crate `corelog-tier`. Findings and hints are defined in
//! `corelog-metrics`.
//!
//! Other folders read the shard through a `View`. `replica`, `replication` and `repair` each get a
//! narrow context (`cx.rs`), and change only their own state. They leave events for the other parts
//! (`ReplicaEvent`, `RepairEvent`), which the shard passes on in order. So their rules are tested
//! without a runtime.

mod api;
mod coordinators;
mod core;
mod error;
mod fetch;
mod handle;
mod health;
mod metadata;
mod remote;
mod repair;
mod replica;
mod replication;
pub mod sample;
mod shard;
mod status;
mod step;
mod util;
mod view;

pub use api::admin::{AdminReply, AdminRequest, CreatedTopic};
pub use api::admin_requests;
pub use api::{
    AbortedTransaction, Acks, EndMarker, EpochLookupPart, EpochLookupResult, FetchOptions,
    FetchPart, FetchRequest, FetchSource, FetchedPartition, Isolation, Leadership, ListOffsetPart,
    LookupService, MarkerEpochRule, MarkerPart, MirrorHolder, MirrorLogRange, MirrorPart,
    OffsetLookupResult, OffsetQuery, Outcomes, PartitionKey, PartitionRoute, PartitionSize,
    ProducePart, ProduceRequest, ProducedBatch, ProducerInfo, ProducerTransactionStatus,
    QuorumStatus, RecordLocation, RemainingReplica, ReplicaTraffic, ShardCounters,
    TransactionStatusPart, TransactionVerification, TrimPart,
};
pub use core::{
    BrokerSetup, BrokerTransport, FramePriority, MeshEndpoint, NoPeers, OpenedBroker, Tiering,
    build_mesh,
};
pub use error::{Error, MirrorRefusal, Result, TierCommandError};
pub use fetch::{RecordMemory, UNRESERVED_RESPONSE_BYTES_MAX};
pub use handle::{
    Broker, BrokerStats, FETCH_SLICE_PARTITIONS, Fetcher, LEADER_WAIT_MAX, ReplicaOffsets,
    SubmittedMirror, SubmittedProduce, yield_if_wide,
};
pub use health::{HealthVerdict, StopObstacle, StopVerdict, hide_topics};
pub use repair::leaderless::{LeaderlessPartition, RecoveryPlan};
pub use repair::recovery::{RecoverableNode, RecoverablePartition};
pub use shard::spill_files;
pub use status::cluster::{ClusterHealth, NodeHealth, OutOfSyncReplica, UnhealthyPartition};
pub use status::route_changes::RouteChanges;
