//! The periodic work of a replica: retention, compaction, and the expiry of producers.
//!
//! A round also repeats what the other parts had to postpone. Retention and compaction never
//! delete a record without a [`DeletionPermit`].

mod deletion;
mod log_start_delay;
mod round;
mod schedule;
mod write_times;

pub(crate) use deletion::{DeletionPermit, DeletionPlan};
pub(crate) use log_start_delay::{LOG_START_WAIT, LogStartBounds, LogStartDelay};
#[cfg(test)]
pub(super) use round::MaintenanceRound;
pub(super) use round::MaintenanceState;
pub(crate) use schedule::MaintenanceSchedule;
