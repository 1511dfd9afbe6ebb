//! `corelog tune`: compares a host with the table in `tuning/settings.toml`, changes what deviates, and takes that back.
//!
//! It reads and writes files below a root folder and does nothing else: it runs no program and asks no broker. So
//! tests give it a made-up `/sys` and `/proc`. It changes only what the kernel forgets at a reboot, and never anything
//! that decides whether a flush reaches the disk.
//!
//! `host` reads the machine, `layout` divides its CPUs, `probes` judge each setting, and `changes` writes. The former
//! values are in `former`.

mod changes;
mod cpus;
mod error;
mod finding;
mod former;
mod host;
mod layout;
mod probes;
mod table;
mod value;

#[cfg(test)]
mod unit_tests;

pub use changes::{Applied, Effect, Outcome, Undone, apply, undo};
pub use error::{Error, Kind};
pub use finding::{Finding, Verdict};
pub use host::Host;
pub use layout::Cores;
pub use probes::{Broker, Survey, dropped_flushes, survey};
pub use table::{Selection, Setting};
