//! Runs a node: from its configuration to serving cores, and on to a clean shutdown.
//!
//! The housekeeping thread supervises startup, watches the heartbeats, serves HTTP and handles
//! signals. It never touches a core's state: the cores and the supervisor communicate over
//! channels. Once it serves HTTP, other threads do all its file I/O.
//!
//! Start reading at `server.rs`, which the simulator runs too. `process.rs` has the parts that only
//! a real host needs. A module uses only those before it in this order: `data_dir`, `config`,
//! `host`, `membership`, `security`, `metrics`, `cores`, `certificates`, `offline`.
//!
//! A disk that hangs stops neither `/live` nor signals, because the housekeeping thread waits for
//! no file I/O.

// `println!` and `eprintln!` panic on a closed pipe, and a panic ends the process.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod banner;
mod certificates;
mod config;
mod cores;
mod data_dir;
mod disk_space;
mod error;
mod exit_reason;
mod host;
mod logins;
mod membership;
mod metrics;
mod metrics_listener;
mod monitoring;
mod offline;
mod preflight;
mod process;
mod registry_listener;
mod security;
mod server;
mod text_check;

pub use config::{
    CoreChoice, ExplainedSetting, LatencyChoice, NativeListen, NodeSettings, PeerName,
    SETTING_KEYS, SettingFlags, SettingKey, SettingsLoader, explain,
};
pub use corelog_admin::registry::run_if_schema_worker;
pub use corelog_cluster::FEATURE_LEVEL_MIN;
pub use corelog_peers::PeerTlsStage;
pub use cores::metrics::metric_descriptions;
pub use cores::stages::CoreStats;
pub use data_dir::original::FileIdentity;
pub use error::Error;
pub use exit_reason::ExitReason;
pub use host::listen_names::{NamesResolved, wait_for_names};
pub use host::machine::{CoreMain, CoreStartHook, Machine, MachineResources};
pub use host::sandbox::sandbox_hint;
#[cfg(debug_assertions)]
pub use membership::planted;
pub use membership::reclamation::reclaim;
pub use membership::split_brain::dismiss;
pub use offline::log_tools;
pub use offline::recovery::{RecoveryReport, recover};
pub use preflight::{check_configuration, check_start};
pub use process::serve;
pub use security::{
    AuthorityFingerprints, EnableProgress, ListedToken, NodeSecurityReport, RotationStep,
    SecurityClient, SecurityStatus, TOKEN_USES_MAX, init_security_dir, load_authority,
    stored_feature_level,
};
pub use server::Server;
pub use text_check::{check_jaas_passwords, check_secret_files};
