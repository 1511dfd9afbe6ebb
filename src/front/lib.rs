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
pub mod kafka;
mod linger;
pub mod login;
mod named_locks;
pub mod native;
pub mod operation;
mod quota;
mod recovering;
mod sasl;
mod tls;
mod tokio_host;

pub use access::{AccessControl, AclAction, ClientIdentity, RequiredAcls, report_audit_losses};
pub use connection::{ApiId, ClientCost, ClientName, RequestMeter, RequestTime, RequestsSample};
pub use connection::{
    ClientListener, ConnectionRegistry, ListenerBudget, ListenerCounters, ListenerOptions, Reply,
    ResponseMemory, Task,
};
pub use connection::{LendingCounters, ListenerMeshEnd, build_listener_mesh};
pub use linger::linger;
pub use named_locks::NamedLocks;
pub use operation::{api_name, error_name};
pub use quota::{QuotaAccount, QuotaLedger};
pub use sasl::SaslOptions;
pub use tls::{AcceptedStream, CertificateAuth, ListenerTls, warn_unexpected_tls};
pub use tokio_host::TokioTlsHost;
