//! Nodes that join a cluster that is there, be it of one node.

mod addresses;

use std::fs;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use corelog_client::{Client, ClientOptions, NewRecord, Producer, ProducerOptions};
use serde_json::Value;
use tempfile::TempDir;

use super::formation::{Node, nodes};
use super::until::{WAIT_MAX, json, until_json, until_output, until_success};
use super::{run, scratch_dir};

#[track_caller]
fn produce(address: &str, topic: &str, count: usize) {
    let records: String = (0..count).map(|n| format!("v{n}\n")).collect();
    let (code, _, why) = run(address, &["produce", topic], &records);
    assert_eq!(code, 0, "{why}");
}

#[track_caller]
fn consume(address: &str, topic: &str) -> usize {
    let read = until_success(address, &["consume", topic, "-e", "-f", "%v\\n"]);
    read.lines().count()
}

#[test]
fn a_node_that_was_removed_is_told_so_and_may_join_as_a_new_one() {
    let (mut nodes, _) = nodes(2);
    let name = nodes[0].name();
    nodes[0].start_without_join();
    nodes[0].is_ready();
    nodes[1].join(&name);
    nodes[1].is_ready();

    until_success(&nodes[0].kafka(), &["cluster", "remove", "2"]);
    let ends_with = |node: &mut Node, code| {
        node.says("node 2 was removed from cluster");
        assert_eq!(node.ends(), Some(code));
    };

    // The unit in `tuning` starts a node again after neither of these codes.
    ends_with(&mut nodes[1], 0);

    // A node that was down when it was removed hears of it from a member.
    fs::remove_file(nodes[1].data().join("removed")).unwrap();
    nodes[1].join(&name);
    ends_with(&mut nodes[1], 2);

    // From then on it needs no member for that.
    nodes[0].stop();
    nodes[1].join(&name);
    ends_with(&mut nodes[1], 2);

    nodes[0].start_without_join();
    nodes[0].is_ready();
    nodes[1].lose_data();
    nodes[1].join(&name);
    nodes[1].is_ready();
    assert_eq!(nodes[1].identity().1, 3);
}

/// The batch travels between the nodes in one frame, so no limit on frames may hold it back.
#[tokio::test]
async fn a_large_batch_of_a_single_node_gets_a_second_replica() {
    let (mut nodes, _) = nodes(2);
    let name = nodes[0].name();
    let broker = nodes[0].kafka();
    nodes[0].start_without_join();
    nodes[0].is_ready();

    let large = "max.message.bytes=100000000";
    until_success(&broker, &["topic", "create", "t", "-p", "1", "-c", large]);
    produce_large(&broker).await;

    nodes[1].join(&name);
    nodes[1].is_ready();
    until_success(&broker, &["topic", "alter", "t", "--replicas", "2"]);
    let is_done = |moves: &Value| moves.as_array().is_some_and(Vec::is_empty);
    until_json(&broker, &["cluster", "moves"], is_done);

    produce_large(&broker).await;
}

/// The command line buffers less.
async fn produce_large(broker: &str) {
    let client = Client::connect(&[broker.to_owned()], ClientOptions::default()).await;
    let options = ProducerOptions {
        buffered_bytes_max: 100_000_000,
        delivery_timeout: WAIT_MAX,
        ..ProducerOptions::default()
    };
    let producer = Producer::new(&client.unwrap(), options).unwrap();

    let record = NewRecord {
        topic: "t".into(),
        value: Some(vec![0; 68_000_000].into()),
        ..NewRecord::default()
    };
    producer.send(record).await.unwrap().await.unwrap();
}

/// The data directory that a released version has left when it was stopped.
pub(super) fn released(version: &str) -> TempDir {
    let dir = scratch_dir();
    let root = env!("CARGO_MANIFEST_DIR");
    let archive = format!("{root}/tests/released/{version}.tar.gz");
    let mut tar = Command::new("tar");
    tar.args(["xzf", &archive, "--strip-components=1", "-C"]);
    let unpacked = tar.arg(dir.path()).arg("stopped").status();
    assert!(unpacked.unwrap().success());
    dir
}

/// Lets others join the first node, gives these topics three copies, and kills the first node once
/// all copies are there. A producer writes to `orders` until just before the kill. Gives how many
/// records it has written.
fn grow_and_lose_the_first(nodes: &mut [Node], join: &str, topics: &[&str]) -> usize {
    let address = nodes[0].kafka();
    let cluster = nodes[0].identity().0;
    let ends = AtomicBool::new(false);
    // Where a node fails to join, the writer must end all the same.
    let deadline = Instant::now() + WAIT_MAX;

    let written = std::thread::scope(|scope| {
        let writing = scope.spawn(|| {
            let mut written = 0;
            while !ends.load(Ordering::Relaxed) && Instant::now() < deadline {
                produce(&address, "orders", 100);
                written += 100;
            }
            written
        });

        for node in &mut nodes[1..] {
            node.join(join);
        }
        for node in &nodes[1..] {
            node.says("joined the cluster");
            node.is_ready();
            assert_eq!(node.identity().0, cluster);
        }

        let alter = [&["topic", "alter", "--replicas", "3"], topics].concat();
        until_success(&address, &alter);
        // Nobody has asked for copies of the offsets.
        let describe = [&["topic", "describe", "__consumer_offsets"], topics].concat();
        until_json(&address, &describe, has_three_copies);

        ends.store(true, Ordering::Relaxed);
        writing.join().unwrap()
    });

    // Soon all of them decide about the metadata, so each may fail.
    until_output(&address, &["cluster", "may-stop", "1"], |(code, ..)| {
        *code == 0 && nodes.iter().all(|node| node.voters() == 3)
    });
    nodes[0].kill();
    written
}

fn has_three_copies(topics: &Value) -> bool {
    let topics = topics.as_array().unwrap().iter();
    let mut partitions = topics.flat_map(|topic| topic["partitions"].as_array().unwrap());
    partitions.all(|partition| partition["in_sync"].as_array().unwrap().len() == 3)
}

/// Topic, partition and committed offset of all that these groups have read.
fn offsets(address: &str, groups: &[&str]) -> Vec<[Value; 3]> {
    let described = json(address, &[&["group", "describe"], groups].concat());
    let groups = described.as_array().unwrap().iter();
    let rows = groups.flat_map(|group| group["partitions"].as_array().unwrap());
    rows.map(|row| ["topic", "partition", "committed"].map(|name| row[name].clone())).collect()
}

/// It is started as anybody would start a single one, and goes on serving.
#[test]
fn a_single_node_becomes_a_cluster_of_three_under_load() {
    let (mut nodes, join) = nodes(3);
    let first = nodes[0].kafka();
    nodes[0].start_without_join();
    nodes[0].is_ready();
    until_success(&first, &["topic", "create", "orders", "-p", "2"]);
    produce(&first, "orders", 100);
    until_success(&first, &["consume", "orders", "-g", "readers", "-n", "70"]);
    let committed = offsets(&first, &["readers"]);
    let read = committed.iter().filter_map(|[.., offset]| offset.as_i64());
    assert_eq!(read.sum::<i64>(), 70);

    let written = 100 + grow_and_lose_the_first(&mut nodes, &join, &["orders"]);
    let second = nodes[1].kafka();
    let third = nodes[2].kafka();
    assert_eq!(consume(&third, "orders"), written);
    assert_eq!(offsets(&second, &["readers"]), committed);
    until_success(&second, &["topic", "create", "safe", "-p", "1", "-r", "3"]);
    produce(&third, "safe", 10);
    assert_eq!(consume(&second, "safe"), 10);
    nodes[0].start(&[]);
    nodes[0].is_ready();
}

/// What it had gets copies too.
#[test]
fn a_node_with_the_data_of_the_first_release_grows() {
    let (mut nodes, join) = nodes(3);
    nodes[0].put_data(released("c3bd72d"));
    let first = nodes[0].kafka();
    nodes[0].start_without_join();
    nodes[0].is_ready();

    let listed = json(&first, &["topic", "list"]);
    let listed = listed.as_array().unwrap().iter();
    let topics: Vec<&str> = listed.map(|t| t["name"].as_str().unwrap()).collect();

    // Values may be no text, so their lengths stand for them. `orders` is counted, because it gets
    // more records.
    let mut read = vec!["consume", "-e", "--read-uncommitted", "-f", "%t %p %o %d %K %V %H\\n"];
    read.extend(topics.iter().filter(|topic| **topic != "orders"));
    let records = |address: &str| {
        let mut lines: Vec<String> =
            until_success(address, &read).lines().map(String::from).collect();
        lines.sort_unstable();
        lines
    };

    let count_orders = ["consume", "orders", "-e", "--read-uncommitted", "-f", "%o\\n"];
    let orders = |address: &str| until_success(address, &count_orders).lines().count();
    let groups = ["classic", "classic-static", "consumer"];

    let had = records(&first);
    let had_orders = orders(&first);
    let committed = offsets(&first, &groups);
    assert_eq!(had.iter().filter(|r| r.starts_with("bulk ")).count(), 255);
    assert_eq!(committed.len(), 7);

    let written = grow_and_lose_the_first(&mut nodes, &join, &topics);
    let second = nodes[1].kafka();
    let third = nodes[2].kafka();
    let has = records(&third);
    assert!(has == had, "{} records, not {}", has.len(), had.len());
    assert_eq!(orders(&second), had_orders + written);
    assert_eq!(offsets(&second, &groups), committed);

    // It goes back to the others, and they know each other.
    nodes[0].start(&[]);
    nodes[0].is_ready();
}
