//! Runs a node: from its configuration to serving cores, and on to a clean shutdown.
//!
//! The housekeeping thread supervises startup, watches the heartbeats, serves HTTP and handles
//! signals. It never touches a core's state: the cores and the supervisor communicate over
//! channels. Once it serves HTTP, other threads do all its file I/O.
//!
//! Start reading at `server.rs`, which the simulator runs too. `process.rs` has the parts that only
//! a real host needs. `cores` has the stages of each core, and `certificates` and `logins` prepare
//! the listeners. `offline` opens the data directory of a stopped node.
//!
//! What a start decides belongs to the crates below: `corelog-data-dir`, `corelog-config`,
//! `corelog-host`, `corelog-membership` and `corelog-enrolment`.
//!
//! A disk that hangs stops neither `/live` nor signals, because the housekeeping thread waits for
//! no file I/O.

// `println!` and `eprintln!` panic on a closed pipe, and a panic ends the process.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod banner;
mod certificates;
mod cores;
mod disk_space;
mod logins;
mod metrics_listener;
mod monitoring;
mod offline;
mod preflight;
mod process;
mod registry_listener;
mod server;
mod text_check;

pub use corelog_cluster::FEATURE_LEVEL_MIN;
pub use corelog_peers::PeerTlsStage;
pub use corelog_registry::run_if_schema_worker;
pub use cores::metrics::metric_descriptions;
pub use cores::stages::CoreStats;
pub use offline::log_tools;
pub use offline::recovery::{RecoveryReport, recover};
pub use preflight::{check_configuration, check_start};
pub use process::serve;
pub use server::Server;
pub use text_check::{check_jaas_passwords, check_secret_files};
