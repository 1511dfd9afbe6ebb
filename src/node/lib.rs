//! A node: from a configuration to cores that serve, and back to a clean end.
//!
//! The housekeeping thread supervises the boot, watches the heartbeats, answers HTTP and hears
//! signals. It never touches a core's state: cores and supervisor talk over channels. Once it answers
//! HTTP, it leaves all work on files to other threads.
//!
//! Start reading at `server.rs`, which the simulator runs too. `process.rs` has what only a real host does.
//! A folder uses only those before it in this order: `data_dir`, `config`, `host`,
//! `membership`, `security`, `figures`, `cores`, `certificates`, `offline`.

// They panic where nobody listens any more, and that ends the process.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod banner;
mod certificates;
mod config;
mod cores;
mod data_dir;
mod end;
mod error;
mod figures;
mod host;
mod logins;
mod membership;
mod metrics_listener;
mod offline;
mod preflight;
mod process;
mod security;
mod server;
mod service;
mod space;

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
