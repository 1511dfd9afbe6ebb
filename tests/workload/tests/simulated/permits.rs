//! Nothing is deleted by metadata that is old, or by one wrong clock.

use corelog_workload::cluster::{
    Cleanup, Delusion, WaitEnds, compaction_without_a_replica, permits,
};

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
fn compaction_waits_for_an_absent_replica_only_while_there_is_time_and_room() {
    compaction_without_a_replica(0, WaitEnds::ByTime);
    compaction_without_a_replica(0, WaitEnds::ByTimeAfterElection);
    compaction_without_a_replica(1, WaitEnds::ByRoom);
}

#[test]
fn one_clock_that_is_ahead_ages_no_record() {
    permits(0, Delusion::Clock);
}
