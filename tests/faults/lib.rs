//! Faults against the real process: what was acknowledged must be read back.
//!
//! A scenario starts the binary, drives it over sockets with producers and consumers that write a
//! history, injects one kind of fault, heals it, reads everything, and has the history checked by
//! the names of `docs/internals/testing.md`. It owns its data directory, its ports and the processes that
//! it started. It never looks into the broker's memory and shares no code with what it tests but
//! the client and the record format.

mod anomaly;
mod broker;
mod cluster;
mod event;
mod findings;
mod frames;
mod fuse;
mod history;
#[cfg(test)]
mod history_test;
mod host;
mod image;
mod judge;
mod load;
mod metrics;
mod mount;
mod network;
mod operator;
mod pause;
mod process;
mod run;
pub mod scenarios;
mod secured;
mod stream;
mod traffic;
mod transactor;
mod value;
mod writer;

pub use anomaly::{Anomalies, Anomaly, Name};
pub use broker::{Broker, Setup};
pub use event::{Acks, Event, Kind, Op, Place, Seen};
pub use findings::Counts;
pub use history::History;
pub use host::{binary, free_ports, is_started, say_skipped};
pub use load::{Bench, Load, STYLES, Style};
pub use network::enter;
pub use pause::{pause, poll_pause};
pub use process::{Process, Serve};
pub use run::{Outcome, Plan, Run, remove};
pub use secured::Secured;
pub use value::{bytes_of, value_of};
