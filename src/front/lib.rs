//! The client listeners, which translate between the protocols and the broker's operations.
//!
//! [`kafka`] serves Kafka's protocol and [`native`] serves corelog's own, each on every core. No
//! listener imports another, and none touches the disk, Raft or a partition directly. The other
//! modules are shared by both protocols: connections, logins, authorization, quotas, and the
//! operations on the broker.
//!
//! The administrative APIs and the HTTP listener are in `corelog-admin`, which builds on this
//! crate. Tests that need a broker are in `tests/simkafka/tests/listeners`.

mod access;
pub mod audit;
mod connection;
mod housekeeping/*>tokio_host*/;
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
