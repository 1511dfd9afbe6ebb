//! A few seeds of the workload without guards. The example `sim` runs many more.

use corelog_workload::cluster::{
    FeederMode, MirrorCounts, TierCounts, UnguardedOutcome, mirrored, unguarded,
};
use corelog_workload::run_seeds;

#[test]
fn nothing_that_is_owed_is_destroyed() {
    let (reports, failures) = run_seeds("unguarded", 0..20, 1, unguarded);
    assert_eq!(failures, []);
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

#[test]
fn a_seed_replays() {
    assert_eq!(unguarded(1), unguarded(1));
}

#[test]
fn a_seed_with_a_bucket_replays() {
    let report = unguarded(2);
    assert!(report.tier.is_some());
    assert_eq!(unguarded(2), report);
}

#[test]
fn a_mirror_has_one_history_of_its_source_and_then_its_own_records() {
    let (reports, failures) = run_seeds("mirror", 0..9, 1, |seed| {
        mirrored(seed, FeederMode::StopOnDivergence)
    });
    assert_eq!(failures, []);
    let occurs =
        |count: fn(&MirrorCounts) -> u64| reports.iter().any(|(_, (_, did))| count(did) > 0);
    assert!(
        occurs(|did| did.fillers) && occurs(|did| did.stops),
        "{reports:?}"
    );
    assert!(
        occurs(|did| did.reused_ids) && occurs(|did| did.failbacks),
        "{reports:?}"
    );
    assert!(occurs(|did| did.checked_records), "{reports:?}");
    assert_tiering_is_exercised(reports.iter().filter_map(|(_, (report, _))| report.tier));
}
