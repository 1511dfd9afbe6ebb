//! Each scenario, shortened; the long ones are `just hostile NAME`. Needs the binary: `BINARY`, or
//! the one that `cargo build` makes beside these tests.

use std::path::Path;

use corelog_faults::{broker_binary, free_ports, remove_dir_if_exists};
use corelog_hostile::{AttackPlan, AttackReport, RunLength, scenarios};

/// A name that starts with `tls-` runs within TLS.
fn check(name: &str, scenario: impl AsyncFnOnce(&AttackPlan) -> Result<AttackReport, String>) {
    let plan = AttackPlan {
        binary: broker_binary(),
        dir: Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("hostile-{name}")),
        port: free_ports(),
        seed: 1,
        length: RunLength::Short,
        tls: name.starts_with("tls-"),
    };

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let report = runtime.block_on(scenario(&plan)).unwrap();
    println!("{report}");
    assert!(report.is_clean(), "{report}");

    remove_dir_if_exists(&plan.dir).unwrap();
}

#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn a_flood_of_connections_is_refused() {
    check("flood", scenarios::flood);
}

#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn requests_that_never_end_are_closed() {
    check("slow-loris", scenarios::slow_loris);
}

#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn forged_lengths_and_counts_take_no_memory() {
    check("lengths", scenarios::lengths);
}

#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn frames_that_do_not_come_hold_up_nobody_for_long() {
    check("hoarders", scenarios::hoarders);
}

#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn slow_consumers_hold_up_nobody() {
    check("slow-readers", scenarios::slow_readers);
}

#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn batches_that_grow_are_refused_at_the_cap() {
    check("bombs", scenarios::bombs);
}

#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn mutants_of_requests_change_nothing_for_others() {
    check("fuzz", scenarios::fuzz);
}

#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn a_thousand_partitions_are_made_and_started_again() {
    check("partitions", scenarios::partitions);
}

#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn limits_of_the_host_are_respected() {
    check("limits", scenarios::limits);
}

#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn handshakes_hold_up_nobody() {
    check("tls-handshakes", scenarios::handshakes);
}

#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn forged_lengths_within_tls_take_no_memory() {
    check("tls-lengths", scenarios::lengths);
}

#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn slow_consumers_within_tls_hold_up_nobody() {
    check("tls-slow-readers", scenarios::slow_readers);
}

#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn slow_senders_make_no_fast_client_wait() {
    check("slow-senders", scenarios::slow_senders);
}

#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn slow_senders_within_tls_make_no_fast_client_wait() {
    check("tls-slow-senders", scenarios::slow_senders);
}

#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn slow_consumers_make_no_fast_client_wait() {
    check("slow-consumers", scenarios::slow_consumers);
}

#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn slow_consumers_within_tls_make_no_fast_client_wait() {
    check("tls-slow-consumers", scenarios::slow_consumers);
}

#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn last_requests_take_effect() {
    check("early-closers", scenarios::early_closers);
}

#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn last_requests_within_tls_take_effect() {
    check("tls-early-closers", scenarios::early_closers);
}
