//! Members of a cluster that have lost their data directories.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::founding::{Node, nodes};
use super::{BINARY, run};

/// Asks again until the answer is right. The time is ample on a busy machine.
#[track_caller]
fn until<T: Debug>(ask: impl Fn() -> T, is_right: impl Fn(&T) -> bool) {
    let end = Instant::now() + Duration::from_secs(60);
    loop {
        let answer = ask();
        if is_right(&answer) {
            return;
        }
        assert!(Instant::now() < end, "{answer:?}");
        corelog_faults::poll_pause();
    }
}

/// Every partition has its leader and copies.
#[track_caller]
fn is_healthy(node: &Node) {
    let ask = || run(&node.kafka(), &["cluster", "health"], "");
    until(ask, |(code, ..)| *code == 0);
}

/// Three nodes of a cluster, a fourth one that is blank, and what founded the cluster.
fn three_and_one() -> (Vec<Node>, Node, String) {
    let (mut nodes, _) = nodes(4);
    let fourth = nodes.pop().unwrap();
    let names: Vec<String> = nodes.iter().map(Node::name).collect();
    let join = names.join(",");
    nodes.iter_mut().for_each(|node| node.join(&join));
    nodes.iter().for_each(Node::is_ready);
    (nodes, fourth, join)
}

/// The same command line again, or one that names any other member.
#[test]
fn a_member_without_its_data_takes_its_place_and_the_old_data_is_out() {
    let (mut nodes, _, join) = three_and_one();
    let others = [join, nodes[0].name()];
    for join in &others {
        let identity = nodes[2].identity();
        nodes[2].kill();
        let old = nodes[2].lose_data();
        nodes[2].join(join);
        nodes[2].says("back in the cluster");
        assert_eq!(nodes[2].identity(), identity);
        nodes[2].kill();
        let new = nodes[2].put_data(old);
        nodes[2].join(join);
        nodes[2].says("has another data directory since");
        assert_eq!(nodes[2].ends(), Some(1));
        // The others have not forgotten it when they start again.
        for other in [0, 1] {
            nodes[other].kill();
            nodes[other].join(&others[0]);
        }
        nodes[2].join(join);
        nodes[2].says("has another data directory since");
        assert_eq!(nodes[2].ends(), Some(1));
        nodes[2].put_data(new);
        nodes[2].join(join);
    }
}

#[test]
fn a_member_that_is_heard_keeps_its_place() {
    let (mut nodes, mut fourth, join) = three_and_one();
    let (name, listen) = (nodes[2].name(), fourth.name());
    let as_third = [
        "--join",
        &join,
        "--advertise-peers",
        &name,
        "--listen-peers",
        &listen,
    ];
    fourth.start(&as_third);
    let heard = format!("has a connection with the node that is {name} so far");
    fourth.says(&heard);
    let (code, why) = fourth.ready();
    assert!(code == 503 && why.contains(&heard), "{why}");
    assert!(!fourth.has("node.json"));
    // It doesn't disturb the one that is there.
    nodes[2].kill();
    nodes[2].join(&join);
    nodes[2].is_ready();
}

#[test]
fn a_cluster_without_a_majority_waits_for_an_old_directory() {
    let (mut nodes, _, join) = three_and_one();
    for node in &mut nodes[1..] {
        node.kill();
    }
    let old = nodes[1].lose_data();
    nodes[2].lose_data();
    nodes[1].join(&join);
    nodes[1].says("all members must know that this node comes back without its data");
    nodes[2].join(&join);
    for node in &nodes[1..] {
        node.says("and with them the controller quorum");
        assert!(!node.has("node.json"));
    }
    nodes[1].kill();
    nodes[1].put_data(old);
    nodes[1].join(&join);
    nodes[1].is_ready();
    nodes[2].says("back in the cluster");
}

#[test]
fn a_blank_node_says_for_whom_it_waits() {
    let (mut nodes, _) = nodes(2);
    let name = nodes[0].name();
    nodes[1].join(&name);
    let waits = format!("waits for {name} (not started)");
    nodes[1].says(&waits);
    let (code, why) = nodes[1].ready();
    assert!(code == 503 && why.starts_with(&waits), "{code} {why}");
    nodes[0].start(&["--listen-peers", &name]);
    nodes[1].says("joined the cluster");
    nodes[1].is_ready();
}

/// The records come back from the other members, and count again.
#[test]
fn a_member_without_its_data_gets_its_copies_back() {
    let (mut nodes, _, join) = three_and_one();
    let create = ["topic", "create", "orders", "-p", "6", "-r", "3"];
    assert_eq!(run(&nodes[0].kafka(), &create, "").0, 0);
    let records: String = (0..500).map(|n| format!("v{n}\n")).collect();
    assert_eq!(
        run(&nodes[0].kafka(), &["produce", "orders"], &records).0,
        0
    );
    nodes[2].kill();
    nodes[2].lose_data();
    nodes[2].join(&join);
    nodes[2].says("back in the cluster");
    nodes[2].is_ready();
    is_healthy(&nodes[0]);
    // Without node 1, the copies of node 3 are needed.
    nodes[0].kill();
    let consume = ["consume", "orders", "-e", "-f", "%v\\n"];
    let (code, read, why) = run(&nodes[2].kafka(), &consume, "");
    assert_eq!((code, read.lines().count()), (0, 500), "{why}");
    assert_eq!(
        run(&nodes[2].kafka(), &["produce", "orders"], "more\n").0,
        0
    );
}

/// Consensus sends no entries that compaction may have changed: the files come instead.
#[test]
fn a_member_without_its_data_gets_what_compaction_has_left() {
    let (mut nodes, join) = nodes(3);
    let start = |node: &mut Node| {
        let name = node.name();
        let often = "broker.log.cleaner.backoff.ms=100";
        node.start(&["--join", &join, "--listen-peers", &name, "-s", often]);
    };
    nodes.iter_mut().for_each(start);
    nodes.iter().for_each(Node::is_ready);
    let create = "topic create kv -p 3 -r 3 -c cleanup.policy=compact -c segment.bytes=1048576 \
                  -c min.cleanable.dirty.ratio=0.01";
    let create: Vec<&str> = create.split_whitespace().collect();
    assert_eq!(run(&nodes[0].kafka(), &create, "").0, 0);
    // The first keys are written once, so that compaction leaves them where they are.
    let key = |n| if n < 100 { n } else { 100 + n % 100 };
    let records: String = (0..12_000)
        .map(|n| format!("{}:{n}-{}\n", key(n), "x".repeat(800)))
        .collect();
    let produce = ["produce", "kv", "-f", "%k:%v\\n"];
    assert_eq!(run(&nodes[0].kafka(), &produce, &records).0, 0);
    // By key, the last value; and how many there are in all.
    let read = |node: &Node| {
        let consume = ["consume", "kv", "-e", "-f", "%k %v\\n"];
        let (code, read, why) = run(&node.kafka(), &consume, "");
        assert_eq!(code, 0, "{why}");
        let pairs = read.lines().map(|line| line.split_once(' ').unwrap());
        let pairs = pairs.map(|(key, value)| (key.to_owned(), value.to_owned()));
        (read.lines().count(), pairs.collect::<BTreeMap<_, _>>())
    };
    until(|| read(&nodes[0]).0, |count| *count < 6_000);
    let (_, expected) = read(&nodes[0]);
    assert_eq!(expected.len(), 200);

    nodes[2].kill();
    nodes[2].lose_data();
    start(&mut nodes[2]);
    nodes[2].says("back in the cluster");
    nodes[2].is_ready();
    is_healthy(&nodes[0]);
    let leaders = || {
        let describe = ["topic", "describe", "kv", "--format", "json"];
        let (_, described, _) = run(&nodes[0].kafka(), &describe, "");
        let described: Value = serde_json::from_str(&described).unwrap();
        let partitions = described[0]["partitions"].as_array().unwrap();
        let leaders = partitions.iter().map(|p| p["leader"].as_i64());
        leaders.collect::<Vec<_>>()
    };
    until(leaders, |leaders| leaders.contains(&Some(3)));
    nodes[0].kill();
    assert_eq!(read(&nodes[2]).1, expected);
}

/// It has promised nothing for them, so nobody has to say so: one of the others is dead.
#[test]
fn a_member_that_had_lost_its_data_decides_about_partitions_that_came_later() {
    let (mut nodes, _, join) = three_and_one();
    nodes[2].kill();
    nodes[2].lose_data();
    nodes[2].join(&join);
    nodes[2].is_ready();
    is_healthy(&nodes[0]);
    nodes[2].kill();
    let create = ["topic", "create", "orders", "-p", "3", "-r", "3"];
    assert_eq!(run(&nodes[0].kafka(), &create, "").0, 0);
    nodes[1].kill();
    nodes[2].join(&join);
    nodes[2].is_ready();
    for partition in ["0", "1", "2"] {
        let produce = ["produce", "orders", "-p", partition];
        let (code, _, why) = run(&nodes[0].kafka(), &produce, "a\n");
        assert_eq!(code, 0, "{why}");
    }
}

/// One of five has lost its data, and another one is away: the majority is enough to give up the lost place.
#[test]
fn a_member_without_its_data_joins_as_a_new_one_while_another_is_away() {
    let (mut nodes, join) = nodes(5);
    nodes.iter_mut().for_each(|node| node.join(&join));
    nodes.iter().for_each(Node::is_ready);
    let create = ["topic", "create", "orders", "-p", "5", "-r", "3"];
    assert_eq!(run(&nodes[0].kafka(), &create, "").0, 0);
    is_healthy(&nodes[0]);
    let lost = nodes[4].identity().1.to_string();
    nodes[3].kill();
    nodes[4].kill();
    nodes[4].lose_data();
    nodes[4].join(&join);
    nodes[4].says(&format!("`corelog cluster remove {lost}` frees the name"));
    let remove = ["cluster", "remove", &lost];
    until(
        || run(&nodes[0].kafka(), &remove, ""),
        |(code, ..)| *code == 0,
    );
    nodes[4].says("joined the cluster");
    nodes[4].is_ready();
    assert_ne!(nodes[4].identity().1.to_string(), lost);
    // Partitions that had both nodes have no majority before this.
    nodes[3].join(&join);
    is_healthy(&nodes[0]);
    is_healthy(&nodes[4]);
}

/// A node alone, and two that have joined it.
fn grown() -> Vec<Node> {
    let (mut nodes, _) = nodes(3);
    let first = nodes[0].name();
    nodes[0].start(&["--listen-peers", &first]);
    nodes[0].is_ready();
    for node in &mut nodes[1..] {
        node.join(&first);
        node.is_ready();
    }
    for node in &nodes {
        until(|| node.voters(), |voters| *voters == 3);
    }
    is_healthy(&nodes[0]);
    nodes
}

#[test]
fn a_member_without_its_data_that_names_only_itself_takes_its_place() {
    let mut nodes = grown();
    let (identity, name) = (nodes[0].identity(), nodes[0].name());
    nodes[0].kill();
    nodes[0].lose_data();
    nodes[0].join(&name);
    nodes[0].says("Try:");
    assert_eq!(nodes[0].identity(), identity);
}

/// The first complaint of a producer, which would try again for long.
fn refusal(kafka: &str) -> String {
    let mut producer = Command::new(BINARY)
        .args(["produce", "orders", "-b", kafka])
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    producer.stdin.take().unwrap().write_all(b"b\n").unwrap();
    let complaint = BufReader::new(producer.stderr.take().unwrap())
        .lines()
        .next();
    producer.kill().unwrap();
    producer.wait().unwrap();
    complaint.expect("the record is refused").unwrap()
}

#[test]
fn a_new_cluster_under_the_name_of_a_member_takes_no_writes() {
    let mut nodes = grown();
    let name = nodes[0].name();
    nodes.iter_mut().for_each(Node::kill);
    nodes[0].lose_data();
    nodes[0].start(&["--listen-peers", &name]);
    nodes[0].is_ready();
    let kafka = nodes[0].kafka();
    assert_eq!(run(&kafka, &["produce", "orders"], "a\n").0, 0);
    nodes[1].join(&name);
    let takes_none = |node: &Node| {
        let is_told = |(code, why): &(u16, String)| *code == 503 && why.contains("takes no writes");
        until(|| node.ready(), is_told);
        let health = || run(&kafka, &["cluster", "health"], "");
        until(health, |(code, ..)| *code != 0);
        let why = refusal(&kafka);
        assert!(why.contains("takes no writes"), "{why}");
        assert_eq!(run(&kafka, &["consume", "orders", "-e"], "").1, "a\n");
    };
    takes_none(&nodes[0]);
    // It remembers that, also while nobody calls.
    nodes[1].kill();
    nodes[0].kill();
    nodes[0].start(&["--listen-peers", &name]);
    nodes[0].says("Try:");
    takes_none(&nodes[0]);
    nodes[0].kill();
    std::fs::remove_file(nodes[0].data().join("rival")).unwrap();
    nodes[0].start(&["--listen-peers", &name]);
    nodes[0].is_ready();
    assert_eq!(run(&kafka, &["produce", "orders"], "c\n").0, 0);
}

/// An orchestrator replaces the next disk once `/ready` says so.
#[test]
fn a_member_without_its_data_is_ready_once_it_has_its_records_again() {
    let (mut nodes, _, join) = three_and_one();
    let kafka = nodes[0].kafka();
    for (topic, replicas) in [("orders", "3"), ("lone", "1")] {
        let create = ["topic", "create", topic, "-p", "3", "-r", replicas];
        assert_eq!(run(&kafka, &create, "").0, 0);
    }
    let records = format!("{}\n", "x".repeat(10_000)).repeat(600);
    assert_eq!(run(&kafka, &["produce", "orders", "-q"], &records).0, 0);
    is_healthy(&nodes[0]);
    nodes[2].kill();
    nodes[2].lose_data();
    let (name, slowly) = (
        nodes[2].name(),
        "broker.follower.replication.throttled.rate=1000",
    );
    nodes[2].start(&["--join", &join, "--listen-peers", &name, "-s", slowly]);
    nodes[2].says("Try:");
    let waits = |node: &Node| {
        let (code, why) = node.ready();
        assert!(code == 503 && why.starts_with("repairing"), "{code} {why}");
    };
    waits(&nodes[2]);
    assert_eq!(run(&nodes[2].kafka(), &["topic", "list"], "").0, 0);
    // No partition has a leader while the others restart.
    nodes[..2].iter_mut().for_each(Node::kill);
    let end = Instant::now() + Duration::from_secs(4);
    while Instant::now() < end {
        waits(&nodes[2]);
        corelog_faults::poll_pause();
    }
    nodes[2].kill();
    nodes.iter_mut().for_each(|node| node.join(&join));
    // The partition whose only replica was here doesn't hold it up.
    nodes[2].is_ready();
}
