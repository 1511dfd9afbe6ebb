//! The data of a released cluster: with all nodes, without each one, and each node alone.
//!
//! Members store each other's names, so their ports are fixed. Each test runs in a network of its
//! own. Where the system forbids that, the tests take turns.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use corelog_base::NodeId;
use corelog_client::{NewRecord, Producer, ProducerOptions, TopicFilter};
use corelog_faults::{ChildGuard, pause};
use serde_json::{Value, json};

use crate::node::{BINARY, NodeClient, spawn_node, stop_node};
use crate::raising::{kill_first_starts, raised_level};
use crate::{compare, groups, records, unpack};

pub(crate) const MEMBERS: [u16; 3] = [1, 2, 3];
/// Tells a test that its network is its own.
const ENTERED: &str = "RELEASED_NETWORK";
const WITHIN: Duration = Duration::from_secs(180);
/// The counter in the file `age` rises by at least this much if the directory is taken for
/// outdated.
const AGE_JUMP: u64 = 1 << 32;

/// Runs `check`, the body of the test with this name, where the ports of the members are free.
pub(crate) fn in_own_network(test: &str, check: impl Future<Output = ()>) {
    let mut turn = None;
    if std::env::var_os(ENTERED).is_none() {
        if has_passed_in_own_network(test) {
            return;
        }

        // Without a network namespace, the tests share the ports and must take turns.
        let lock = Path::new(env!("CARGO_TARGET_TMPDIR")).join("released.lock");
        turn.insert(File::create(lock).unwrap()).lock().unwrap();
    }

    tokio::runtime::Runtime::new().unwrap().block_on(check);
}

/// Runs the test again in a new network namespace. False if there is none to be had.
fn has_passed_in_own_network(test: &str) -> bool {
    let unshare = |flags: &str| {
        let mut unshare = Command::new("unshare");
        unshare.args([flags, "sh", "-c", "ip link set lo up && exec \"$@\"", "-"]);
        unshare
    };

    let works = |flags: &&str| {
        let probe = unshare(flags).arg("true").output();
        probe.is_ok_and(|probe| probe.status.success())
    };
    // The second way needs no root.
    let Some(flags) = ["-n", "-rn"].into_iter().find(works) else {
        return false;
    };

    let mut again = unshare(flags);
    again.arg(std::env::current_exe().unwrap());
    let ended = again.args(["--exact", test]).env(ENTERED, "1").output();
    let ended = ended.unwrap();

    let said = [ended.stderr, ended.stdout].concat();
    let said = String::from_utf8_lossy(&said);
    assert!(ended.status.success(), "{said}");
    assert!(said.contains("1 passed"), "there is no test {test}");
    true
}

/// Kafka's. The next ones are HTTP's and those for other nodes.
pub(crate) fn port(node: u16) -> u16 {
    23_800 + 10 * node
}

fn start(facts: &Value, variant: &str, dir: &Path, node: u16) -> ChildGuard {
    let of = |node: u16, key: &str| facts["nodes"][node.to_string()][key].as_str().unwrap();
    let join = MEMBERS.map(|member| of(member, "name")).join(",");
    let line = format!(
        "--cores {} --rack {} --listen-peers {} --join {join} -s log.journal_file_bytes=2MiB",
        // Not what the node has had.
        2 - node % 2,
        of(node, "rack"),
        of(node, "name")
    );
    let file = match node {
        1 => facts["variants"][variant]["file"].clone(),
        _ => Value::Null,
    };

    spawn_node(dir, port(node), &file, &line.split(' ').collect::<Vec<_>>())
}

/// Repeats a command at a node until it succeeds, and gives what it has printed.
pub(crate) async fn until(node: u16, line: &str) -> String {
    until_done(&mut command_at(node, line)).await
}

pub(crate) fn command_at(node: u16, line: &str) -> Command {
    let mut command = Command::new(BINARY);
    let address = format!("127.0.0.1:{}", port(node));
    command.args(line.split(' ')).args(["-b", &address]);
    command
}

pub(crate) async fn until_done(command: &mut Command) -> String {
    let since = Instant::now();
    loop {
        let ended = command.output().unwrap();
        if ended.status.success() {
            return String::from_utf8(ended.stdout).unwrap();
        }

        let said = [ended.stdout, ended.stderr].concat();
        let said = String::from_utf8_lossy(&said);
        assert!(since.elapsed() < WITHIN, "{command:?}: {said}");
        pause(Duration::from_millis(200)).await;
    }
}

/// Writes a number to the topic `later`.
async fn write_later(node: u16, number: u16) {
    let node = NodeClient::connect(port(node)).await;
    let producer = Producer::new(&node.client, ProducerOptions::default()).unwrap();

    let record = NewRecord {
        topic: "later".to_owned(),
        value: Some(number.to_string().into()),
        ..NewRecord::default()
    };
    producer.send(record).await.unwrap().await.unwrap();
}

async fn until_healthy() {
    for node in MEMBERS {
        until(node, "cluster health").await;
    }
}

/// The exit code of a node that must not serve.
pub(crate) async fn refusal(mut process: ChildGuard) -> i32 {
    let since = Instant::now();
    loop {
        if let Some(status) = process.try_wait().unwrap() {
            return status.code().unwrap();
        }

        assert!(since.elapsed() < WITHIN, "the node does not end");
        pause(Duration::from_millis(50)).await;
    }
}

/// All three nodes, then without one after the other, and at last at the present level.
pub(crate) async fn together(facts: &Value, variant: &str) {
    let dir = unpack(facts, &[variant, "removed", "replaced"]);
    let data = |n: u16| dir.path().join(format!("{variant}/node{n}"));
    let start_member = |n| start(facts, variant, &data(n), n);
    let expected = &facts["variants"][variant];
    let name = format!("{} {variant}", facts["name"]);

    if variant == "killed" {
        kill_first_starts(&data(1), || MEMBERS.map(start_member)).await;
    }
    let mut running = BTreeMap::from(MEMBERS.map(|n| (n, start_member(n))));
    assert!(running.values_mut().all(ChildGuard::wait_until_ready), "{name}");
    until_healthy().await;

    let node = NodeClient::connect(port(1)).await;
    check_cluster(&name, &node, expected).await;
    compare(&name, &node, expected).await;

    let removed = start(facts, variant, &dir.path().join("removed"), 4);
    assert_eq!(refusal(removed).await, 2, "{name}");

    until(1, "topic create later --partitions 1 --replicas 3 --if-not-exists").await;
    for away in MEMBERS {
        let name = format!("{name} without node {away}");
        let other = away % 3 + 1;
        stop_node(running.remove(&away).unwrap());

        let mut served = expected.clone();
        keep_topics(&mut served, |nodes| {
            nodes.len() == MEMBERS.len() || !nodes.contains(&json!(away))
        });
        compare(&name, &NodeClient::connect(port(other)).await, &served).await;
        write_later(other, away).await;

        if away == 2 {
            let replaced = start(facts, variant, &dir.path().join("replaced"), away);
            assert_ne!(refusal(replaced).await, 0, "{name}");
        }

        let back = running.entry(away).or_insert_with(|| start_member(away));
        assert!(back.wait_until_ready(), "{name}");
        until_healthy().await;
    }

    until(1, "cluster upgrade finalize").await;
    until_healthy().await;
    let node = NodeClient::connect(port(1)).await;
    compare(&format!("{name} finalized"), &node, expected).await;
    check_pinned(&name, &node, expected).await;
    assert_eq!(until(1, "consume later -e").await, "1\n2\n3\n");

    running.into_values().for_each(stop_node);
    for id in MEMBERS {
        check_files(&format!("{name} node {id}"), &data(id), expected, id);
    }
}

/// The cluster has neither moved the replicas of pinned topics nor changed their order.
async fn check_pinned(name: &str, node: &NodeClient, expected: &Value) {
    let metadata = node.client.metadata(TopicFilter::All).await.unwrap();
    let pinned =
        expected["pinned"].as_array().into_iter().flatten().map(|topic| topic.as_str().unwrap());

    for topic in pinned.filter(|topic| !is_moving(expected, topic)) {
        let partitions = metadata.topics[topic].partitions.values();
        let found: Vec<Vec<_>> =
            partitions.map(|found| found.replicas.iter().map(|id| id.0).collect()).collect();
        assert_eq!(json!(found), expected["copies"][topic], "{name} {topic}");
    }
}

/// A move that has waited for a node goes on after the start.
fn is_moving(expected: &Value, topic: &str) -> bool {
    expected["moves"].as_array().into_iter().flatten().any(|moving| moving[0] == topic)
}

/// The counter in `age` has gone on without a jump, and kept logs are unchanged.
fn check_files(name: &str, data: &Path, expected: &Value, node: u16) {
    let key = node.to_string();
    if let Some(before) = expected["age"][&key].as_u64() {
        let age = fs::read(data.join("age")).unwrap();
        assert!(age.starts_with(b"CLGAGE\x01\x00"), "{name}: {age:?}");
        let counter = u64::from_le_bytes(age[28..36].try_into().unwrap());
        assert!(before < counter && counter < AGE_JUMP, "{name}: {counter}");
    }

    check_kept_logs(name, data, &expected["kept"][&key]);
}

/// Compares the segments of kept logs with `sums`, which has the CRC-32 for each path in `data`.
pub(crate) fn check_kept_logs(name: &str, data: &Path, sums: &Value) {
    for (path, sum) in sums.as_object().into_iter().flatten() {
        let mut crc = flate2::Crc::new();
        crc.update(&fs::read(data.join(path)).expect("the kept log is there"));
        assert_eq!(*sum, format!("{:08x}", crc.sum()), "{name} {path}");
    }
}

/// Asserts that the cluster has its feature level or, if that is older, the previous release's.
async fn check_level(name: &str, node: u16, expected: &Value) {
    let upgrade = until(node, "cluster upgrade --format json").await;
    let upgrade: Value = serde_json::from_str(&upgrade).unwrap();
    assert_eq!(upgrade["level"], raised_level(expected), "{name}");
}

/// Who the cluster is, its level, its nodes with their settings, and where the replicas are.
async fn check_cluster(name: &str, node: &NodeClient, expected: &Value) {
    check_level(name, 1, expected).await;

    let metadata = node.client.metadata(TopicFilter::All).await.unwrap();
    assert_eq!(expected["cluster_id"], json!(metadata.cluster_id), "{name}");

    for id in MEMBERS.map(|id| NodeId(id.into())) {
        let key = id.to_string();
        let rack = &metadata.brokers[&id].rack;
        assert_eq!(expected["racks"][&key], json!(rack), "{name}");
        let made = node.settings_of(id).await;
        assert_eq!(expected["broker_settings"][&key], made, "{name} node {id}");
    }

    for (topic, placed) in expected["copies"].as_object().unwrap() {
        if is_moving(expected, topic) {
            continue;
        }

        let partitions = metadata.topics[topic].partitions.values();
        for (found, placed) in partitions.zip(placed.as_array().unwrap()) {
            let placed = placed.as_array().unwrap();
            let is_placed = |node: &NodeId| placed.contains(&json!(node.0));
            let is_same =
                found.replicas.len() == placed.len() && found.replicas.iter().all(is_placed);
            assert!(is_same, "{name} {topic}: {:?}", found.replicas);
        }
    }
}

/// Only this reads every replica: among several nodes, one that doesn't open would be fetched again
/// from the others.
pub(crate) async fn alone(facts: &Value, variant: &str) {
    let dir = unpack(facts, &[variant]);
    for id in MEMBERS {
        let name = format!("{} {variant} node {id} alone", facts["name"]);
        let data = dir.path().join(format!("{variant}/node{id}"));

        if variant == "killed" {
            // Under another boot, the start would take the kill for a power loss.
            let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
            fs::write(data.join("boot"), boot.trim_end()).unwrap();
        }

        let lost = format!("{},{}", id % 3 + 1, (id + 1) % 3 + 1);
        let mut recover = Command::new(BINARY);
        // The recorded facts include the end of each partition.
        recover.args(["log", "recover", "--keep-offsets", "--lost", &lost]).arg(&data);
        let ended = recover.output().unwrap();
        assert!(ended.status.success(), "{name}: {ended:?}");

        let mut process = start(facts, variant, &data, id);
        assert!(process.wait_until_ready(), "{name}");
        let node = NodeClient::connect(port(id)).await;
        check_level(&name, id, &facts["variants"][variant]).await;

        let mut expected = held_by(&facts["variants"][variant], id);
        if let Some(hanging) = expected.pointer_mut("/topics/hanging/partitions/0") {
            records::check_hanging_is_aborted(&name, &node, hanging).await;
            hanging["more"] = json!(true);
        }

        compare(&name, &node, &expected).await;
        groups::check_share(&name, &node, &expected).await;
        groups::check_letters(&name, &node, &expected).await;
        stop_node(process);
    }
}

/// What one node has of the cluster's data.
fn held_by(expected: &Value, node: u16) -> Value {
    let mut held = expected.clone();
    if expected["behind"]["node"] == node {
        for (part, instead) in expected["behind"]["has"].as_object().unwrap() {
            let part = held[part].as_object_mut().unwrap();
            part.extend(instead.as_object().unwrap().clone());
            part.retain(|_, value| !value.is_null());
        }

        let topics = held["topics"].clone();
        let absent = held["absent"]["topics"].as_array_mut().unwrap();
        absent.retain(|topic| topics.get(topic.as_str().unwrap()).is_none());
    }

    // These settings come from node 1, which is no member after the recovery of another node.
    if node != 1 {
        held["cluster_settings"] = Value::Null;
    }
    keep_topics(&mut held, |nodes| nodes.contains(&json!(node)));

    // What was acknowledged under load is whole on two nodes, but perhaps not on this one.
    let is_certain = |of: &Value| of["more"] != true && of["partitions"][0]["more"] != true;
    for part in ["topics", "groups"] {
        let part = held[part].as_object_mut().unwrap();
        part.retain(|_, of| is_certain(of));
    }

    held
}

/// Keeps the topics of which each partition is on nodes that are accepted. Topics of the last load
/// are on all nodes.
fn keep_topics(expected: &mut Value, accepts: impl Fn(&[Value]) -> bool) {
    let copies = expected["copies"].clone();
    let topics = expected["topics"].as_object_mut().unwrap();
    topics.retain(|topic, _| {
        let mut placed = copies[topic].as_array().into_iter().flatten();
        placed.all(|nodes| accepts(nodes.as_array().unwrap()))
    });
}
