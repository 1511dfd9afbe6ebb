//! Nodes whose machines lose or change their addresses, in network namespaces.

use corelog_faults::report_skipped;

use super::*;

const SCENARIOS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/package/addresses.py");

/// Runs a scenario in its own namespaces. Its nodes end with it.
fn check(scenario: &str) {
    let isolated = || {
        let mut command = Command::new("unshare");
        command.args(["--net", "--pid", "--kill-child", "--mount-proc"]);
        command
    };

    let probe = isolated().args(["ip", "link"]).output();
    if !probe.is_ok_and(|probe| probe.status.success()) {
        return report_skipped("a change of address", "needs root and iproute2");
    }

    let dir = scratch_dir();
    let mut command = isolated();
    command.args(["python3", "-B", SCENARIOS, scenario, BINARY]);
    command.arg(dir.path()).env_remove("CORELOG_REWRITE");

    let output = command.output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{error}");
}

#[test]
fn all_listeners_follow_their_host_name_to_a_new_address() {
    check("named");
}

#[test]
fn a_lost_address_is_reported_until_it_returns() {
    check("fixed");
}

#[test]
fn a_node_restarts_itself_after_its_program_was_replaced() {
    check("upgraded");
}

#[test]
fn a_start_without_the_address_blames_no_other_program() {
    check("absent");
}
