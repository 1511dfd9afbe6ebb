//! The command line, with one file per subcommand. All commands connect to a broker as any client
//! does, so most work with any Kafka cluster. The binary adds the commands that run on the node
//! itself, such as `serve` and `log`: this crate never depends on the broker, and is built beside
//! it.
//!
//! Each kind of value has one parser: `datetime` (points in time), `quantity` (durations, sizes),
//! `offsets`, `selection` (topics, partitions), `address`, and `input_encoding`. Output is escaped
//! by `terminal`, because names come from clients.

// `println!` and `eprintln!` panic on a closed pipe, which ends the process.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod acl;
mod acl_enforcement;
mod acl_scope;
mod address;
mod arguments;
mod bench;
mod bench_load;
mod cluster;
mod common;
mod completions;
mod consume;
mod credentials;
mod datetime;
mod deliveries;
mod drain;
mod drain_stage;
mod findings;
mod generate;
mod group;
mod group_consumer;
mod group_details;
mod group_lags;
mod health;
mod hints;
mod input;
mod input_encoding;
mod json;
mod keyboard;
mod listing;
mod log_level;
mod man_pages;
mod may_stop;
mod mirror;
mod mirror_membership;
mod mirror_recovery;
mod mirror_status;
mod mirror_switch;
mod moves;
mod names;
mod offsets;
mod owner;
mod produce;
mod quantity;
mod quota;
mod recover;
mod reference;
mod screen;
mod selection;
mod stall_reporter;
mod stdout_writer;
mod stop_signals;
mod template;
mod terminal;
mod tier;
mod tier_give_up;
mod tier_restore;
mod tier_restore_output;
mod tier_status;
mod tier_verify;
mod timestamps;
mod top;
mod top_text;
mod topic;
mod topic_bucket_preview;
mod topic_details;
mod topic_list;
mod topic_trim;
mod txn;
mod upgrade;
mod user;
mod user_settings;

pub use arguments::{LocalCommand, run};
pub use common::{
    CommandError, EXIT_PARTIAL, EXIT_UNREACHABLE, OutputFormat, print, print_json,
    run as run_command,
};
pub use corelog_bench::{HostLatency, measure_host_latencies};
pub use owner::FileOwner;
pub use terminal::{format_table, pluralize};
pub use tier_restore::format_restore_advice;
