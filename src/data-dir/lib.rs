//! The node's own files in the data directory: its identity, the members of its cluster, and the
//! assignment of journals to cores.
//!
//! The logs belong to `corelog-log`. Nothing here opens a socket.

// `println!` and `eprintln!` panic on a closed pipe, and a panic ends the process.
#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod blocking;
pub mod checksummed_json;
pub mod empty_topic_dirs;
pub mod identity;
pub mod kafka_dir;
pub mod member;
pub mod original;
pub mod permissions;
pub mod placement;
pub mod power_loss;
pub mod removal;
pub mod testing;
