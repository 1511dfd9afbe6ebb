//! An operator of real processes. It uses the command line, signals and the file system, as a person does.
//!
//! It owns a cluster of one to five nodes, and their directories, configuration files and backups. It never destroys
//! the last replica of a record in a topic whose history is checked. So every acknowledged record is owed to the end.

mod healing;
mod losses;
mod replicas;
mod site;
mod steps;

pub(crate) use healing::{Commands, heal};
pub(crate) use replicas::read_each_replica;
pub(crate) use site::Site;
pub(crate) use steps::Step;
