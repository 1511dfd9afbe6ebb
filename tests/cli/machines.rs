//! Servers with several nodes, and nodes in maintenance.

use super::failover::until_healthy;
use super::formation::nodes;
use super::until::{json, until_json, until_output, until_success};
use super::*;

/// Returns the replicas of each partition of a topic.
fn replicas_of(topic: &Value) -> Vec<Vec<i64>> {
    let partitions = topic["partitions"].as_array().unwrap().iter();
    let ids = |partition: &Value| {
        Vec::from_iter(partition["replicas"].as_array().unwrap().iter().filter_map(Value::as_i64))
    };
    partitions.map(ids).collect()
}

#[test]
fn two_nodes_of_one_server_share_no_partition_and_may_stop_together() {
    let (mut nodes, join) = nodes(4);
    for (node, machine) in nodes.iter_mut().zip(["a", "a", "b", "c"]) {
        node.join_with(&join, &["-s", &format!("machine={machine}")]);
    }
    nodes.iter().for_each(|node| node.is_ready());
    let address = nodes[3].kafka();
    let ids = Vec::from_iter(nodes.iter().map(|node| node.identity().1));

    until_success(&address, &words("topic create t -p 12 -r 3"));
    for replicas in replicas_of(&json(&address, &words("topic describe t"))[0]) {
        assert!(!(replicas.contains(&ids[0]) && replicas.contains(&ids[1])), "{replicas:?}");
    }
    until_healthy(&address);

    let may_stop =
        |first: usize, second: usize| format!("cluster may-stop {} {}", ids[first], ids[second]);
    until_success(&address, &words(&may_stop(0, 1)));
    let (code, verdict, _) = run(&address, &words(&may_stop(2, 3)), "");
    assert!(code == 1 && verdict.contains("would lose the quorum: 1 of 3"), "{verdict}");

    // An operator's own choice stays, with a warning.
    let assignment = format!("{},{},{}", ids[0], ids[1], ids[2]);
    until_success(&address, &words(&format!("cluster partitions move t -p 0:{assignment}")));
    let is_named = |(_, report, _): &CommandOutput| {
        report.contains("the majority of the replicas is on the machine a")
    };
    until_output(&address, &words("cluster health"), is_named);

    until_success(&address, &words("topic alter t -s corelog.balance.enable=true"));
    until_output(&address, &words("cluster health"), |output| output.0 == 0 && !is_named(output));

    // The first directory lacks the partitions that its neighbour has.
    nodes.iter_mut().for_each(|node| node.kill());
    let lost = format!("{},{},{}", ids[1], ids[2], ids[3]);
    let dir = nodes[0].data();
    let recover =
        |more: &[&str]| run("", &[&["log", "recover", dir.to_str().unwrap()], more].concat(), "");
    let preview = recover(&[]).1;
    assert!(
        preview.contains(&format!("ONLY THE DIRECTORY OF NODE {} HAS IT", ids[1])),
        "{preview}"
    );

    let (code, _, refusal) = recover(&["--lost", &lost]);
    assert!(code == 1 && refusal.contains("--only-this-directory"), "{refusal}");
    assert_eq!(recover(&["--lost", &lost, "--only-this-directory"]).0, 0);
}

#[test]
fn maintenance_takes_the_leaderships_off_a_node_and_gives_them_back() {
    let (mut nodes, join) = nodes(3);
    nodes.iter_mut().for_each(|node| node.join(&join));
    nodes.iter().for_each(|node| node.is_ready());
    let address = nodes[0].kafka();
    let id = nodes[1].identity().1;
    until_success(&address, &words("topic create t -p 6 -r 3"));
    until_success(&address, &words("topic create single -p 3 -r 1"));
    until_healthy(&address);

    let enabled = json(&address, &words(&format!("cluster maintenance enable {id}")));
    assert_eq!(enabled["staying"].as_array().unwrap().len(), 1, "{enabled}");
    let status_is = |maintenance: bool, leads: i64| {
        let expected =
            serde_json::json!({ "node": id, "maintenance": maintenance, "leads": leads });
        until_json(&address, &words("cluster maintenance status"), |nodes| {
            nodes.as_array().unwrap().contains(&expected)
        });
    };
    status_is(true, 1);

    let (code, report, error) = run(&address, &words("cluster partitions elect t"), "");
    assert!(code != 0 && (report + &error).contains("is in maintenance"), "{error}");
    status_is(true, 1);

    let remedy = format!("corelog cluster maintenance disable {id}");
    until_output(&address, &words("cluster health"), |(code, report, _)| {
        *code == 0 && report.contains(&remedy)
    });
    for _ in 0..2 {
        assert_eq!(run(&address, &words(&remedy)[1..], "").0, 0);
    }
    status_is(false, 3);
    assert_ne!(run(&address, &words("cluster maintenance enable 99"), "").0, 0);
}

#[test]
fn a_server_with_most_nodes_warns_when_alone_and_keeps_a_partial_copy_only_on_request() {
    let (mut nodes, join) = nodes(3);
    for (node, machine) in nodes.iter_mut().zip(["a", "a", "b"]) {
        node.join_with(&join, &["-s", &format!("machine={machine}")]);
    }
    nodes.iter().for_each(|node| node.is_ready());
    let address = nodes[0].kafka();
    let ids = Vec::from_iter(nodes.iter().map(|node| node.identity().1));

    until_success(&address, &words("topic create t -p 1 -r 1"));
    until_success(&address, &words(&format!("cluster partitions move t -p 0:{}", ids[1])));
    until_json(&address, &words("topic describe t"), |topics| {
        replicas_of(&topics[0]) == [[ids[1]]]
    });
    nodes[2].kill();
    let warns = |(_, report, _): &CommandOutput| report.contains("only 1 of 2 machines");
    until_output(&address, &words("cluster health"), warns);

    // The move can't end, because it needs the stopped node too.
    let widen = format!("cluster partitions move t --force -p 0:{},{},{}", ids[0], ids[1], ids[2]);
    until_success(&address, &words(&widen));
    let waits = |(_, moves, _): &CommandOutput| moves.contains("which can't be reached");
    until_output(&address, &words("cluster partitions move-status"), waits);

    nodes.iter_mut().take(2).for_each(|node| node.kill());
    let line = format!("log recover {} --lost {},{}", nodes[0].data().display(), ids[1], ids[2]);
    let (code, _, refusal) = run("", &words(&line), "");
    assert!(code == 1 && refusal.contains("t:0 would start empty or incomplete"), "{refusal}");
}
