//! A few seeds of the workload without guards. The example `sim` runs many more.

use corelog_workload::cluster::{Ending, unguarded};
use corelog_workload::seeds;

#[test]
fn nothing_that_is_owed_is_destroyed() {
    let (reports, failures) = seeds("unguarded", 0..20, 1, unguarded);
    assert_eq!(failures, []);
    let ends_with = |ending| reports.iter().any(|(_, report)| report.ending == ending);
    assert!(ends_with(Ending::Healed) && ends_with(Ending::Recovered));
    // A checker that excuses most records would find nothing.
    let acknowledged: u64 = reports.iter().map(|(_, report)| report.acknowledged).sum();
    let owed: u64 = reports.iter().map(|(_, report)| report.owed).sum();
    assert!(2 * owed > acknowledged, "{owed} of {acknowledged} are owed");
}

#[test]
fn a_seed_replays() {
    assert_eq!(unguarded(1), unguarded(1));
}
