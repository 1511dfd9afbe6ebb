//! The limit on the work of one step.
//!
//! A step holds its core, and a coordinator has no clock. So a step that has many items to handle
//! counts its work, and leaves the rest to the next tick once it has reached the limit. One unit is
//! about 100 ns of CPU time.

/// The work after which a step starts no further item.
pub(crate) const STEP_WORK_MAX: usize = 10_000;
/// The work of encoding a record, or of looking up and rescheduling an item that has a timer.
pub(crate) const ITEM_WORK: usize = 10;
