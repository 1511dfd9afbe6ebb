//! Nothing is deleted by metadata that is old, or by one wrong clock.

use corelog_workload::cluster::{
    CleanupKind, CompactionWaitEnd, DeletionHazard, check_deletion_permits,
    compaction_beside_a_short_absence, compaction_without_a_replica,
};

#[test]
fn replicas_that_are_cut_off_from_the_metadata_delete_nothing() {
    check_deletion_permits(0, DeletionHazard::CutOff(CleanupKind::Retention));
    check_deletion_permits(1, DeletionHazard::CutOff(CleanupKind::Compaction));
}

#[test]
fn replicas_that_start_before_the_controller_quorum_delete_nothing() {
    check_deletion_permits(0, DeletionHazard::EarlyStart(CleanupKind::Retention));
    check_deletion_permits(1, DeletionHazard::EarlyStart(CleanupKind::Compaction));
}

#[test]
fn compaction_waits_for_an_absent_replica_only_while_there_is_time_and_room() {
    compaction_without_a_replica(0, CompactionWaitEnd::Timeout);
    compaction_without_a_replica(0, CompactionWaitEnd::TimeoutAfterElection);
    compaction_without_a_replica(1, CompactionWaitEnd::LowDiskSpace);
}

#[test]
fn compaction_does_not_pass_a_replica_that_was_just_in_sync() {
    compaction_beside_a_short_absence(0);
}

#[test]
fn one_clock_that_is_ahead_ages_no_record() {
    check_deletion_permits(0, DeletionHazard::ClockAhead);
}
