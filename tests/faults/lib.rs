//! Injects faults into real broker processes, and checks that acknowledged records can be read
//! back.
//!
//! A scenario starts the binary, and runs producers and consumers that record a history. It injects
//! one kind of fault, heals it, and reads everything. Then the history is checked for the anomalies
//! that `docs/internals/testing.md` lists.
//!
//! A scenario owns its data directory, its ports and the processes that it started. It never
//! inspects the broker's memory. It shares only the client and the record format with the code
//! under test.

mod anomaly;
mod broker;
mod cluster;
mod event;
mod findings/*>event_checker*/;
mod frames;
mod fuse;
mod history;
#[cfg(test)]
mod history_test;
mod host;
mod image;
mod judge/*>corruption*/;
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
mod stream/*>bulk_stream*/;
mod traffic;
mod transactor;
mod value;
mod writer;

pub use anomaly::{Anomalies, Anomaly, AnomalyKind};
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
