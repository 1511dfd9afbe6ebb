//! Findings that follow from what a core holds anyway. They are made when somebody asks, and never stored.
//!
//! The node that is asked joins the reports of all nodes into its verdicts: healthy (`verdict`), and may stop (`stop`).

mod acls;
pub(crate) mod cluster;
mod controller;
mod disk;
pub(crate) mod drains;
pub(crate) mod outages;
pub(crate) mod own;
mod reassignments;
mod replicas;
mod settings;
mod sources;
mod stop;
mod verdict;

pub(crate) use sources::report;
pub(crate) use stop::judge_stop;
pub use stop::{StopObstacle, StopVerdict};
pub(crate) use verdict::Answers;
pub use verdict::HealthVerdict;
