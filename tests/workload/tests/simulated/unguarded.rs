//! A few seeds of the workload without guards. The example `sim` runs many more.

use corelog_history::excuses::Excuse;
use corelog_history::excuses::ExcuseCounts;
use corelog_sim::watch_seed;
use corelog_workload::cluster::{
    FeederMode, LimitScript, MirrorCounts, TierCounts, UnguardedOutcome, UnguardedScript, mirrored,
    unguarded, unguarded_script,
};
use corelog_workload::run_seeds;

#[test]
fn nothing_that_is_owed_is_destroyed() {
    let (runs, failures) =
        run_seeds("unguarded", 0..20, 1, |seed| ExcuseCounts::of_run(|| unguarded(seed)));
    assert_eq!(failures, []);

    let mut excuses = ExcuseCounts::default();
    let mut reports = Vec::new();
    for (seed, (report, counts)) in runs {
        excuses.add(&counts);
        reports.push((seed, report));
    }
    // Each of these turns off a check that most seeds must get.
    for excuse in [
        Excuse::UndetectedRestore,
        Excuse::RestoredSingleNode,
        Excuse::RecoveryWithoutJump,
        Excuse::CorruptQuorum,
        Excuse::WrongClocks,
    ] {
        assert!(excuses.usage(excuse.name()).applied <= 6, "{excuses}");
    }

    let ends_with = |ending| reports.iter().any(|(_, report)| report.outcome == ending);
    assert!(ends_with(UnguardedOutcome::Healed) && ends_with(UnguardedOutcome::Recovered));
    // A checker that excuses most records would find nothing.
    let acknowledged: u64 = reports.iter().map(|(_, report)| report.acknowledged).sum();
    let owed: u64 = reports.iter().map(|(_, report)| report.owed).sum();
    assert!(2 * owed > acknowledged, "{owed} of {acknowledged} are owed");
    assert_tiering_is_exercised(reports.iter().filter_map(|(_, report)| report.tier));
}

/// Asserts that each activity of tiered storage occurs in some seed.
fn assert_tiering_is_exercised(seeds: impl Iterator<Item = TierCounts>) {
    let seeds = Vec::from_iter(seeds);
    let activities: [fn(&TierCounts) -> u64; 6] = [
        |did| did.uploads,
        |did| did.local_drops,
        |did| did.bucket_reads,
        |did| did.deletions,
        |did| did.boundary_reads,
        |did| did.restored_records,
    ];

    for count in activities {
        assert!(seeds.iter().any(|did| count(did) > 0), "{seeds:?}");
    }
}

fn check_seed(seed: u64) {
    let (_, failures) = run_seeds("unguarded", seed..seed + 1, 1, unguarded);
    assert_eq!(failures, []);
}

#[test]
fn a_recovery_from_a_deposed_leader_has_the_first_attempt_of_a_record() {
    check_seed(1047);
}

#[test]
fn a_recovery_from_a_deposed_leader_acknowledges_a_retry_at_a_lost_offset() {
    check_seed(1_799_490_000_706);
}

#[test]
fn health_names_the_replica_that_refuses_two_leaders() {
    check_seed(1155);
}

#[test]
fn log_recover_keeps_a_segment_that_has_lost_its_map_and_its_journal() {
    check_seed(1_799_490_000_567);
}

#[test]
fn a_node_says_that_the_flush_of_a_compacted_map_has_failed() {
    check_seed(1_799_490_000_098);
}

#[test]
fn a_seed_replays() {
    watch_seed("unguarded", || assert_eq!(unguarded(1), unguarded(1)));
}

#[test]
fn a_seed_with_a_bucket_replays() {
    let run = || watch_seed("unguarded", || unguarded(2));
    let report = run();
    assert!(report.tier.is_some());
    assert_eq!(run(), report);
}

#[test]
fn a_mirror_has_one_history_of_its_source_and_then_its_own_records() {
    let (reports, failures) =
        run_seeds("mirror", 0..9, 1, |seed| mirrored(seed, FeederMode::StopOnDivergence));
    assert_eq!(failures, []);

    let occurs =
        |count: fn(&MirrorCounts) -> u64| reports.iter().any(|(_, (_, did))| count(did) > 0);
    assert!(occurs(|did| did.fillers) && occurs(|did| did.stops), "{reports:?}");
    assert!(occurs(|did| did.reused_ids) && occurs(|did| did.failbacks), "{reports:?}");
    assert!(occurs(|did| did.checked_records), "{reports:?}");
    assert_tiering_is_exercised(reports.iter().filter_map(|(_, (report, _))| report.tier));
}

#[test]
fn a_recovery_commits_no_aborted_record() {
    let (_, failures) =
        run_seeds("unguarded", 0..3, 1, |seed| unguarded_script(seed, UnguardedScript::Recovery));
    assert_eq!(failures, []);
}

/// Asserts that a script fails in one of a few seeds with a bucket, and names this anomaly.
fn check_found(script: UnguardedScript, anomaly: &str) {
    for seed in [2, 5, 8, 11] {
        if let Err(panic) = std::panic::catch_unwind(|| unguarded_script(seed, script)) {
            let message = panic.downcast::<String>().unwrap();
            let (violations, _steps) = message.split_once("\n\n").unwrap();
            assert!(violations.contains(anomaly), "{message}");
            return;
        }
    }

    panic!("{script:?} passes");
}

#[test]
fn a_recovery_that_keeps_the_offsets_is_found() {
    check_found(UnguardedScript::RecoveryKeepsOffsets, "resumed: a group skips");
}

#[test]
#[cfg(debug_assertions)]
fn a_skip_in_the_bucket_after_a_recovery_is_found() {
    use corelog_log::planted::{PlantedBug, enable_bug};

    let plant = || enable_bug(PlantedBug::SkipsDownloadedBatch);
    check_found(UnguardedScript::RecoveryThen(plant), "rewound:");
}

#[test]
fn a_lost_commit_after_a_recovery_is_found() {
    check_found(UnguardedScript::RecoveryAbortsLaterCommits, "for read_committed");
}

#[test]
fn an_exit_beside_a_flipped_bit_is_found() {
    check_found(UnguardedScript::FlippedBitFailsStart, "exits: node 0");
}

#[test]
fn the_loss_of_an_old_written_record_after_a_power_loss_is_found() {
    check_found(UnguardedScript::PowerLossTakesOldRecords, "records of written at offsets 0 to");
}

/// Runs seeds of a script until one needs the excuse. Each of them must pass.
fn check_limit(script: LimitScript, excuse: Excuse) {
    let is_needed = (0..8).any(|seed| {
        let ((), counts) = ExcuseCounts::of_run(|| script.run(seed));
        counts.usage(excuse.name()).needed > 0
    });
    assert!(is_needed, "{script:?} doesn't need {excuse:?}");
}

#[test]
fn limit_of_commits_in_a_second_cluster() {
    check_limit(LimitScript::CommitInSecondCluster, Excuse::SecondCluster);
}

#[test]
fn limit_of_a_restore_whose_witness_has_a_new_disk() {
    check_limit(LimitScript::RestoreBeforeReplacement, Excuse::UndetectedRestore);
}

#[test]
fn limit_of_a_node_that_joins_a_restored_one() {
    check_limit(LimitScript::JoinRestoredNode, Excuse::JoinedAfterBackup);
}

#[test]
fn limit_of_a_wrong_clock_without_a_stored_time() {
    check_limit(LimitScript::StartWithWrongClock, Excuse::WrongClocks);
}

#[test]
fn limit_of_writes_to_a_deleted_segment() {
    check_limit(LimitScript::WriteToDeletedSegment, Excuse::UnlinkedSegment);
}

#[test]
fn limit_of_a_single_node_without_its_journal() {
    check_limit(LimitScript::StartWithoutJournal, Excuse::CorruptMetadata);
}

#[test]
fn limit_of_a_coordinator_without_its_segments() {
    check_limit(LimitScript::LoseTransactionState, Excuse::ForgottenTransaction);
}

#[test]
fn limit_of_a_move_to_a_corrupt_replica() {
    check_limit(LimitScript::MoveToCorruptReplica, Excuse::LostOnMoveTarget);
}

#[test]
fn a_node_that_has_missed_a_recovery_reuses_no_offset() {
    let (_, failures) = run_seeds("unguarded", 0..2, 1, |seed| LimitScript::RecoverTwice.run(seed));
    assert_eq!(failures, []);
}

#[test]
fn a_backup_from_before_a_recovery_reuses_no_offset() {
    let run = |seed| LimitScript::RecoverFromBackup.run(seed);
    let (_, failures) = run_seeds("unguarded", 0..2, 1, run);
    assert_eq!(failures, []);
}

#[test]
fn limit_of_corrupt_objects_that_show_one_after_the_other() {
    check_limit(LimitScript::CorruptObjectsBesideDeadNode, Excuse::LostObject);
}

#[test]
fn limit_of_a_replacement_beside_a_dead_node() {
    check_limit(LimitScript::ReplaceBesideDeadNode, Excuse::ReplacementWaits);
}

#[test]
fn limit_of_a_recovery_from_a_full_replica() {
    check_limit(LimitScript::RecoverFullReplica, Excuse::RecoveredFullReplica);
}

#[test]
fn limit_of_a_loss_without_room_for_markers() {
    check_limit(LimitScript::LoseObjectInTransactions, Excuse::TrimForLostObject);
}

#[test]
fn limit_of_a_cache_with_abandoned_downloads() {
    check_limit(LimitScript::AbandonDownloads, Excuse::FullTierCache);
}

#[test]
fn a_topic_that_was_left_compacted_is_uploaded_before_its_restore() {
    LimitScript::UploadAfterCompaction.run(0);
}

#[test]
fn rows_from_a_snapshot_reach_all_replicas_after_a_recovery() {
    for seed in 0..2 {
        LimitScript::RecoverFromSnapshot.run(seed);
    }
}
