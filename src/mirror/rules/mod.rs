//! The mirror's decisions about fetched batches and topic settings. They use no I/O and no clock,
//! so the simulator applies the same rules.

mod gaps;
mod history;
pub(crate) mod settings;
mod stop;
#[cfg(test)]
#[path = "rules_test.rs"]
mod tests;

pub use corelog_client::{PartitionProducer, RawPartitionData};
pub use gaps::{AppendPlan, CompactionPolicy, MirrorPosition, plan_append, plan_last_gap};
pub(crate) use gaps::{PART_OVERHEAD_BYTES, cut_before_loss, cut_to_fit, is_overtaken};
pub use history::{
    check_same_batch, first_header, is_in_offset_jump, last_mirrored_offset, reported_stop,
};
pub(crate) use settings::{MIRRORED_SETTINGS, normalize_settings};
pub use stop::StopReason;
