//! Nothing is deleted by metadata that is old, or by one wrong clock.

use corelog_workload::cluster::{Cleanup, Delusion, permits};

#[test]
fn replicas_that_are_cut_off_from_the_metadata_delete_nothing() {
    permits(0, Delusion::CutOff(Cleanup::Retention));
    permits(1, Delusion::CutOff(Cleanup::Compaction));
}

#[test]
fn replicas_that_start_before_the_controller_quorum_delete_nothing() {
    permits(0, Delusion::EarlyStart(Cleanup::Retention));
    permits(1, Delusion::EarlyStart(Cleanup::Compaction));
}

#[test]
fn one_clock_that_is_ahead_ages_no_record() {
    permits(0, Delusion::Clock);
}
