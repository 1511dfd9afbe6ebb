//! The public methods of [`Log`](crate::Log), by subject.
//!
//! Each method states its contract. It works in memory, or passes the work to the type that owns
//! it. No other module of this crate calls these methods. Methods that the log's own tasks also
//! need, such as `flush`, are in `state/handle.rs` with `events` and `close`.

mod groups;
mod open;
mod read;
mod repair;
mod retention;
mod snapshots;
mod status;
mod write;
