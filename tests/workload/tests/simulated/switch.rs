//! A few seeds of switches between two clusters. The example `sim` runs many more.

use corelog_workload::cluster::{SwitchCounts, switches};
use corelog_workload::run_seeds;

#[test]
fn a_switch_changes_only_what_it_names() {
    let (reports, failures) = run_seeds("switch", 0..20, 1, switches);
    assert_eq!(failures, []);
    let occurs = |count: fn(SwitchCounts) -> u32| {
        reports.iter().any(|(_, report)| count(report.commands) > 0)
    };
    assert!(occurs(|counts| counts.promotions), "{reports:?}");
    assert!(occurs(|counts| counts.failbacks), "{reports:?}");
    assert!(occurs(|counts| counts.failovers), "{reports:?}");
    assert!(occurs(|counts| counts.killed), "{reports:?}");
}

/// `tests/simkafka/client_process.rs` says what this requires of the mirror's code.
#[test]
fn a_seed_replays() {
    for seed in 0..3 {
        assert_eq!(switches(seed), switches(seed));
    }
}

#[test]
fn seeds_that_have_found_a_fault_pass() {
    let seeds = [20238, 20366, 20475, 20704, 30177];
    let (_, failures) = run_seeds("switch", seeds.into_iter(), 1, switches);
    assert_eq!(failures, []);
}
