//! A host's disk: files and names, of which only what is flushed is durable. No time passes here;
//! latencies are the runtime's.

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
pub(crate) use device::broken;
pub use device::{Disk, DiskFaults, Site};
pub(crate) use image::Data;
pub use profile::DiskProfile;
pub use snapshot::{Snapshot, StoredFile};
pub(crate) use tree::Inode;
