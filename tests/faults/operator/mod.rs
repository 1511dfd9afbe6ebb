//! A random operator of real processes. Like a person, it uses the command line, signals and the
//! file system.
//!
//! It owns a cluster of one to five nodes, with their data directories, configuration files and
//! backups. It never destroys the last replica of a record in a topic whose history is checked. So
//! every acknowledged record must survive the whole run.

mod healing;
mod losses;
mod operated_cluster;
mod replicas;
mod steps;

pub(crate) use healing::{ManualRecovery, heal};
pub(crate) use operated_cluster::OperatedCluster;
pub(crate) use replicas::read_each_replica;
pub(crate) use steps::OperatorStep;
