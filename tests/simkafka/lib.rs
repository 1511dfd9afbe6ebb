//! Runs the product in the simulator: a node that starts from its command line, a Kafka connection
//! to it, and the client of the command line. This crate has no test logic. Workloads choose the
//! requests, and check the responses.
//!
//! It is a separate crate to save build time. Generic and `async` code is compiled in the crate
//! that uses it, and test builds optimise `workload`. The functions that a workload calls therefore
//! return a boxed [`Task`], which is compiled here.

mod admin;
mod calls;
mod client_process;
mod cluster_view;
mod commands;
mod connection;
mod messages;
mod mirror;
mod node;
mod sockets;
mod terminal;

pub use admin::{Admin, AdminRequest};
pub use cluster_view::{ClusterView, GroupOffsets, PartitionView, TopicView};
pub use commands::command;
pub use connection::{Answer, Call, Connection, Task};
pub use corelog_client::{Finding, NewTopic, NodeWish, Prospect};
#[cfg(debug_assertions)]
pub use corelog_node::planted;
pub use corelog_node::{End, Remains};
pub use corelog_wire::kafka::ErrorCode;
pub use messages::{
    Acknowledgement, Acks, Fetch, FetchPart, Fetched, Leader, Metadata, Partition, Produce,
    Producer, Refusal, ShareFetch, ShareMember, Transactional,
};
pub use mirror::{MirrorCommands, Switch, SwitchOutput};
pub use node::{DIR, SimNode, Stage, on};
pub use terminal::{Command, Terminal};
