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
mod cluster;
mod common;
mod completions;
mod consume;
mod credentials;
mod decoded/*>input_encoding*/;
mod drain;
mod findings;
mod generate;
mod group;
mod group_details;
mod group_lags;
mod health;
mod hints;
mod input;
mod json;
mod keyboard;
mod leaving/*>drain_stage*/;
mod listing;
mod load/*>bench_load*/;
mod log_level;
mod man_pages;
mod may_stop;
mod member/*>group_consumer*/;
mod mirror;
mod mirror_exits/*>mirror_recovery*/;
mod mirror_membership;
mod mirror_status;
mod mirror_switch;
mod moment/*>datetime*/;
mod moves;
mod output/*>stdout_writer*/;
mod owner;
mod patience/*>stall_reporter*/;
mod produce;
mod quantity;
mod quota;
mod recover;
mod reference;
mod screen;
mod selection;
mod start/*>offsets*/;
mod stop/*>stop_signals*/;
mod tally/*>deliveries*/;
mod template;
mod terminal;
mod timestamps;
mod top;
mod top_text;
mod topic;
mod topic_details;
mod topic_list;
mod topic_trim;
mod txn;
mod upgrade;
mod user;
mod user_settings;

pub use arguments::{Local, run};
pub use common::{
    EXIT_PARTIAL, EXIT_UNREACHABLE, Failure, Format, print, print_json, run as run_command,
};
pub use corelog_bench::{Latency, latencies};
pub use owner::Owner;
pub use terminal::{counted, table};
