//! The listeners: what comes in from sockets and goes out again. A listener never imports another.
//!
//! [`kafka`] speaks Kafka's protocol on every core, [`native`] corelog's own. A listener translates: it
//! knows no disk, no Raft and no partition, only the broker's operations. What is no protocol's own
//! is beside them: connections, and what is asked of a broker.
//!
//! The administrative APIs and the HTTP listener are in `corelog-admin`, which builds on this crate.
//! Tests that need a broker are in `tests/simkafka/tests/listeners`.

mod access;
pub mod audit;
mod connection;
mod housekeeping;
pub mod kafka;
mod linger;
pub mod login;
pub mod native;
pub mod operation;
mod quota;
mod recovering;
mod sasl;
mod tls;

pub use access::{Access, Needs, Viewer, Want, report_audit_losses};
pub use connection::{ApiId, ClientCost, ClientName, Meter, RequestTime, RequestsSample};
pub use connection::{Budget, Census, Counters, Door, Options, Reply, Started, Task};
pub use housekeeping::Housekeeping;
pub use linger::linger;
pub use operation::{api_name, error_name};
pub use quota::{Account, Ledger};
pub use sasl::Sasl;
pub use tls::{Accepted, ClientNames, ListenerTls, note_unexpected_tls};
