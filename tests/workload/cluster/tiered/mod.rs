//! The testbed for scripted scenarios of tiered storage: a cluster with a simulated bucket, tiny
//! objects and short intervals.
//!
//! Each wait and each retried request panics after [`WAIT_MAX`] of simulated time. Set
//! `CORELOG_SIM_LOG` to see the log lines of the nodes and the requests to the bucket.

mod cluster;
mod topic;

pub use cluster::{TieredCluster, TieredOptions, WAIT_MAX, run_tiered};
pub use topic::{RecordValues, TieredTopic, delivered_records};
