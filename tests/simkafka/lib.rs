//! Runs the product in the simulator: a node that starts from its command line, a Kafka connection
//! to it, and the client of the command line. This crate has no test logic. Workloads choose the
//! requests, and check the responses.
//!
//! It is a separate crate to save build time. Generic and `async` code is compiled in the crate
//! that uses it, and test builds optimise `workload`. The functions that a workload calls therefore
//! return a boxed [`Task`], which is compiled here.

mod admin;
mod broker_requests;
mod bucket;
mod calls;
mod client_process;
mod cluster_view;
mod commands;
mod connection;
mod messages;
mod mirror;
mod node;
mod node_access;
mod sockets;
mod terminal;
mod tier_restore;

pub use admin::{AdminChange, SimAdminClient};
pub use broker_requests::{
    assigned_topic, list_offset, produce_batch, produce_part, replica_fetch, set_config_request,
    verified_produce_part,
};
pub use bucket::{BucketFaults, BucketOperation, BucketRequest, RequestHold, SimBucket};
pub use cluster_view::{ClusterView, GroupOffsets, PartitionView, TopicView};
pub use commands::run_with_client;
pub use connection::{Connection, ResponseFuture, Task, TimedResponse};
pub use corelog_client::{
    DesiredNodeState, Finding, NewTopic, OfflinePartitionReport, RecoveryProspect,
};
#[cfg(debug_assertions)]
pub use corelog_membership::planted;
pub use corelog_node::RecoveryReport;
pub use corelog_node_error::ExitReason;
pub use corelog_wire::kafka::ErrorCode;
pub use messages::{
    Acknowledgement, Acks, FetchParams, FetchPart, FetchedPartitionData, Leader, LeaderMetadata,
    Partition, PartitionRefusal, ProduceParams, ProducerSession, RackFetchOutcome,
    ShareFetchParams, ShareMember, TransactionConfig,
};
pub use mirror::{MirrorCommands, SwitchOutput, SwitchSubcommand};
pub use node::{DATA_DIR, ProcessStage, SimNode, run_on_core};
pub use terminal::{OperatorCommand, Terminal};
pub use tier_restore::{RestoreOutput, restore_topic};
