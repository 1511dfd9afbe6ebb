//! Runs hostile clients against a real broker process. Other clients must still be served, and
//! memory must stay bounded.
//!
//! A scenario starts the binary, and attacks it while a healthy client writes and reads. Then it
//! checks three things: the healthy client's latency, the memory and file descriptors of the
//! process, and whether the broker still works and shuts down cleanly.
//!
//! A scenario owns its data directory, its ports and the processes that it started. It observes the
//! broker only through its sockets, its log and `/proc`.
//!
//! The healthy client produces a record, fetches it and requests metadata every 2 ms.

mod clients;
mod healthy;
mod http;
mod loopback;
mod plan;
mod process;
mod report;
mod request;
pub mod scenarios;
mod socket;
mod testbed;
mod tls;

pub use healthy::{ClientStats, HealthyClient, LatencySamples};
pub use http::http_get;
pub use plan::{AttackPlan, RunLength};
pub use process::{MemoryUsage, ProcessMonitor};
pub use report::AttackReport;
pub use socket::RawConnection;
pub use testbed::Testbed;
