//! The deterministic simulator: whole nodes in one thread, with simulated time, disks and network.
//!
//! A [`Sim`] contains hosts. Each host has cores, and each core is a
//! [`Runtime`](corelog_rt::Runtime), so the crates above `rt` run here as they do on a real
//! machine. One seed determines every choice: which task runs, how long an operation takes, and
//! what a crash leaves behind. A seed therefore replays a failure exactly. [`Sim::trace_hash`]
//! shows whether two runs were identical.
//!
//! The broker never uses this crate, and no result depends on the speed of the real machine.
//! Real time only ends a simulation that hangs: see [`watch_seed`].
//!
//! # Fault model
//! **Process crash** ([`Host::kill`]): tasks are dropped at an await. Completed operations on files
//! and directories persist. Each operation in flight takes effect fully, partly, or not at all.
//!
//! **Power loss** ([`Host::power_loss`]): like a process crash, but only these completed changes
//! are certain to survive:
//! - the bytes of a successful `commit`, and a file length that covers them;
//! - the data and length that a file had when a successful `sync_data` or `sync_all` began;
//! - the entries that a directory had when a successful `sync_dir` of it began. A rename between
//!   two directories is one change, so flushing either directory makes it durable.
//!
//! Every other write is kept, dropped, cut short, or torn: each 512-byte sector is either new or
//! old. Writes to different positions are lost independently, so a later write may survive while an
//! earlier one is lost. Flushing one file has no effect on another file.
//!
//! Changes of a file's length survive as a prefix. If a length survives without its data, the file
//! reads as zeros there. Changes of entries survive as a prefix per directory, independently of
//! other directories and of file data. This is weaker than ext4 with ordered data, which commits
//! directory changes in one global order.
//!
//! **Reordering** ([`Disk::stalled_dirs`]): a test may stall the files of one directory, so that
//! later writes to other files become durable first.
//!
//! **I/O errors** ([`DiskFaults`]): a failed write may have changed any of its sectors. A failed
//! flush makes a random part of its data durable. A later successful flush does not write the rest,
//! because the kernel has marked the pages clean.
//!
//! **Full disk**: a write that needs more space fails after writing the pages that fit. A resize
//! that needs more space fails without effect.
//!
//! **Bit flips** change both the visible and the durable bytes.
//!
//! **Operator actions**: files are deleted ([`Disk::delete`]), the disk is replaced by an empty
//! one, or a [`DiskSnapshot`] is restored.
//!
//! **Network** ([`Links`]): messages between hosts are dropped, duplicated, delayed and thereby
//! reordered. A link may be cut in one direction or both. Streams behave like TCP: bytes arrive in
//! order or not at all. While a link is cut, the sender retransmits with exponential backoff, and
//! connection attempts wait. Each connection gets the bandwidth of its link
//! ([`Links::limit_bandwidth`]), and [`Sim::reset_streams`] breaks connections.
//!
//! The connections of a killed process are closed. After a power loss they stay half open: the peer
//! notices nothing until it has sent something and the machine runs again.
//!
//! **DNS** ([`NameServer`]): a name gets other addresses, or all lookups fail for a while.
//!
//! **Clocks**: all hosts share one monotonic clock. Their wall clocks can be skewed.
//!
//! **Pauses**: a core or a whole host is suspended for a while ([`Host::pause`]).

mod disk;
mod disk_request;
mod executor;
mod exported_stream;
mod file;
mod host;
mod links;
mod listener;
mod name_server;
mod pipe;
mod runtime;
mod seed_report;
mod stream;
mod time;
mod watch;
mod watchdog;
mod work;
mod world;

#[cfg(test)]
#[expect(dead_code, reason = "one case needs real threads")]
#[path = "../../src/rt/conformance/mod.rs"]
mod conformance;
#[cfg(test)]
mod conformance_test;
#[cfg(test)]
mod crash_test;
#[cfg(test)]
mod stream_test;

pub use disk::{
    Bandwidth, Disk, DiskCallSite, DiskFaults, DiskProfile, DiskSnapshot, FileSnapshot, ReadFault,
};
pub use executor::Sim;
pub use host::Host;
pub use links::{Links, PacketFaults};
pub use name_server::NameServer;
pub use runtime::Simulated;
pub use watch::{FileRemoval, PollTracker};
pub use watchdog::watch_seed;
pub use work::HostWork;
pub use world::SimOptions;
