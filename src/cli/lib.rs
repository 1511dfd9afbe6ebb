//! The command line, with one file per subcommand. All commands speak to a broker as any client does, so most work
//! with any Kafka cluster. The binary adds the commands that run on the node itself, such as `serve` and `log`: this
//! crate never depends on the broker, and is built beside it.
//!
//! Each kind of value has one reader: `moment` (points in time), `quantity` (lengths of time, sizes), `start`
//! (offsets), `selection` (topics, partitions), `address`, and `decoded` (the encoding of input). Output goes through
//! `terminal`, because names come from clients.

// They panic where nobody listens any more, and that ends the process.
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
mod decoded;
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
mod leaving;
mod listing;
mod load;
mod log_level;
mod man_pages;
mod may_stop;
mod member;
mod mirror;
mod mirror_exits;
mod mirror_membership;
mod mirror_status;
mod mirror_switch;
mod moment;
mod moves;
mod output;
mod owner;
mod patience;
mod produce;
mod quantity;
mod quota;
mod recover;
mod reference;
mod screen;
mod selection;
mod start;
mod stop;
mod tally;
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
