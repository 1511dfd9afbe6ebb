//! The node's settings, read from files, environment variables and flags, under corelog's names or
//! Kafka's.
//!
//! Every source yields pairs of a name and a value. All errors are collected and reported together,
//! so that an operator doesn't have to start the node once per invalid line.
//!
//! Start reading at `sources.rs`. `keys.rs` lists the settings. Nothing here starts any
//! part of a node.

// `println!` and `eprintln!` panic on a closed pipe, and a panic ends the process.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod authorization;
mod broker_configs;
mod explanation;
mod exposure;
mod file_format;
mod flags;
mod format_mismatch;
mod ignored;
mod kafka;
mod kafka_keys;
mod listeners;
mod peer_name;
mod protocols;
mod quorum;
mod sasl;
mod sasl_keys;
mod security_dir;
mod settings;
mod sources;
mod tier;
mod tls;
mod values;

pub use broker_configs::{auto_creates_topics_by_default, build_static_config};
pub use explanation::{ExplainedSetting, explain};
pub use flags::SettingFlags;
pub use listeners::{HostPort, format_advertised};
pub use peer_name::{
    PeerName, UNRESOLVED_PREFIX, format_peer_names, needs_name_server, normalize_lookup,
    parse_peer_names, prefer_non_loopback,
};
pub use protocols::{
    Endpoint, HTTP_LISTENER_NAME, ListenerKind, NATIVE_LISTENER_NAME, REGISTRY_LISTENER_NAME,
};
pub use sasl::OAuthSettings;
pub use settings::{
    CoreChoice, DEFAULT_KAFKA_PORT, LatencyChoice, NativeListen, NodeSettings, SETTING_KEYS,
    SettingKey,
};
pub use sources::SettingsLoader;
pub use tls::{TlsConfig, TlsListeners};
