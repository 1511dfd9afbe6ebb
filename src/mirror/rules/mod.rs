//! The mirror's decisions about fetched batches and topic settings. They use no I/O and no clock,
//! so the simulator applies the same rules.

mod gaps;
mod history;
pub(crate) mod settings;
mod stop;
#[cfg(test)]
#[path = "rules_test.rs"]
mod tests;

pub use corelog_client::{PartitionProducer, RawFetched};
pub use gaps::{Compaction, Plan, Position, plan, plan_last_gap};
pub(crate) use gaps::{PART_OVERHEAD_BYTES, cut_to_fit, is_overtaken};
pub use history::{compare, compared_offset, first_header, reported_stop};
pub(crate) use settings::{SETTINGS, effective};
pub use stop::Stop;
