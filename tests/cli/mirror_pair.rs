//! Which topics belong to a pair of clusters, and which settings they have after a switch.

use super::mirror_setup::{ClusterPair, MirrorProcess, committed_records, run_ok};
use super::tier_restore::LocalBucket;
use super::until::{WAIT_MAX, until_json, until_output};
use super::*;

#[track_caller]
fn must(broker: &Broker, line: &str) {
    run_ok(broker, &words(line), "a\n");
}

/// Runs a mirror command that needs the source, checks its exit code, and gives all it prints.
#[track_caller]
fn command(pair: &ClusterPair, line: &str, expected_code: i32) -> String {
    let arguments =
        [&["mirror"], &words(line)[..], &["--source", &pair.source_properties]].concat();
    let (code, out, error) = pair.destination.run(&arguments, "");
    assert_eq!(code, expected_code, "{line}: {out}{error}");
    out + &error
}

#[track_caller]
fn assert_refused(pair: &ClusterPair, line: &str, expected: &str) {
    let said = command(pair, line, 1);
    assert!(said.contains(expected), "{said}");
}

#[track_caller]
fn until_said(broker: &Broker, line: &str, expected: &str) {
    until_output(&broker.address, &words(line), |(_, out, error)| {
        out.contains(expected) || error.contains(expected)
    });
}

fn has_setting(described: &Value, setting: &str) -> bool {
    let (key, value) = setting.split_once('=').unwrap();
    let mut configs = described[0]["configs"].as_array().into_iter().flatten();
    configs.any(|config| config["key"] == key && config["value"] == value)
}

#[track_caller]
fn until_setting(broker: &Broker, setting: &str) {
    until_json(&broker.address, &words("topic describe t"), |all| has_setting(all, setting));
}

#[track_caller]
fn assert_settings(broker: &Broker, settings: &str) {
    let described = until_json(&broker.address, &words("topic describe t"), |_| true);
    for setting in words(settings) {
        assert!(has_setting(&described, setting), "{setting}: {described}");
    }
}

/// Mirrors `t*`. The topic `t` has one record, and a retention of an hour.
fn mirrored() -> (ClusterPair, MirrorProcess) {
    let pair = ClusterPair::start();
    must(&pair.source, "topic create t -p 1 -c retention.ms=3600000 -c durability=written");
    must(&pair.source, "produce t");
    let mirror = pair.start_mirror(&["--topics", "t*"]);
    pair.until_caught_up("t");
    (pair, mirror)
}

#[test]
fn both_switches_carry_the_last_settings_over_and_end_the_safeguards() {
    let (pair, _mirror) = mirrored();

    must(&pair.source, "topic alter t -s cleanup.policy=compact -s compression.type=zstd");
    until_said(&pair.destination, "mirror status", "cleanup.policy of topic 't'");

    must(&pair.source, "topic alter t -s retention.ms=-1");
    let said = command(&pair, "promote t --reverse", 0);
    assert!(said.contains("durability of topic 't'"), "{said}");
    for broker in [&pair.destination, &pair.source] {
        assert_settings(
            broker,
            "retention.ms=-1 cleanup.policy=compact compression.type=zstd durability=disk",
        );
    }

    must(&pair.destination, "topic alter t -s cleanup.policy=delete -s retention.ms=7200000");
    command(&pair, "failback t", 0);
    assert_settings(&pair.source, "cleanup.policy=delete retention.ms=7200000");
}

#[test]
fn a_safeguard_outlasts_a_failover_and_never_goes_back() {
    let (pair, _mirror) = mirrored();
    must(&pair.source, "topic alter t -s retention.ms=1800000");
    // The difference is known from the metadata and from the comparison, in either order.
    for expected in ["A planned switch sets", "A failover takes the value"] {
        until_said(&pair.destination, "mirror failover t --dry-run", expected);
    }

    // This change follows only after the mirror has stored the source's retention.
    must(&pair.source, "topic alter t -s max.message.bytes=1500000");
    until_setting(&pair.destination, "max.message.bytes=1500000");

    must(&pair.destination, "mirror failover t");
    until_said(&pair.destination, "mirror status", "still '3600000'");

    command(&pair, "promote t --reverse", 0);
    must(&pair.destination, "topic alter t -s max.message.bytes=2000000");
    until_setting(&pair.source, "max.message.bytes=2000000");

    let said = command(&pair, "failback t", 0);
    assert!(said.contains("still '3600000'"), "{said}");
    assert_settings(&pair.source, "retention.ms=1800000");
}

#[test]
fn a_retention_that_an_operator_has_set_on_a_mirror_is_given_up_only_on_request() {
    let (pair, _mirror) = mirrored();
    must(&pair.source, "topic alter t -s max.message.bytes=2000000");
    until_setting(&pair.destination, "max.message.bytes=2000000");
    must(&pair.destination, "topic alter t -s retention.ms=-1");
    assert_refused(&pair, "promote t", "first set '-1' at the source");
    command(&pair, "promote t --accept settings", 0);
    assert_settings(&pair.destination, "retention.ms=3600000");
}

#[test]
fn a_deleted_topic_is_mirrored_again_only_on_request() {
    let (pair, mirror) = mirrored();
    must(&pair.destination, "topic delete t");
    until_said(&pair.destination, "mirror status", "corelog mirror include t");
    command(&pair, "include t", 0);
    pair.until_caught_up("t");

    command(&pair, "promote t", 0);
    drop(mirror);
    must(&pair.destination, "topic delete t");
    let mirror = pair.start_mirror(&["--topics", "t*"]);
    mirror.until_logged("promoted and then deleted");
    assert_ne!(pair.destination.run(&words("topic describe t"), "").0, 0);
}

#[test]
fn a_name_that_is_taken_is_a_finding_until_it_is_excluded() {
    let (pair, _mirror) = mirrored();
    must(&pair.destination, "topic create taken");
    must(&pair.source, "topic create taken");

    let finding = "topic 'taken' is not mirrored: the destination has an ordinary topic";
    for line in ["cluster health", "mirror status", "mirror failover t* --dry-run"] {
        until_said(&pair.destination, line, finding);
    }
    assert_refused(&pair, "promote t*", finding);
    assert!(command(&pair, "promote t --dry-run", 0).contains(finding));

    for wrong in ["t", "x*", "a/b"] {
        assert_ne!(pair.destination.run(&["mirror", "exclude", wrong], "").0, 0);
    }

    must(&pair.destination, "mirror exclude taken");
    until_output(&pair.destination.address, &words("cluster health"), |(_, out, _)| {
        !out.contains(finding)
    });
    command(&pair, "promote t*", 0);
}

#[test]
fn a_new_topic_of_the_new_primary_blocks_the_failback_until_it_has_a_mirror() {
    let (pair, _mirror) = mirrored();
    command(&pair, "promote t* --reverse", 0);

    must(&pair.destination, "topic create two -p 1");
    must(&pair.destination, "produce two");
    assert_refused(&pair, "failback t*", "topic 'two' is not mirrored");
    until_said(&pair.destination, "cluster health", "topic 'two' is not mirrored");

    command(&pair, "include two", 0);
    command(&pair, "promote two --reverse", 0);
    pair.until_caught_up("two");

    command(&pair, "failback t*", 0);
    assert_eq!(committed_records(&pair.source, "two"), ["0/0 a"]);
}

#[test]
fn a_topic_that_gets_its_mirror_during_a_switch_is_named() {
    let (pair, _mirror) = mirrored();

    let out = tempfile::NamedTempFile::new().unwrap();
    let until_printed = |expected: &str| {
        let deadline = Instant::now() + WAIT_MAX;
        while !fs::read_to_string(out.path()).unwrap().contains(expected) {
            assert!(Instant::now() < deadline, "{expected}");
            poll_pause();
        }
    };

    // Without a fence, the command waits 5 s after its plan.
    let promotion = ChildGuard::spawn(
        Command::new(BINARY)
            .args(words("mirror promote t* --yes --no-fence --accept topics --timeout 600s"))
            .args(["--source", &pair.source_properties, "-b", &pair.destination.address])
            .stdout(out.reopen().unwrap()),
    );
    until_printed("will become writable");

    promotion.signal("STOP");
    must(&pair.source, "topic create two -p 1");
    pair.until_caught_up("two");
    promotion.signal("CONT");
    until_printed("topic 'two' is newer than the plan");
}

#[test]
fn a_group_does_not_move_without_its_changelog() {
    let (pair, _mirror) = mirrored();
    must(&pair.source, "topic create shop-counts-changelog -p 1");
    must(&pair.source, "group seek shop --to end --topics t");

    let finding = "topic 'shop-counts-changelog' belongs to group 'shop', and is not mirrored";
    assert_refused(&pair, "promote t", finding);
    until_said(&pair.destination, "mirror status", finding);

    let _second = pair.start_mirror(&["--topics", "shop-*"]);
    pair.until_caught_up("shop-counts-changelog");
    assert_refused(&pair, "promote t", "this switch leaves it out");
    command(&pair, "promote t shop-*", 0);
}

#[test]
fn the_variables_of_the_service_are_read_as_people_write_them() {
    let pair = ClusterPair::start();
    must(&pair.source, "topic create orders-eu payments -p 1");

    let log = tempfile::NamedTempFile::new().unwrap();
    let _service = ChildGuard::spawn(
        Command::new(BINARY)
            .args(["mirror", "run", "--source", &pair.source_properties])
            .args(["-b", &pair.destination.address])
            .env("CORELOG_MIRROR_TOPICS", "orders-*, payments,")
            .env("CORELOG_MIRROR_RATE", "50MB/s")
            .env("CORELOG_MIRROR_FOLLOW_DELETE", "true")
            .stderr(log.reopen().unwrap()),
    );

    pair.until_caught_up("orders-eu");
    pair.until_caught_up("payments");
    let said = fs::read_to_string(log.path()).unwrap();
    assert!(said.contains("did you mean CORELOG_MIRROR_FOLLOW_DELETES?"), "{said}");
}

#[test]
fn tiering_in_one_cluster_is_a_difference_and_a_raised_retention_is_logged() {
    let bucket = LocalBucket::start();
    let pair = ClusterPair::new(bucket.start_broker("source"), Broker::start());
    must(&pair.source, "topic create t -p 1 -c retention.ms=1d");
    let mirror = pair.start_mirror(&["--topics", "t"]);
    pair.until_caught_up("t");

    must(&pair.source, "topic alter t -s remote.storage.enable=true -s retention.ms=90d");
    let difference = "is tiered at the source, but not at the destination";
    until_said(&pair.destination, "mirror status", difference);
    mirror.until_logged("at the destination, where it is not tiered");
    for line in ["promote t --reverse", "failback t --dry-run"] {
        let output = command(&pair, line, 0);
        assert!(output.contains(difference), "{output}");
    }
}

#[test]
fn a_mirror_follows_no_validation_and_its_records_are_not_validated() {
    let with_registry =
        || Broker::start_with(&["-s", &format!("registry.listen={}", free_address())]);
    let pair = ClusterPair::new(with_registry(), with_registry());
    must(&pair.source, "topic create t -p 1");
    let _mirror = pair.start_mirror(&["--topics", "t"]);
    pair.until_caught_up("t");

    for (cluster, part) in [(&pair.source, "key"), (&pair.destination, "value")] {
        let line = format!("topic alter t -s confluent.{part}.schema.validation=true");
        until::until_success(&cluster.address, &words(&line));
    }
    assert_eq!(pair.source.run(&["produce", "t"], "text\n").0, 0);
    until_said(&pair.destination, "consume t -e", "text");

    let difference = "validates schemas differently: it has confluent.key.schema.validation=true";
    let output = command(&pair, "promote t", 0);
    assert!(output.contains(difference), "{output}");
}

#[test]
fn tiering_at_the_standby_of_a_compacted_topic_stops_a_switch_before_the_fence() {
    let bucket = LocalBucket::start();
    let pair = ClusterPair::new(Broker::start(), bucket.start_broker("standby"));
    must(&pair.source, "topic create t -p 1");
    let _mirror = pair.start_mirror(&["--topics", "t"]);
    pair.until_caught_up("t");
    must(&pair.destination, "topic alter t -s remote.storage.enable=true");
    must(&pair.source, "topic alter t -s cleanup.policy=compact");

    assert_refused(&pair, "promote t --dry-run", "a tiered topic can't follow");
    command(&pair, "promote t --accept settings", 0);
}
