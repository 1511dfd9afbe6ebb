//! The command line: one file a subcommand. All speak to a broker as any client does, and so work
//! with any Kafka cluster. What is done on the node itself, `serve` and `log`, the program brings: so
//! this room knows no broker, and is built beside it.

// They panic where nobody listens any more, and that ends the process.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod arguments;
mod bench;
mod cluster;
mod common;
mod completions;
mod consume;
mod drain;
mod findings;
mod group;
mod health;
mod input;
mod json;
mod leaving;
mod listing;
mod load;
mod may_stop;
mod member;
mod moves;
mod output;
mod patience;
mod produce;
mod recover;
mod start;
mod stop;
mod tally;
mod template;
mod timestamps;
mod topic;
mod topic_details;
mod txn;
mod upgrade;

pub use arguments::{Local, run};
pub use common::{Failure, Format, print, print_json, run as run_command, table};
