//! Fetches and other queries of a replica, and the watches of the fetches that wait for records.
//!
//! This part owns the watches. It never changes the partition, and returns a plan for each read
//! that needs the disk.

mod follower_reads;
mod reader;
mod watches;
#[cfg(test)]
mod watches_test;

pub(crate) use reader::{FetchWithAborted, LoadedSpillFiles, PartitionReadOptions, ReplicaReader};
pub(super) use watches::PartitionWatches;
