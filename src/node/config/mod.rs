//! The node's settings, read from files, environment variables and flags, under corelog's names or
//! Kafka's.
//!
//! Every source yields pairs of a name and a value. All errors are collected and reported together,
//! so that an operator doesn't have to start the node once per invalid line.

mod authorization;
pub(crate) mod broker_configs;
mod explanation;
mod exposure;
mod file_format;
mod flags;
mod format_mismatch;
mod ignored;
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
mod tier;
pub(crate) mod tls;
mod values;

pub use explanation::{ExplainedSetting, explain};
pub use flags::SettingFlags;
pub use peer_name::PeerName;
pub use settings::{
    CoreChoice, LatencyChoice, NativeListen, NodeSettings, SETTING_KEYS, SettingKey,
};
pub use sources::SettingsLoader;
