//! The public methods of [`Log`](crate::Log), by subject.
//!
//! Each method states its contract. It answers from memory, or passes the work to the type that
//! owns it. No other folder calls these methods. Those that the log's own tasks need too, such as
//! `flush`, are in `state/handle.rs` with `events` and `close`.

mod groups;
mod open;
mod read;
mod repair;
mod retention;
mod snapshots;
mod status;
mod write;
