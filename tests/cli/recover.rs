//! The majority of a cluster is lost, and one node goes on with what it has.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::failover::{Writer, until_healthy};
use super::formation::{Node, cluster};
use super::*;

fn recovers(node: &Node, arguments: &[&str]) -> Command {
    let mut command = Command::new(BINARY);
    // The nodes stand for separate servers, but they run on one machine.
    command.args(["log", "recover", "--only-this-directory"]).arg(node.data()).args(arguments);
    command
}

/// What `corelog log recover` says, if it succeeds.
fn recover(node: &Node, arguments: &[&str]) -> Result<String, String> {
    let output = recovers(node, arguments).output().unwrap();
    if output.status.success() {
        Ok(String::from_utf8(output.stdout).unwrap())
    } else {
        Err(String::from_utf8(output.stderr).unwrap())
    }
}

#[track_caller]
fn is_refused(node: &Node, arguments: &[&str], why: &str) {
    let said = recover(node, arguments).unwrap_err();
    assert!(said.contains(why), "{said}");
}

/// Three nodes with a topic, what each is told to join, and somebody who has written 200 records.
fn three_and_a_writer() -> (Vec<Node>, String, Writer) {
    let (nodes, join, brokers) = cluster(3);
    let create = ["topic", "create", "orders", "-p", "3"];
    assert_eq!(run(&brokers, &create, "").0, 0);
    let mut writer = Writer::start(&brokers);
    (0..4).for_each(|_| writer.write());
    until_healthy(&brokers);
    (nodes, join, writer)
}

/// The same, and the writer has ended.
fn three_with_records() -> (Vec<Node>, String, usize) {
    let (nodes, join, writer) = three_and_a_writer();
    (nodes, join, writer.end())
}

#[track_caller]
fn has(broker: &str, records: usize) {
    let (code, found, why) = run(broker, &["consume", "orders", "-e"], "");
    assert_eq!(code, 0, "{why}");
    assert_eq!(found.lines().count(), records);
}

fn copy(dir: &Path) -> TempDir {
    let copy = scratch_dir();
    for (path, bytes) in bytes(dir) {
        let to = copy.path().join(path.strip_prefix(dir).unwrap());
        fs::create_dir_all(to.parent().unwrap()).unwrap();
        fs::write(to, bytes).unwrap();
    }
    copy
}

/// All that is in a data directory.
fn bytes(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let path = entry.path();
        if path.is_dir() {
            all.extend(bytes(&path))
        } else {
            drop(all.insert(path.clone(), fs::read(path).unwrap()))
        }
    }
    all
}

#[test]
fn the_last_node_of_three_goes_on_and_new_ones_join_it() {
    let (mut nodes, join, mut writer) = three_and_a_writer();
    let pairs = ["topic", "create", "pairs", "-p", "6", "-r", "2"];
    assert_eq!(run(&nodes[0].kafka(), &pairs, "").0, 0);
    is_refused(&nodes[0], &[], "in use");

    nodes[0].kill();
    // Only the others have these.
    writer.write();
    nodes[1..].iter_mut().for_each(Node::kill);
    let old = nodes[1].lose_data();
    let before = nodes[0].identity();
    nodes[2].lose_data();

    let files = bytes(nodes[0].data());
    let said = recover(&nodes[0], &[]).unwrap();
    assert!(said.contains("orders:2  offsets 0 to") && said.contains("--lost 2,3"), "{said}");
    assert_eq!(said.matches("NO REPLICA IS HERE").count(), 2, "{said}");

    is_refused(&nodes[0], &["--lost", "4"], "not one of the other members");
    is_refused(&nodes[0], &["--lost", "2"], "quorum without");
    is_refused(&nodes[0], &["--lost", "3"], "--lost 2,3");
    assert!(bytes(nodes[0].data()) == files, "a listing changes nothing");

    // One that was replaced already is not there.
    nodes[1].join(&join);
    nodes[1].says("waits for");
    let said = recover(&nodes[0], &["--lost", "2,3"]).unwrap();
    assert!(said.contains("alone now"), "{said}");
    is_refused(&nodes[0], &["--lost", "2,3"], "the only member");

    nodes[0].join(&join);
    nodes[0].is_ready();
    let now = nodes[0].identity();
    assert!(now.0 != before.0 && now.1 == before.1);
    let alone = nodes[0].kafka();
    has(&alone, 200);

    // Clients that have seen later records and leaders go on.
    writer.write();
    has(&alone, 250);
    for partition in 0..6 {
        let produce = ["produce", "pairs", "-p", &partition.to_string()];
        assert_eq!(run(&alone, &produce, "again\n").0, 0);
    }

    nodes[2].join(&join);
    for node in &nodes[1..] {
        node.is_ready();
        assert!(node.identity().0 == now.0 && node.identity().1 > 3);
    }

    let alter = ["topic", "alter", "orders", "--replicas", "3"];
    // The controller looks once a second who is there.
    let is_final = |(code, _, why): &CommandOutput| *code == 0 || !why.contains("can be reached");
    let (code, _, why) = super::until::until_output(&alone, &alter, is_final);
    assert_eq!(code, 0, "{why}");
    until_healthy(&alone);
    has(&nodes[2].kafka(), 250);

    // One that was given up comes back.
    nodes[1].kill();
    nodes[1].put_data(old);
    nodes[1].join(&join);
    let said = nodes[1].says("was recovered without this node as cluster");
    assert!(said.contains(&now.0) && said.contains("corelog log salvage"));
    assert_eq!(nodes[1].ends(), Some(1));

    writer.write();
    writer.end();
    has(&alone, 300);
}

/// As after a cut cable, and somebody takes the others for lost.
#[test]
fn a_majority_that_was_given_up_by_mistake_serves_on() {
    let (mut nodes, join, written) = three_with_records();
    nodes[0].kill();
    is_refused(&nodes[0], &["--lost", "2,3"], "a process responds at");

    nodes[1..].iter_mut().for_each(Node::kill);
    recover(&nodes[0], &["--lost", "2,3"]).unwrap();

    for node in &mut nodes[1..] {
        node.join(&join);
    }
    nodes[1..].iter().for_each(Node::is_ready);
    nodes[0].join(&join);
    nodes[0].is_ready();
    for node in &nodes[1..] {
        node.says("a member was recovered with `corelog log recover`");
    }

    let one = nodes[0].kafka();
    let others = nodes[1].kafka();
    assert_eq!(run(&one, &["produce", "orders"], "here\n").0, 0);
    assert_eq!(run(&others, &["produce", "orders"], "there\nthere\n").0, 0);

    // Also when all start again, and with them a node that has joined since.
    let mut new = Node::new();
    new.join(&nodes[0].name());
    new.is_ready();
    nodes.push(new);

    for node in &mut nodes {
        node.kill();
        node.join(&join);
    }
    nodes.iter().for_each(Node::is_ready);

    assert_eq!(nodes[3].identity().0, nodes[0].identity().0);
    has(&one, written + 1);
    has(&others, written + 2);

    let mut new = Node::new();
    new.join(&nodes[1].name());
    new.says("stop the nodes of the cluster that you have given up");

    for given_up in [0, 3] {
        nodes[given_up].kill();
    }
    new.is_ready();
    assert_eq!(new.identity().0, nodes[1].identity().0);
}

/// The metadata has its majority, and a partition with two copies has none. Nobody is given up for
/// it.
#[test]
fn a_copy_of_the_directory_is_recovered_while_the_node_runs() {
    let (mut nodes, join, brokers) = cluster(3);
    let create = ["topic", "create", "orders", "-p", "6", "-r", "2"];
    assert_eq!(run(&brokers, &create, "").0, 0);

    let mut writer = Writer::start(&brokers);
    writer.write();
    let written = writer.end();
    until_healthy(&brokers);

    nodes[2].kill();
    let mut read = 0;
    for node in &mut nodes[..2] {
        node.kill();
        let copy = copy(node.data());
        node.join(&join);
        node.is_ready();

        let mut beside = Node::new();
        beside.put_data(copy);
        recover(&beside, &["--lost", "3"]).unwrap();
        beside.start(&[]);
        beside.is_ready();

        let (code, found, why) = run(&beside.kafka(), &["consume", "orders", "-e"], "");
        assert_eq!(code, 0, "{why}");
        read += found.lines().count();
    }

    // Some may be on both.
    assert!(read >= written, "{read}");
    assert_eq!(nodes[0].identity().0, nodes[1].identity().0);
}

/// The node doesn't start before the rest is done.
#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn a_recovery_that_is_killed_is_repeated() {
    let (mut nodes, join, written) = three_with_records();
    nodes.iter_mut().for_each(Node::kill);
    let before = copy(nodes[0].data());
    let file = |name: &str| fs::read_to_string(nodes[0].data().join(name)).unwrap();
    let identity = file("node.json");

    let mut kills = 0;
    let is_begun = || file("member.json").contains("recovers");
    let is_named = || file("node.json") != identity;
    let ends: [&dyn Fn() -> bool; 2] = [&is_begun, &is_named];

    for is_due in ends {
        let mut process = ChildGuard::spawn(&mut recovers(&nodes[0], &["--lost", "2,3"]));
        // Poll without a pause, so that the kill comes before the recovery has finished.
        while !is_due() && process.try_wait().unwrap().is_none() {}
        process.kill_and_wait();

        if is_begun() {
            kills += 1;
            let output = Command::new(BINARY)
                .args(["serve", "--data"])
                .arg(nodes[0].data())
                .output()
                .unwrap();
            let said = String::from_utf8(output.stderr).unwrap();
            assert!(said.contains("was cut short"), "{said}");
        }
    }
    assert!(kills > 0);

    if is_begun() {
        recover(&nodes[0], &["--lost", "2,3"]).unwrap();
    }
    nodes[0].join(&join);
    nodes[0].is_ready();
    has(&nodes[0].kafka(), written);

    // The copy that was made before is still one, and takes no name away.
    let mut beside = Node::new();
    beside.put_data(before);
    recover(&beside, &["--lost", "3"]).unwrap();
    beside.start(&[]);
    beside.is_ready();
    has(&beside.kafka(), written);
}

/// What is sound of a damaged copy can be read, and the other partitions go on.
#[test]
fn a_damaged_copy_is_read_only_afterwards() {
    let (mut nodes, join, _) = three_with_records();
    nodes.iter_mut().for_each(Node::kill);

    let journals = bytes(&nodes[0].data().join("journal"));
    let (path, mut journal) = journals.into_iter().next().unwrap();
    let record = journal.windows(3).position(|bytes| bytes == b"v17");
    journal[record.unwrap()] ^= 1;
    fs::write(path, journal).unwrap();

    let said = recover(&nodes[0], &["--lost", "2,3"]).unwrap();
    assert_eq!(said.matches("SOME ARE CORRUPT").count(), 1, "{said}");

    nodes[0].join(&join);
    nodes[0].says("partition is read only");
    nodes[0].is_ready();

    let alone = nodes[0].kafka();
    let is_damaged = |line: &&str| line.contains("SOME ARE CORRUPT");
    let damaged = said.lines().find(is_damaged).unwrap();
    for partition in ["0", "1", "2"] {
        if !damaged.starts_with(&format!("orders:{partition}")) {
            let produce = ["produce", "orders", "-p", partition];
            assert_eq!(run(&alone, &produce, "more\n").0, 0);
        }
    }
}
