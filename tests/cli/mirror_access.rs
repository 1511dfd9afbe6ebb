//! The permissions of a switch, and the commands for when one of two clusters is lost.

use super::failover::until_healthy;
use super::formation::{Node, cluster};
use super::mirror_setup::{ClusterPair, committed_records, run_ok};
use super::secure_node::SecureNode;
use super::until::{until_json, until_output, until_success};
use super::*;

/// Two clusters, of which the source has a record in the topic `t`.
fn pair_with_a_record() -> ClusterPair {
    let pair = ClusterPair::start();
    until_success(&pair.source.address, &words("topic create t -p 1"));
    run_ok(&pair.source, &words("produce t"), "a\n");
    pair
}

/// The arguments of a subcommand of `mirror` that takes `--source`.
fn with_source<'a>(line: &'a str, file: &'a str) -> Vec<&'a str> {
    [vec!["mirror"], words(line), vec!["--source", file]].concat()
}

#[track_caller]
fn switch(pair: &ClusterPair, line: &str) {
    let command = with_source(line, &pair.source_properties);
    until_success(&pair.destination.address, &[&command[..], &["--dry-run"]].concat());
    run_ok(&pair.destination, &[&command[..], &["--timeout", "120s"]].concat(), "");
}

fn start_mirror(file: &str, destination: &Broker) -> ChildGuard {
    let mut command = Command::new(BINARY);
    command.args(with_source("run --topics *", file)).args(["-b", &destination.address]);
    ChildGuard::spawn(&mut command)
}

#[track_caller]
fn await_values(address: &str, topic: &str, expected: &str) {
    until_output(address, &["consume", topic, "-e", "-f", "%v"], |(_, out, _)| {
        out.trim() == expected
    });
}

#[test]
fn the_status_names_only_what_its_reader_may_describe() {
    let source = Broker::start();
    until_success(&source.address, &words("topic create t secret-topic -p 1"));
    run_ok(&source, &words("produce t"), "a\n");
    for group in ["own", "secret-group"] {
        until_success(&source.address, &words(&format!("group seek {group} -t t --to start")));
    }

    // A group with a member has a difference besides its verdict.
    let mut member = Command::new(BINARY);
    member.args(words("consume t -g secret-group -b")).arg(&source.address);
    let _member = ChildGuard::spawn(member.stdout(Stdio::null()));

    let node = SecureNode::start(&[]);
    node.create_user("tenant");
    node.run_ok("acl allow tenant --read t --group own");
    node.run_ok("acl allow tenant --operation describe --cluster");

    let file = node.path("source.properties");
    fs::write(&file, format!("bootstrap.servers={}\n", source.address)).unwrap();
    let mut mirror = Command::new(BINARY);
    mirror.args(with_source("run --topics *", file.to_str().unwrap()));
    mirror.args(["-b", &node.address, "-F"]).arg(node.security_dir().join("client.properties"));
    let _mirror = ChildGuard::spawn(&mut mirror);
    node.run_until("mirror status --format json", |(_, out, _)| {
        out.contains("group 'secret-group'")
    });

    // The first topics carry the differences of groups, and `t` is one of them.
    let (_, out, error) = node
        .run_until("mirror status -F tenant.java --format json", |(_, out, _)| {
            out.contains("\"own\"") && out.contains("blocking")
        });
    assert!(!out.contains("secret") && !error.contains("secret"), "{out}{error}");
    assert!(out.contains("groups that you may not describe"), "{out}");
}

#[test]
fn a_way_back_ends_without_the_source_and_a_new_standby_takes_over() {
    let mut old = pair_with_a_record();
    let mirror = old.start_mirror(&["--topics", "t"]);
    switch(&old, "promote t --reverse");

    drop(mirror);
    assert!(old.source.stop());
    run_ok(&old.destination, &words("produce t"), "b\n");

    let new = ClusterPair::new(old.destination, Broker::start());
    let _mirror = new.start_mirror(&["--topics", "t"]);
    let promote = with_source("promote t --reverse --dry-run", &new.source_properties);
    until_output(&new.destination.address, &promote, |(code, _, error)| {
        *code == 1 && error.contains("end-reverse")
    });

    for line in ["mirror end-reverse t --dry-run", "mirror end-reverse t"] {
        let plan = run_ok(&new.source, &words(line), "");
        assert!(plan.contains("may lack offsets 1 to 1"), "{plan}");
        assert!(plan.contains("the source was not checked"), "{plan}");
    }

    assert!(
        run_ok(&new.source, &words("mirror end-reverse t"), "")
            .contains("has no reverse mirroring")
    );
    until_json(&new.source.address, &words("mirror status"), |status| {
        status["topics"][0]["state"] == "idle"
    });

    switch(&new, "promote t --reverse");
    run_ok(&new.destination, &words("produce t"), "c\n");
    await_values(&new.source.address, "t", "abc");
}

#[test]
fn records_that_went_back_are_not_stranded_once_the_way_back_has_ended() {
    let pair = pair_with_a_record();
    let mirror = pair.start_mirror(&["--topics", "t"]);
    switch(&pair, "promote t --reverse");
    run_ok(&pair.destination, &words("produce t"), "b\n");
    await_values(&pair.source.address, "t", "ab");

    run_ok(&pair.destination, &words("mirror end-reverse t"), "");
    let (code, _, error) =
        pair.destination.run(&with_source("promote t --reverse", &pair.source_properties), "");
    assert!(code == 1 && error.contains("was ended") && !error.contains("stranded"), "{error}");

    // By the time a new process has mirrored another topic, it has looked at this one too.
    drop(mirror);
    run_ok(&pair.source, &words("topic create u -p 1"), "");
    let mirror = pair.start_mirror(&["--topics", "t,u"]);
    pair.until_status("u", |row| row["state"] == "running");
    assert!(!mirror.log().contains("only at the source"), "{}", mirror.log());

    run_ok(&pair.source, &words("topic delete t"), "");
    switch(&pair, "promote t --reverse");
    await_values(&pair.source.address, "t", "ab");
}

#[test]
fn a_fence_is_lifted_while_the_destination_is_down() {
    let mut pair = pair_with_a_record();
    let mirror = pair.start_mirror(&["--topics", "t"]);
    switch(&pair, "promote t");

    drop(mirror);
    run_ok(&pair.destination, &words("produce t"), "b\n");
    assert!(pair.destination.stop());

    for (line, expected, said) in [
        ("unfence t typo", 1, "'typo' matches no topic"),
        ("unfence t --dry-run", 0, "Nothing was changed"),
        ("unfence t", 0, "its fence is lifted"),
        ("unfence t", 0, "has no fence"),
    ] {
        let (code, out, error) =
            pair.destination.run(&with_source(line, &pair.source_properties), "");
        assert!(code == expected && format!("{out}{error}").contains(said), "{line}: {out}{error}");
    }

    run_ok(&pair.source, &words("produce t"), "x\n");
    pair.destination.restart(&[]);
    switch(&pair, "failback t --new-offsets");
    await_values(&pair.source.address, "t", "axb");
}

#[test]
fn a_standby_follows_a_recovered_source_unless_that_has_lost_records() {
    check_standby_of_recovered_source(&[], "the source has truncated its log");
}

#[test]
fn a_standby_also_notices_lost_records_whose_offsets_are_given_again() {
    check_standby_of_recovered_source(&["--keep-offsets"], "the source has lost offsets 1 to 1");
}

/// The standby's records are its own, so it has no mirrored batch to compare.
#[test]
fn a_former_primary_stops_if_its_source_has_jumped_over_its_records() {
    let (mut nodes, _, brokers) = cluster(3);
    let former = Broker::start();
    let dir = scratch_dir();
    let file = format!("{}/source.properties", dir.path().display());
    fs::write(&file, format!("bootstrap.servers={}\n", former.address)).unwrap();
    run_ok(&former, &["topic", "create", "t", "-p", "1"], "");
    run_ok(&former, &["produce", "t"], "a\n");
    let mut mirror = Command::new(BINARY);
    mirror.args(with_source("run --topics t --replicas 1", &file)).args(["-b", &brokers]);
    let _mirror = ChildGuard::spawn(&mut mirror);
    await_values(&brokers, "t", "a");
    until_success(&brokers, &with_source("promote t --reverse", &file));

    let described = run(&brokers, &["topic", "describe", "t", "--format", "json"], "").1;
    let described: Value = serde_json::from_str(&described).unwrap();
    let lost = &described[0]["partitions"][0]["leader"];
    nodes.iter_mut().find(|node| *lost == node.identity().1).unwrap().kill();
    super::lost::until_it_says(&brokers, &["cluster", "recover"], "t:0");
    until_success(&brokers, &["cluster", "recover", "--lost", &lost.to_string()]);
    assert_eq!(run(&brokers, &["produce", "t"], "b\n").0, 0);

    super::lost::until_it_says(&former.address, &["mirror", "status"], "has truncated its log");
    assert_eq!(committed_records(&former, "t"), ["0/0 a"]);
}

/// Recovers a source with these flags. One of its topics loses a record that the standby has.
fn check_standby_of_recovered_source(flags: &[&str], refusal: &str) {
    let (mut nodes, join, brokers) = cluster(3);
    let standby = Broker::start();
    let dir = scratch_dir();
    let file = format!("{}/source.properties", dir.path().display());
    fs::write(&file, format!("bootstrap.servers={brokers}\n")).unwrap();

    let produce =
        |address: &str, topic, value| assert_eq!(run(address, &["produce", topic], value).0, 0);
    let survivor = nodes[0].kafka();

    for topic in ["kept", "cut"] {
        until_success(&brokers, &["topic", "create", topic, "-p", "1"]);
    }
    until_healthy(&brokers);
    produce(&brokers, "kept", "a\n");
    produce(&brokers, "cut", "a\n");

    let mirror = start_mirror(&file, &standby);
    await_values(&standby.address, "kept", "a");

    let others = Vec::from_iter(nodes[1..].iter().map(|node| node.identity().1.to_string()));
    until_healthy(&brokers);
    nodes[0].kill();
    produce(&brokers, "cut", "b\n");
    await_values(&standby.address, "cut", "ab");

    drop(mirror);
    nodes[1..].iter_mut().for_each(Node::kill);
    let mut recover = Command::new(BINARY);
    recover.args(["log", "recover", "--only-this-directory", "--lost", &others.join(",")]);
    recover.args(flags).arg(nodes[0].data());
    assert!(recover.output().unwrap().status.success());

    nodes[0].join(&join);
    await_values(&survivor, "kept", "a");
    await_values(&survivor, "cut", "a");

    let refuses = |line, why| {
        let (code, _, error) = standby.run(&with_source(line, &file), "");
        assert!(code == 1 && error.contains(why), "{line}: {error}");
    };
    refuses("promote kept", "reattach");
    refuses("reattach *", refusal);

    produce(&survivor, "cut", "x\n");
    refuses("reattach cut", "has records that the source lacks");

    let reattach = with_source("reattach kept", &file);
    run_ok(&standby, &reattach, "");
    assert!(run_ok(&standby, &reattach, "").contains("attached already"));

    let _mirror = start_mirror(&file, &standby);
    produce(&survivor, "kept", "c\n");
    await_values(&standby.address, "kept", "ac");
    assert_eq!(committed_records(&standby, "cut"), ["0/0 a", "0/1 b"]);
}

#[test]
fn a_dry_run_names_the_permissions_that_a_switch_and_its_way_back_lack() {
    let source = SecureNode::start(&[]);
    let destination = Broker::start();
    source.run_ok("topic create t -p 1");
    source.create_user("mirror");
    source.run_ok("acl allow mirror --operation read,describe-configs --topic t");
    source.run_ok("acl allow mirror --operation describe --cluster");

    let file = source.path("mirror.java").display().to_string();
    let _mirror = start_mirror(&file, &destination);
    until_success(
        &destination.address,
        &with_source("promote t --no-fence --dry-run --accept permissions", &file),
    );

    let promote = with_source("promote t --reverse", &file);
    for (missing, acl) in [
        ("Alter on the cluster", "alter --cluster"),
        ("Write on the topic", "write --topic t"),
        ("ClusterAction on the cluster", "cluster-action --cluster"),
    ] {
        let (code, out, error) = destination.run(&[&promote[..], &["--dry-run"]].concat(), "");
        assert!(code == 1 && error.contains(missing), "{out}{error}");
        source.run_ok(&format!("acl allow mirror --operation {acl}"));
    }

    // The destination has no ACLs, and nothing else is left to accept.
    let out = run_ok(&destination, &[&promote[..], &["--accept", "permissions"]].concat(), "");
    assert_eq!(out.matches("accepted:").count(), 1, "{out}");
    run_ok(&destination, &words("produce t"), "back\n");
    source.run_until("consume t -e", |(_, out, _)| out.contains("back"));
}
