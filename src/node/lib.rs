//! Runs a node: from its configuration to serving cores, and on to a clean shutdown.
//!
//! The housekeeping thread supervises startup, watches the heartbeats, serves HTTP and handles
//! signals. It never touches a core's state: the cores and the supervisor communicate over
//! channels. Once it serves HTTP, other threads do all its file I/O.
//!
//! Start reading at `server.rs`, which the simulator runs too. `process.rs` has the parts that only
//! a real host needs. A module uses only those before it in this order: `data_dir`, `config`,
//! `host`, `membership`, `security`, `metrics`, `cores`, `certificates`, `offline`.

// `println!` and `eprintln!` panic on a closed pipe, and a panic ends the process.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod banner;
mod certificates;
mod config;
mod cores;
mod data_dir;
mod end/*>exit_reason*/;
mod error;
mod figures/*>metrics*/;
mod host;
mod logins;
mod membership;
mod metrics_listener;
mod offline;
mod preflight;
mod process;
mod security;
mod server;
mod service/*>monitoring*/;
mod space/*>disk_space*/;

pub use config::{
    CoreChoice, Explained, Flags, KEYS, Key, LatencyChoice, Native, PeerName, Settings, Sources,
    explain,
};
pub use corelog_cluster::LEVEL_OF_JOIN_TOKENS;
pub use corelog_peers::Stage;
pub use cores::metrics::metrics;
pub use cores::stages::CoreStats;
pub use end::End;
pub use error::Error;
pub use host::listen_names::{Names, wait_for_names};
pub use host::machine::{CoreMain, Machine, OnStart, Resources};
pub use host::sandbox::sandbox_hint;
#[cfg(debug_assertions)]
pub use membership::planted;
pub use membership::reclamation::reclaim;
pub use membership::split_brain::dismiss;
pub use offline::log_tools;
pub use offline::recovery::{Remains, recover};
pub use preflight::check_start;
pub use process::serve;
pub use security::{
    Authorities, Enabled, ListedToken, NodeReport, Operator, Rotation, Status, USES_MAX, authority,
    init, stored_level,
};
pub use server::Server;
