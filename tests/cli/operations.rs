//! The commands that change settings, move partitions, cordon nodes and elect leaders.

use serde_json::json;

use super::failover::{until_healthy, until_it_may_stop};
use super::formation::cluster;
use super::until::{until_json, until_output};
use super::*;

/// Runs command lines against the brokers at an address.
pub(super) struct Operator<'a>(pub(super) &'a str);

impl Operator<'_> {
    /// Asserts a command's exit code, and that it prints `text` to either output.
    #[track_caller]
    pub(super) fn check(&self, line: &str, expected_code: i32, text: &str) {
        let (code, out, error) = run(self.0, &words(line), "");
        let output = out + &error;
        assert!(code == expected_code && output.contains(text), "{line}: {code}: {output}");
    }

    /// Repeats a command until it passes [`Operator::check`].
    #[track_caller]
    pub(super) fn until(&self, line: &str, expected_code: i32, text: &str) {
        until_output(self.0, &words(line), |(code, out, error)| {
            *code == expected_code && (out.contains(text) || error.contains(text))
        });
    }

    #[track_caller]
    pub(super) fn json(&self, line: &str) -> Value {
        until::json(self.0, &words(line))
    }

    /// Waits until partition 0 of topic `t` has these replicas, and nothing moves.
    #[track_caller]
    fn until_replicas(&self, replicas: &[i64]) {
        until_json(self.0, &words("topic describe t"), |topics| {
            topics[0]["partitions"][0]["replicas"] == json!(replicas)
        });
        self.until("cluster partitions move-status", 0, "no partition moves");
    }
}

#[test]
fn broker_settings_are_set_with_units_and_unset() {
    let broker = Broker::start();
    let cli = Operator(&broker.address);
    let config = |line: &str, text| cli.check(&format!("cluster config {line}"), 0, text);
    let is_listed = |line| cli.json(line).to_string().contains("\"log.roll.ms\"");

    config("set log.roll.ms 3d --dry", "Could set");
    assert!(!is_listed("cluster config list"));
    assert!(is_listed("cluster config list --all"));
    assert!(is_listed("cluster config list --filter ^log.*ms$"));
    assert!(!is_listed("cluster config list --all --filter bytes"));

    config("set log.roll.ms 3d", "log.roll.ms=259200000 for all nodes");
    assert_eq!(broker.run(&words("cluster config get log.roll.ms"), "").1, "259200000\n");
    config("list", "DYNAMIC_DEFAULT_BROKER_CONFIG");
    config("set log.retention.bytes -1", "=-1 ");
    config("set log.roll.ms=1h leader.replication.throttled.rate=5MB/s", "rate=5000000 ");

    config("set log.roll.ms=2h --node 1", "for node 1");
    config("set log.roll.ms=3h", "node 1 has log.roll.ms=7200000");
    config("unset log.roll.ms --node 1", "Unset");
    config("unset log.roll.ms --dry", "Could unset");
    assert_eq!(cli.json("cluster config get log.roll.ms")[0]["value"], "10800000");
    assert_eq!(cli.json("cluster config unset log.roll.ms")[0]["status"], "OK");
    assert!(!is_listed("cluster config list"));
    config("unset log.roll.ms", "log.roll.ms is already unset for all nodes");
    config("unset log.roll.ms --node 1 --dry", "is already unset for node 1");
}

#[test]
fn invalid_operations_name_the_remedy() {
    let broker = Broker::start();
    let cli = Operator(&broker.address);
    cli.check("topic create t -p 1", 0, "");

    for (line, code, text) in [
        ("config get log_retention_ms", 2, "mean log.retention.ms?"),
        ("config unset retention.ms", 2, "mean log.retention.ms?"),
        ("config set broker.log.roll.ms 1h", 2, "mean log.roll.ms?"),
        ("config set log.roll.ms", 2, "KEY VALUE"),
        ("config set log.roll.ms 6M", 2, "6min or 180d"),
        ("config set log.roll.ms soon --dry", 1, "soon"),
        ("config set num.partitions 3", 1, "and restart"),
        ("config set log.roll.hours 3", 1, "log.roll.ms instead"),
        ("config set cores 3", 2, "restart the node"),
        ("config set log.level debug", 2, "cluster log-level"),
        ("config set log.retention.ms 7 --dry", 0, "keep 7 ms"),
        ("config unset log.retention.ms --dry", 0, "may be less"),
        ("config list --node 9", 1, "no node 9"),
        ("cordon 9", 1, "no node 9"),
        ("partitions move t -p 0", 2, "0:1,2,3"),
        ("partitions move t -p 0:1-0", 2, "only ids"),
        ("partitions move t -p 0:1,1", 2, "twice"),
        ("partitions move t -p 0:1 -p 0:1", 2, "twice"),
        ("partitions move -p 0:1", 2, "name the topic"),
        ("partitions move t -p 0:9", 1, "no node 9"),
        ("partitions move t -p 7:1", 2, "partition 7"),
        ("partitions move-cancel -p 0", 2, "TOPIC"),
        ("partitions move-cancel none", 1, "topic list"),
        ("partitions elect t -p 7", 2, "no partition 7"),
        ("partitions elect --unclean", 2, "TOPIC"),
        ("partitions throttle 0", 2, "or off"),
        ("partitions throttle 50M", 2, "50MB or 50MiB"),
    ] {
        cli.check(&format!("cluster {line}"), code, text);
    }
}

#[test]
fn a_throttle_holds_a_move_back_until_it_is_turned_off() {
    let (nodes, _, _) = cluster(3);
    let address = nodes[0].kafka();
    let cli = Operator(&address);
    let partitions =
        |line: &str, code, text| cli.until(&format!("cluster partitions {line}"), code, text);
    until_healthy(&address);
    cli.check("topic create t other -p 1 -r 1", 0, "");
    partitions("move -p t/0:1 -p other/0:3", 0, "");
    cli.until_replicas(&[1]);
    let records = format!("{}\n", "x".repeat(999)).repeat(8_000);
    assert_eq!(run(&address, &words("produce t -q"), &records).0, 0);

    partitions("throttle 1kB --dry", 0, "to 1kB/s");
    partitions("throttle", 0, "1     off");
    partitions("throttle 1GiB --node 2", 0, "2     1GiB/s  1GiB/s");
    partitions("throttle 1kB/s", 0, "2     1kB/s  1kB/s");
    partitions("move t -p 0:2 --dry", 0, "Would move");
    assert_eq!(cli.json("cluster partitions move-status"), json!([]));

    // The move would take hours. Each status samples it for a second.
    partitions("move t -p 0:2", 0, "from 1 to 2");
    partitions("move-status t", 0, "t:0");
    partitions("move-cancel", 2, "--no-confirm");
    partitions("move-cancel --dry", 0, "Would cancel");
    partitions("move-cancel other", 0, "no partition moves");
    partitions("move-cancel --node 3", 0, "no partition moves");
    let moves = cli.json("cluster partitions move-status t -p 0");
    assert!(moves[0]["bytes_left"].as_u64() > Some(2_000_000), "{moves}");

    for cancel in ["move-cancel t -p 0", "move-cancel --no-confirm"] {
        partitions(cancel, 0, "stays where it was");
        cli.until_replicas(&[1]);
        partitions("move t -p 0:2", 0, "from 1 to 2");
    }

    partitions("throttle off", 0, "2     off");
    cli.until_replicas(&[2]);
    assert!(until::until_success(&address, &words("consume t -e")) == records);

    for side in ["leader", "follower"] {
        cli.check(&format!("topic alter t -s {side}.replication.throttled.replicas=0:1"), 0, "");
    }
    partitions("throttle 1MB --dry", 0, "these topics list: t.");
}

#[test]
fn nodes_are_cordoned_and_leaders_elected_also_while_a_node_is_down() {
    let (mut nodes, _, _) = cluster(3);
    nodes.sort_by_key(|node| node.identity().1);
    let address = nodes[0].kafka();
    let cli = Operator(&address);
    let cluster = |line: &str, code, text| cli.until(&format!("cluster {line}"), code, text);
    until_healthy(&address);

    cluster("config set min.insync.replicas 1 --node 2", 0, "without --node");
    cluster("config unset min.insync.replicas --node 2", 0, "");
    cluster("cordon 3 --dry", 0, "Could cordon");
    cli.check("topic create wide -p 1 -r 3", 0, "");
    assert_eq!(cli.json("cluster cordon 3")["cordoned"], true);
    cluster("config get cordoned.log.dirs", 0, "node 3 has cordoned.log.dirs=*");
    cluster("info", 0, "CORDONED\n3\n");
    assert_eq!(cli.json("cluster info")["brokers"][0]["cordoned"], false);
    cli.check("topic create t -p 1 -r 1", 0, "");
    cluster("partitions move t -p 0:3 --dry", 1, "uncordon 3");
    cluster("partitions move t -p 0:3", 1, "cordoned");
    let by_name = format!("cordoned.log.dirs={}", nodes[2].data().display());
    cluster(&format!("config set {by_name} --node 3"), 0, "Set");
    cli.until("cluster config get cordoned.log.dirs", 0, &by_name);
    cluster("partitions move t -p 0:3 --dry", 1, "uncordon 3");
    cluster("uncordon 3", 0, "not cordoned");

    cluster("partitions move t -p 0:1,3", 2, "--force");
    cluster("partitions move wide -p 0:3,2,1", 0, "");
    cluster("partitions elect wide -p 0", 0, "");
    cluster("partitions elect wide --dry", 0, "already");
    cluster("partitions move t -p 0:1", 0, "");
    cli.until_replicas(&[1]);
    until_it_may_stop(&address, "3");
    cluster("partitions move t -p 0:1,3 --force", 0, "survives no failure");
    cli.until_replicas(&[1, 3]);
    assert_eq!(run(&address, &words("produce t"), "kept\n").0, 0);

    nodes[2].kill();
    cluster("info", 0, "lost");
    cluster("partitions elect wide --dry", 1, "node 3 is out of sync");
    cluster("partitions elect wide", 1, "PREFERRED_LEADER_NOT_AVAILABLE");
    cluster("partitions move wide -p 0:1,3 --force --dry", 1, "no quorum");
    cluster("partitions move wide -p 0:1,3 --force", 1, "no quorum");
    cluster("cordon 3", 0, "is cordoned");
    cluster("config set log.roll.ms 1h", 0, "node 3 can't be reached");

    cluster("partitions elect t --unclean --lost 3 --dry", 0, "Would force");
    cluster("partitions elect t --unclean --dry", 1, "pass --lost 3");
    cluster("recover", 0, "--lost 3");
    cluster("partitions elect t --unclean", 1, "pass --lost 3");
    cluster("partitions elect t --unclean --lost 3", 0, "no record is lost");
    cli.until("consume t -n 1", 0, "kept");
}

#[test]
fn an_unclean_election_does_not_choose_the_empty_target_of_a_move() {
    let (mut nodes, _, _) = cluster(3);
    nodes.sort_by_key(|node| node.identity().1);
    let address = nodes[0].kafka();
    let cli = Operator(&address);
    let cluster = |line: &str, code, text| cli.until(&format!("cluster {line}"), code, text);
    until_healthy(&address);
    cli.check("topic create t -p 1 -r 1", 0, "");
    cluster("partitions move t -p 0:3", 0, "");
    cli.until_replicas(&[3]);
    assert_eq!(run(&address, &words("produce t"), "only on 3\n").0, 0);

    nodes[2].kill();
    cluster("recover", 0, "no replica is left");
    cluster("partitions move t -p 0:1", 0, "from 3 to 1");
    cluster("recover", 0, "no replica with records is left");
    for flag in [" --dry", ""] {
        let elect = format!("cluster partitions elect t --unclean --lost 3{flag}");
        cli.check(&elect, 1, "it would start empty");
    }

    cluster("recover --lost 3", 0, "have leaders again");
    assert_eq!(run(&address, &words("produce t"), "new\n").0, 0);
    cli.until("consume t -n 1", 0, "new");
}

#[test]
fn a_dry_unclean_election_needs_the_controller_quorum() {
    let (mut nodes, _, _) = cluster(3);
    nodes.sort_by_key(|node| node.identity().1);
    let address = nodes[0].kafka();
    let cli = Operator(&address);
    until_healthy(&address);
    cli.check("topic create t -p 1 -r 3", 0, "");
    assert_eq!(run(&address, &words("produce t"), "a\n").0, 0);

    nodes[1].kill();
    nodes[2].kill();

    cli.until("cluster health", 1, "the controller quorum is lost");
    cli.until("cluster recover", 0, "t:0");
    let elect = "cluster partitions elect t --unclean --lost 2,3 --dry";
    cli.until(elect, 1, "partition 0: the controller quorum is lost");
}

#[test]
fn a_dry_trim_of_a_compacted_topic_is_refused_like_a_real_one() {
    let broker = Broker::start();
    let cli = Operator(&broker.address);
    cli.check("topic create t -p 1 -c cleanup.policy=compact", 0, "");
    cli.check("topic trim t -o end", 1, "POLICY_VIOLATION");
    cli.check("topic trim t -o end", 1, "cleanup.policy lacks 'delete'");
    cli.check("topic trim t -o end --dry", 1, "cleanup.policy=compact");

    cli.check("topic alter t -s cleanup.policy=compact,delete", 0, "");
    cli.check("topic trim t -o end --dry", 0, "would be deleted");
}
