//! A node's settings, read from files, variables and flags, in corelog's words and in Kafka's.
//!
//! Every source gives pairs of a name and a value. All errors are collected before any is reported, so that nobody
//! has to start the node once per wrong line.

mod authorization;
pub(crate) mod broker_configs;
mod explanation;
mod exposure;
mod file_format;
mod flags;
mod idle;
mod kafka;
mod kafka_keys;
pub(crate) mod listeners;
pub(crate) mod peer_name;
pub(crate) mod protocols;
mod quorum;
pub(crate) mod sasl;
mod sasl_keys;
mod security_dir;
pub(crate) mod settings;
mod sources;
pub(crate) mod tls;
mod values;

pub use explanation::{Explained, explain};
pub use flags::Flags;
pub use peer_name::PeerName;
pub use settings::{CoreChoice, KEYS, Key, LatencyChoice, Native, Settings};
pub use sources::Sources;
