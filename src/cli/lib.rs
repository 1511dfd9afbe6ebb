//! The command line. All commands connect to a broker as any client does, so most work with any
//! Kafka cluster. The binary adds the commands that run on the node itself, such as `serve` and
//! `log`: this crate never depends on the broker, and is built beside it.
//!
//! Start reading at `arguments.rs`, which dispatches to the commands. A family of commands begins
//! at `command.rs` in its folder. `txn.rs` and `quota.rs` each hold a whole family.
//!
//! | folder | job |
//! |---|---|
//! | `produce`, `consume` | write and read records |
//! | `topic`, `group` | manage topics and consumer groups |
//! | `schema` | manages the subjects of a schema registry |
//! | `cluster`, `top` | inspect and operate the nodes |
//! | `settings` | shows and changes settings, for `cluster` and `group` |
//! | `debug` | collects what a bug report needs |
//! | `mirror`, `tier` | mirror another cluster, and manage the bucket |
//! | `user`, `acl` | manage logins and permissions |
//! | `bench` | runs the benchmark |
//! | `generate` | writes monitoring configuration, completions and manuals |
//!
//! The commands share these layers. Each uses only those below it.
//!
//! | folder | job |
//! |---|---|
//! | `record_format` | records as text, by a template or as JSON |
//! | `registry` | the client of a schema registry |
//! | `connection` | the common flags, credentials, and waits for the cluster |
//! | `values` | one parser for each kind of value |
//! | `process` | the arguments, the runtime, signals, the keyboard, and the user's identity |
//! | `output` | errors with exit codes, and escaped text |

// `println!` and `eprintln!` panic on a closed pipe, which ends the process.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod acl;
mod arguments;
mod bench;
mod cluster;
mod connection;
mod consume;
mod debug;
mod generate;
mod group;
mod mirror;
mod output;
mod process;
mod produce;
mod quota;
mod record_format;
mod registry;
mod schema;
mod settings;
mod tier;
mod top;
mod topic;
mod txn;
mod user;
mod values;

pub use arguments::{LocalCommand, run};
pub use cluster::recovery_advice::{RecoveryFlags, RecoverySideEffects};
pub use connection::node_http::get_from_node;
pub use corelog_bench::{HostLatency, measure_host_latencies};
pub use output::error::{CommandError, EXIT_PARTIAL, EXIT_UNREACHABLE};
pub use output::print::{OutputFormat, print, print_json};
pub use output::terminal::{format_table, pluralize};
pub use process::owner::FileOwner;
pub use process::runtime::run as run_command;
pub use tier::restore::format_restore_advice;
