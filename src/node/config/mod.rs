//! What a node is told, put together from files, variables and flags, in corelog's words and in Kafka's.
//!
//! Every source gives pairs of a name and a value. All that is wrong with them is found before any of it
//! is told, so that nobody has to start the node once for each line.

mod explain;
mod kafka;
mod kafka_keys;
mod kind;
mod properties;
mod quorum;
mod sources;
mod text;

pub use explain::{Explained, explain};
pub use sources::Given;
