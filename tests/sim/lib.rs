//! The simulator: whole nodes in one thread, with simulated time, disks and network.
//!
//! [`Sim`] is a world of hosts. Each host has cores, and each core is a [`Runtime`](corelog_rt::Runtime)
//! of `rt`, so that the rooms above run here as they run on a machine. One seed decides every
//! choice (which task runs, how long an operation takes, what a crash leaves behind), so a seed
//! replays a failure identically; [`Sim::trace_hash`] tells two runs apart.
//!
//! Nothing here is used by a broker, and nothing here depends on how fast the machine is.
//!
//! # Fault model
//! **Process crash** ([`Host::kill`]): tasks vanish at an await. Completed operations of files and
//! folders stay; each one in flight happens wholly, in part, or not at all.
//!
//! **Power loss** ([`Host::power_loss`]): as above, and of what was completed only this stays for
//! certain:
//! - bytes of a `commit` that returned Ok, and a file length that covers them;
//! - everything written to a file, and its length, before a `sync_data` or `sync_all` began that
//!   returned Ok;
//! - names in a folder that were made, changed or removed before a `sync_dir` of that folder
//!   began that returned Ok. A rename between two folders is one change: flushing either keeps it.
//!
//! Every other write is kept whole, dropped, cut short, or torn: each 512-byte sector is the new or
//! the old one. Writes to different places are lost independently, so a later one may survive
//! an earlier one. A flush of one file keeps nothing of another. Changes of a file's length
//! survive as a prefix; a length that survives without its bytes reads as zeros. Changes of names
//! survive as a prefix in each folder, independent of other folders and of the files' bytes. This
//! is weaker than ext4 with ordered data, which commits changes of names in one global order.
//!
//! **Order** ([`Disk::held`]): a test may hold up the files of one folder, so that later writes to
//! other files are durable first.
//!
//! **Errors** ([`DiskFaults`]): a failed write may have changed any of its sectors. After a failed
//! flush, what it should have kept is durable or not for good: a later flush that succeeds does
//! not bring it back (the kernel has marked the pages clean). **Full disk**: a write or a resize that
//! needs space fails and changes nothing. **Bit flips** change what is read and what is durable.
//!
//! **A person at the disk**: files are deleted ([`Disk::delete`]), the disk is replaced by an empty one,
//! or a [`Snapshot`] is put back.
//!
//! **Network** ([`Links`]): messages between hosts are dropped, duplicated, delayed and thereby
//! reordered; a pair of hosts may be cut in one direction or both. Streams are TCP: bytes arrive
//! in order or not at all. While a link is cut, a kernel sends again ever more seldom, and connecting
//! waits. Each connection has the pace of its link ([`Links::slow`]). [`Sim::reset_streams`] breaks
//! connections. A killed process closes its own; a machine that loses its power does not, and the
//! other end notices nothing until it has sent something and that machine runs again.
//!
//! **Names** ([`NameServer`]): a name gets other addresses, or no look-up succeeds for a while.
//!
//! **Clocks**: the monotonic clock of all hosts is one; wall clocks can be set apart.
//! **Pauses**: a core, or a whole host, stands still for a while ([`Host::pause`]).

mod disk;
mod executor;
mod file;
mod host;
mod links;
mod listener;
mod names;
mod pipe;
mod request;
mod runtime;
mod seed_report;
mod stream;
mod time;
mod watch;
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

pub use disk::{Bandwidth, Disk, DiskFaults, DiskProfile, Site, Snapshot, StoredFile};
pub use executor::Sim;
pub use host::Host;
pub use links::{Links, Weather};
pub use names::NameServer;
pub use runtime::Simulated;
pub use watch::{Removal, Whereabouts};
pub use world::Options;
