//! The health checks: they derive findings from a core's state on request, and never store them.
//!
//! `corelog-metrics` defines findings and hints, in `diagnosis/`. Here each file checks one
//! subject, and declares its kinds of finding. `sources` runs a core's checks, `cluster` those of
//! the whole cluster, and `summaries` merges the findings into lines. The checks of tiered storage
//! are in `core/tier/findings/`.
//!
//! The node that handles a request combines the reports of all nodes. From them it decides whether
//! the cluster is healthy (`verdict`), and whether a node may stop (`stop`).

mod acls;
pub(crate) mod cluster;
mod controller;
mod disk;
pub(crate) mod local_groups;
mod machines;
pub(crate) mod outages;
pub(crate) mod placement;
mod reassignments;
mod recoveries;
mod replicas;
mod settings;
mod sources;
mod stop;
mod summaries;
mod throttles;
mod transactions;
mod verdict;

pub(crate) use disk::describe_trim;
pub(crate) use sources::core_findings;
pub(crate) use stop::check_may_stop;
pub use stop::{StopObstacle, StopVerdict};
pub use summaries::hide_topics;
pub(crate) use summaries::{merge_summaries, merge_summaries_by, report_findings};
pub use verdict::HealthVerdict;
pub(crate) use verdict::NodeReports;
