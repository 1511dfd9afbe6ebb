//! A node: from a configuration to cores that serve, and back to a clean end.
//!
//! The housekeeping thread conducts the boot, watches the heartbeats, answers HTTP and hears
//! signals. It never touches a core's state: cores and conductor talk over channels. Once it answers
//! HTTP, it leaves all work on files to other threads.

// They panic where nobody listens any more, and that ends the process.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod among;
mod answers;
mod belong;
mod callers;
mod checks;
mod conduct;
mod cores;
mod decision;
mod disk;
mod end;
mod facts;
mod findings;
mod foreign;
mod found;
mod founding;
mod given;
mod identity;
mod inspect;
mod latency;
mod listeners;
mod look_up;
mod member;
mod memory;
mod metrics;
mod name;
mod notify;
mod outdated;
mod own;
mod parse;
mod placement;
mod power;
mod reclaim;
mod recover;
mod recovery;
mod rejoin;
mod removal;
mod rival;
mod roll;
mod sealed;
mod serve;
mod settings;
pub mod stopped;
mod watch;
mod watchdog;
mod way;

pub use cores::Figures;
pub use end::End;
pub use given::{Explained, Given, explain};
pub use latency::LatencyChoice;
pub use name::Name;
pub use reclaim::reclaim;
pub use recover::{Remains, recover};
pub use serve::serve;
pub use settings::{CoreChoice, KEYS, Key, Native, Settings};
