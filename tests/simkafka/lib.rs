//! The product in the simulator: a node that starts from its command line, a client's connection to it, and the client
//! of the commands. It decides nothing: workloads say what is asked, and judge the answers.
//!
//! This is a crate of its own because of the build time. Generic and `async` code is compiled in the crate that uses it,
//! and test builds optimise `workload`. So what a workload calls here returns a [`Task`], and is compiled here.

mod calls;
mod commands;
mod connection;
mod messages;
mod node;

pub use commands::{command, is_healthy, may_stop};
pub use connection::{Answer, Call, Connection, Task};
#[cfg(debug_assertions)]
pub use corelog_node::planted;
pub use corelog_node::{End, Remains};
pub use corelog_wire::kafka::ErrorCode;
pub use messages::{
    Acknowledgement, Acks, Fetch, FetchPart, Fetched, Leader, Metadata, Partition, Produce,
    Producer, Refusal, ShareFetch, ShareMember, Transactional,
};
pub use node::{DIR, SimNode, Stage, on};
