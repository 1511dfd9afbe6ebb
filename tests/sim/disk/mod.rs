//! The simulated disk of a host: files and directories, whose changes are durable only after a
//! flush. Operations here take effect at once. The runtime adds their latency.

mod bandwidth;
mod content;
mod device;
mod image;
mod profile;
mod snapshot;
mod tree;

#[cfg(test)]
mod disk_test;

pub use bandwidth::Bandwidth;
pub(crate) use device::injected_io_error;
pub use device::{Disk, DiskCallSite, DiskFaults, ReadFault};
pub(crate) use image::WriteData;
pub use profile::DiskProfile;
pub use snapshot::{DiskSnapshot, FileSnapshot};
pub(crate) use tree::Inode;
