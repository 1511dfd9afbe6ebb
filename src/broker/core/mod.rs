//! One core's part of the broker: its loops, the messages between it and other cores, and the work
//! that waits for the disk.

mod aside;
mod begin;
mod checkpoints;
pub(crate) mod controller;
pub(crate) mod copies;
// A core of the machine, as everywhere else.
#[allow(clippy::module_inception)]
mod core;
#[cfg(test)]
mod core_test;
mod feed;
mod follow;
pub(crate) mod health;
mod history;
pub(crate) mod inspect;
mod jobs;
mod kept;
pub(crate) mod layout;
mod leaders;
mod leave;
mod load;
mod markers;
mod mend;
mod moves;
mod pace;
pub(crate) mod peers;
mod pending;
mod permit;
mod removal;
#[cfg(test)]
mod replaced_test;
mod rescue;
mod scatter;
mod start;
mod steps;
mod survive;
mod tasks;
#[cfg(test)]
mod testing;
mod timeouts;
mod window;

pub use checkpoints::aside_files;
pub(crate) use core::Core;
pub(crate) use leave::hand_over;
pub use peers::{NoPeers, Peers, Traffic};
pub(crate) use permit::wait_for_permit;
pub(crate) use scatter::{ANSWER_MAX, led_elsewhere, route, scatter, spread, write_markers};
pub use start::{Lanes, Opened, Setup, lanes};
