//! `mirror run` brings groups and ACLs along, and `mirror status` tells how far it is.

use corelog_base::{Offset, PartitionIndex};
use corelog_client::{
    Client, ClientOptions, ConfigChange, ConfigResource, OffsetAndMetadata, TopicPartition,
};
use serde_json::json;
use tokio::runtime::Runtime;

use super::failover::until_healthy;
use super::formation::{SINGLE_REPLICAS, cluster, cluster_with};
use super::mirror_switch::eventually;
use super::secure_node::SecureNode;
use super::until::{WAIT_MAX, until_json, until_output, until_success};
use super::*;

const STATUS: &[&str] = &["mirror", "status"];
const ISOLATION: &str = "share.isolation.level";
const ENFORCING: &[&str] = &["-s", "acl.enforce=true", "-s", "acl.super_users=User:ANONYMOUS"];

/// Starts the mirror as a systemd unit does: all options are variables.
fn service(source: &str, destination: &Broker, variables: &[(&str, &str)]) -> ChildGuard {
    let file = destination.dir.path().join("source.properties");
    fs::write(&file, format!("bootstrap.servers={source}\n")).unwrap();

    let mut command = Command::new(BINARY);
    command.args(["mirror", "run"]).env("CORELOG_BOOTSTRAP", &destination.address);
    command.env("CORELOG_MIRROR_SOURCE", file).env("CORELOG_MIRROR_TOPICS", "orders,emptied");
    ChildGuard::spawn(command.envs(variables.iter().copied()))
}

#[track_caller]
fn ok(address: &str, line: &str) -> String {
    until_success(address, &line.split(' ').collect::<Vec<_>>())
}

/// A topic of one partition, with records of 1 kB.
fn fill(address: &str, topic: &str, records: usize) {
    ok(address, &format!("topic create {topic} -p 1 --if-not-exists"));
    let lines = format!("{}\n", "x".repeat(1000)).repeat(records);
    let (code, _, error) = run(address, &["produce", topic, "-q", "-z", "none"], &lines);
    assert_eq!(code, 0, "{error}");
}

fn first(topic: &str) -> TopicPartition {
    TopicPartition::new(topic, PartitionIndex(0))
}

/// Waits until `status` says these words of the group. Gives whether it is safe to move.
#[track_caller]
fn is_safe(destination: &Broker, group: &str, words: &str) -> bool {
    let find = |status: &Value| {
        let mut groups = status["groups"].as_array()?.iter();
        let found = groups
            .find(|one| one["group"] == group && one["why"].as_str().unwrap().contains(words));
        found?["safe_to_move"].as_bool()
    };

    find(&until_json(&destination.address, STATUS, |status| find(status).is_some())).unwrap()
}

/// The committed offsets of one cluster.
struct Offsets {
    client: Client,
    runtime: Runtime,
}

impl Offsets {
    fn of(brokers: &str) -> Self {
        let runtime = Runtime::new().unwrap();
        let brokers: Vec<_> = brokers.split(',').collect();
        let options = ClientOptions { retry_for: WAIT_MAX, ..ClientOptions::default() };
        let client = runtime.block_on(Client::connect(&brokers, options)).unwrap();
        Self { client, runtime }
    }

    fn set(&self, group: &str, topic: &str, offset: i64) {
        let commits = vec![(first(topic), (Offset(offset), format!("at {offset}")))];
        let outcomes = self
            .runtime
            .block_on(self.client.commit_offsets_with_metadata(group, None, commits))
            .unwrap();
        assert!(outcomes[0].1.is_ok(), "{outcomes:?}");
    }

    /// Sets the start offset and the isolation level of the share group `queue`.
    fn set_queue(&self, start: i64, isolation: &str) {
        let starts = vec![(first("orders"), Offset(start))];
        let outcomes = self.runtime.block_on(self.client.set_share_start_offsets("queue", starts));
        outcomes.unwrap().remove(0).1.unwrap();

        let group = ConfigResource::Group("queue".to_owned());
        let changes = [ConfigChange::Set(ISOLATION.to_owned(), isolation.to_owned())];
        self.runtime.block_on(self.client.alter_configs(&group, &changes, false)).unwrap();
    }

    fn queue(&self) -> (i64, String) {
        let starts = self.runtime.block_on(self.client.share_start_offsets("queue"));
        let group = ConfigResource::Group("queue".to_owned());
        let settings = self.runtime.block_on(self.client.describe_configs(&group));
        let isolation = settings.unwrap().into_iter().find(|entry| entry.name == ISOLATION);

        (starts.unwrap()[&first("orders")].0, isolation.unwrap().value.unwrap())
    }

    /// Each group here reads one partition.
    fn get(&self, group: &str) -> Option<OffsetAndMetadata> {
        let commits = self.runtime.block_on(self.client.committed_offsets_with_metadata(group));
        commits.unwrap().into_values().next()
    }

    #[track_caller]
    fn reaches(&self, group: &str, offset: i64) {
        let deadline = Instant::now() + WAIT_MAX;
        while self.get(group) != Some((Offset(offset), format!("at {offset}"))) {
            assert!(Instant::now() < deadline, "{group}: {:?}", self.get(group));
            poll_pause();
        }
    }
}

#[test]
fn offsets_follow_and_a_group_that_has_moved_is_not_set_back() {
    let mut source = Broker::start();
    let destination = Broker::start();
    let old = Offsets::of(&source.address);
    let new = Offsets::of(&destination.address);
    fill(&source.address, "orders", 10);
    fill(&source.address, "emptied", 10);
    ok(&source.address, "topic trim emptied -o 10 -p 0");
    old.set("reset", "orders", 5);
    old.set("moved", "orders", 5);
    old.set("done", "emptied", 10);
    old.set("beyond", "emptied", 99);
    let starts = vec![(first("orders"), Offset(3))];
    old.runtime.block_on(old.client.set_share_start_offsets("queue", starts)).unwrap();
    let mut consume = Command::new(BINARY);
    consume.args(["consume", "orders", "-g", "busy", "-b", &source.address]);
    let mut member = ChildGuard::spawn(consume.stdout(Stdio::null()));

    let mut mirror = service(&source.address, &destination, &[]);
    for group in ["reset", "moved", "done", "beyond", "queue"] {
        assert!(is_safe(&destination, group, "equal"));
    }
    assert!(!is_safe(&destination, "busy", "1 member at the source"));
    new.reaches("done", 10);
    // KAFKA-12635.
    assert_eq!(new.get("beyond"), Some((Offset(10), String::new())));
    let starts = new.runtime.block_on(new.client.share_start_offsets("queue"));
    assert_eq!(starts.unwrap()[&first("orders")], Offset(3));

    // A member that leaves before its first commit leaves no group to compare.
    eventually(|| old.get("busy").is_some());
    member.stop();
    new.set("moved", "orders", 8);
    old.set("moved", "orders", 2);
    old.set("reset", "orders", 2);
    new.reaches("reset", 2);
    assert!(!is_safe(&destination, "moved", "higher at the destination"));
    assert!(is_safe(&destination, "busy", "equal"));
    assert!(mirror.stop(), "SIGTERM ends it with code 0");
    assert_eq!(new.get("moved").unwrap().0, Offset(8));

    assert!(source.stop());
    let shown = ok(&destination.address, "mirror status ord*");
    assert!(shown.contains("moved") && !shown.contains("beyond"), "{shown}");
    assert_eq!(destination.run(&["mirror", "status", "none"], "").0, 1);
}

/// KAFKA-12635.
#[test]
fn an_offset_never_lies_beyond_the_end_of_a_throttled_mirror() {
    let source = Broker::start();
    let destination = Broker::start();
    fill(&source.address, "orders", 10);
    fill(&source.address, "orders", 9990);
    Offsets::of(&source.address).set("g", "orders", 10_000);

    let _mirror = service(&source.address, &destination, &[("CORELOG_MIRROR_RATE", "20000")]);
    assert!(!is_safe(&destination, "g", "have not reached"));

    let (offset, _) = Offsets::of(&destination.address).get("g").unwrap();
    let topic = destination.json(&["topic", "describe", "orders"]);
    let end = topic[0]["partitions"][0]["high_watermark"].as_i64().unwrap();
    assert!(offset.0 <= end && end < 10_000, "{offset:?} {end}");
}

/// strimzi#5533.
#[test]
fn offsets_go_on_after_their_coordinator_is_killed() {
    let (mut nodes, _, brokers) = cluster(3);
    let destination = Broker::start();
    let old = Offsets::of(&brokers);
    let new = Offsets::of(&destination.address);

    fill(&brokers, "orders", 10);
    old.set("g", "orders", 3);
    until_healthy(&brokers);

    let _mirror = service(&brokers, &destination, &[]);
    new.reaches("g", 3);

    let id = old.runtime.block_on(old.client.group_coordinator("g")).unwrap();
    let coordinator = nodes.iter_mut().find(|node| node.identity().1 == i64::from(id.0));
    coordinator.unwrap().kill();

    old.set("g", "orders", 7);
    new.reaches("g", 7);
}

#[test]
fn acls_follow_and_missing_users_are_named() {
    let source = Broker::start_with(ENFORCING);
    let destination = Broker::start_with(ENFORCING);
    let old = &source.address;
    let new = &destination.address;

    fill(old, "orders", 1);
    ok(old, "user create billing");
    ok(old, "acl allow billing --read orders");
    ok(new, "acl allow local --operation read --topic orders");

    let _mirror = service(old, &destination, &[("CORELOG_MIRROR_ACLS", "true")]);
    let status = until_json(new, STATUS, |status| status["missing_users"] == json!(["billing"]));
    let extra = "allow User:local read on literal topic orders from *";
    assert_eq!(status["extra_acls"], json!([extra]));
    assert!(ok(new, "acl list").contains("billing"));

    ok(old, "acl revoke billing --all");
    until_output(new, &["acl", "list"], |(_, out, _)| {
        out.contains("local") && !out.contains("billing")
    });
}

#[test]
fn a_wrong_address_password_or_acl_is_named() {
    let source = SecureNode::start(&[]);
    let destination = Broker::start();
    source.run_ok("topic create orders");
    let password = source.create_user("mirror");
    let settings = fs::read_to_string(source.path("mirror.java")).unwrap();

    let fails = |settings: &str, code, words: &[&str]| {
        fs::write(source.path("old.properties"), settings).unwrap();
        let line = format!(
            "mirror run --source old.properties --topics orders --acls -b {}",
            destination.address
        );
        source.assert_fails(&line, code, words);
    };

    let nobody = free_address();
    fails("", 2, &["the source", "add bootstrap.servers"]);
    fails(&format!("bootstrap.servers={nobody}"), 3, &["the source", &nobody, "old.properties"]);
    fails(&settings.replace(&password, "wrong"), 1, &["the source", "password", "old.properties"]);

    source.run_ok("acl allow mirror --operation read,describe-configs --topic orders");
    fails(&settings, 1, &["source", "AUTHORIZATION_FAILED"]);
}

/// Runs `promote` or `failback` against the source of [`service`]. Returns all that it prints.
#[track_caller]
fn switch(destination: &Broker, line: &str, expected_code: i32) -> String {
    let file = destination.dir.path().join("source.properties");
    let line = format!("mirror {line} --yes --source {}", file.display());
    let (code, out, error) = destination.run(&line.split(' ').collect::<Vec<_>>(), "");
    assert_eq!(code, expected_code, "{line}: {out}{error}");
    out + &error
}

#[test]
fn resets_deletions_and_settings_follow_in_both_directions() {
    let source = Broker::start();
    let destination = Broker::start();
    let old = Offsets::of(&source.address);
    let new = Offsets::of(&destination.address);

    fill(&source.address, "orders", 10);
    for group in ["reset", "deleted", "deleted-later"] {
        old.set(group, "orders", 9);
    }
    old.set_queue(9, "read_uncommitted");

    let mut mirror = service(&source.address, &destination, &[]);
    for group in ["reset", "deleted", "queue"] {
        assert!(is_safe(&destination, group, "equal"));
    }

    assert!(mirror.stop());
    old.set("reset", "orders", 4);
    old.set_queue(4, "read_committed");
    ok(&source.address, "group delete deleted");

    let _mirror = service(&source.address, &destination, &[]);
    switch(&destination, "promote orders --reverse", 0);
    assert_eq!(new.get("reset").unwrap().0, Offset(4));
    assert_eq!(new.get("deleted"), None);
    assert_eq!(new.queue(), (4, "read_committed".to_owned()));

    new.set("reset", "orders", 2);
    new.set_queue(2, "read_uncommitted");
    ok(&destination.address, "group delete deleted-later");

    switch(&destination, "failback orders", 0);
    assert_eq!(old.get("reset").unwrap().0, Offset(2));
    assert_eq!(old.get("deleted-later"), None);
    assert_eq!(old.queue(), (2, "read_uncommitted".to_owned()));
}

#[test]
fn each_topic_of_a_group_moves_on_its_own_and_a_seek_at_the_destination_stays() {
    let source = Broker::start();
    let destination = Broker::start();
    let old = Offsets::of(&source.address);
    let new = Offsets::of(&destination.address);

    for topic in ["orders", "emptied"] {
        fill(&source.address, topic, 10);
        old.set("waves", topic, 3);
    }
    old.set("sought", "orders", 5);

    let _mirror = service(&source.address, &destination, &[]);
    new.reaches("sought", 5);
    new.set("sought", "orders", 1);

    let mut consume = Command::new(BINARY);
    consume.args(["consume", "emptied", "-g", "waves", "-b", &destination.address]);
    let _member = ChildGuard::spawn(consume.stdout(Stdio::null()));
    assert!(!is_safe(&destination, "waves", "members at the destination"));

    old.set("waves", "orders", 8);
    old.set("sought", "orders", 8);
    let said = switch(&destination, "promote orders", 1);
    assert!(said.contains("'sought': clients have committed in both"), "{said}");

    switch(&destination, "promote orders --accept groups", 0);
    assert_eq!(new.get("sought").unwrap().0, Offset(1));
    let waves = new.runtime.block_on(new.client.committed_offsets("waves")).unwrap();
    assert_eq!(waves[&first("orders")], Offset(8));
}

#[test]
fn a_group_below_the_log_start_of_the_mirror_is_not_safe() {
    let source = Broker::start();
    let destination = Broker::start();
    fill(&source.address, "orders", 10);
    Offsets::of(&source.address).set("slow", "orders", 2);

    let _mirror = service(&source.address, &destination, &[]);
    Offsets::of(&destination.address).reaches("slow", 2);

    ok(&destination.address, "topic trim orders -o 6 -p 0");
    let said = switch(&destination, "promote orders --accept partitions", 1);
    assert!(said.contains("'slow': it would skip offsets 2 to 5"), "{said}");
    assert!(!is_safe(&destination, "slow", "would skip"));
}

#[test]
fn a_forbidden_group_blocks_only_if_it_is_known_to_read_the_topics() {
    let source = SecureNode::start(&[]);
    let destination = Broker::start();

    source.run_ok("topic create orders -p 1");
    source.create_user("mirror");
    source.run_ok("acl allow mirror --operation all --topic orders --cluster --transactional-id *");
    source.run_ok("acl allow mirror --operation describe --group ours");
    for group in ["ours", "foreign"] {
        source.run_ok(&format!("group seek {group} --to start -t orders"));
    }

    let file = source.path("mirror.java");
    let login = [("CORELOG_MIRROR_SOURCE", file.to_str().unwrap())];
    let _mirror = service(&source.address, &destination, &login);
    assert!(is_safe(&destination, "ours", "equal"));

    source.run_ok("acl revoke mirror --operation describe --group ours");
    fs::copy(&file, destination.dir.path().join("source.properties")).unwrap();
    let said = switch(&destination, "promote orders", 1);
    assert!(said.contains("'ours': it can't be read") && !said.contains("'foreign'"), "{said}");

    let said = switch(&destination, "promote orders --accept groups,permissions", 0);
    for group in ["ours", "foreign"] {
        assert!(said.contains(&format!("'{group}': it can't be read")), "{said}");
    }
    assert!(Offsets::of(&destination.address).get("ours").is_some());
}

#[test]
fn a_group_whose_coordinator_is_offline_blocks_a_promotion() {
    let (mut nodes, _, brokers) = cluster_with(3, &SINGLE_REPLICAS);
    let destination = Broker::start();
    let old = Offsets::of(&brokers);
    until_healthy(&brokers);

    ok(&brokers, "topic create orders -p 1 -r 3");
    fill(&brokers, "orders", 10);
    old.set("g", "orders", 3);

    let _mirror = service(&brokers, &destination, &[]);
    assert!(is_safe(&destination, "g", "equal"));

    let id = old.runtime.block_on(old.client.group_coordinator("g")).unwrap();
    let coordinator = nodes.iter_mut().find(|node| node.identity().1 == i64::from(id.0));
    coordinator.unwrap().kill();
    assert!(!is_safe(&destination, "g", "can't be read at the source"));

    let said = switch(&destination, "promote orders", 1);
    assert!(said.contains("'g': it can't be read at the source"), "{said}");
    assert!(Offsets::of(&destination.address).get("g").is_some());
}

#[test]
fn an_offline_coordinator_blocks_a_promotion_although_no_cluster_lists_its_group() {
    let (mut nodes, _, brokers) = cluster_with(3, &SINGLE_REPLICAS);
    let destination = Broker::start();
    let old = Offsets::of(&brokers);
    until_healthy(&brokers);

    ok(&brokers, "topic create orders -p 1 -r 3");
    fill(&brokers, "orders", 10);
    old.set("g", "orders", 3);

    let id = old.runtime.block_on(old.client.group_coordinator("g")).unwrap();
    let coordinator = nodes.iter_mut().find(|node| node.identity().1 == i64::from(id.0));
    coordinator.unwrap().kill();

    let _mirror = service(&brokers, &destination, &[]);
    until_json(&destination.address, &words("mirror status"), |status| {
        status["topics"][0]["state"] == "running"
    });
    let said = switch(&destination, "promote orders", 1);
    assert!(said.contains("groups may be missing"), "{said}");
}

#[test]
fn commits_that_a_failover_has_left_behind_are_named_before_they_are_replaced() {
    let source = Broker::start();
    let destination = Broker::start();
    let old = Offsets::of(&source.address);
    fill(&source.address, "orders", 10);
    old.set("further", "orders", 1);
    old.set("idle", "orders", 1);

    let mut mirror = service(&source.address, &destination, &[]);
    assert!(is_safe(&destination, "further", "equal") && is_safe(&destination, "idle", "equal"));

    assert!(mirror.stop());
    old.set("further", "orders", 9);
    old.set("new", "orders", 7);
    ok(&destination.address, "mirror failover orders --yes");
    Offsets::of(&destination.address).set("idle", "orders", 0);

    let said = switch(&destination, "promote orders --reverse", 1);
    assert!(said.contains("'new': its commit at the source"), "{said}");

    for line in
        ["failback orders --new-offsets --dry-run", "promote orders --reverse --accept groups"]
    {
        let said = switch(&destination, line, 0);
        assert!(said.contains("'further': its commit") && !said.contains("'idle'"), "{said}");
    }
}
