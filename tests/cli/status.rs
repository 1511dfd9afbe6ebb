//! `corelog top`, the figures in lists, and what the status page asks for. `tests/page` has the
//! page in a browser.

mod transactions;

use std::io::{BufRead, BufReader};
use std::net::TcpStream;

use serde_json::json;

use super::failover::until_healthy;
use super::formation::{Node, cluster};
use super::until::{until_json, until_output, until_success};
use super::*;

/// The status code, the head and the body. `headers` has a Host.
pub(super) fn get(kafka: &str, path: &str, headers: &[&str]) -> (u16, String, String) {
    let (host, port) = kafka.split_once(':').unwrap();
    let stream = TcpStream::connect((host, port.parse::<u16>().unwrap() + 1)).unwrap();
    http::get(stream, path, headers)
}

const LOCAL: &str = "Host: localhost";

#[track_caller]
fn api(node: &Node, path: &str) -> Value {
    let (code, _, body) = get(&node.kafka(), path, &[LOCAL]);
    assert_eq!(code, 200, "{path}: {body}");
    serde_json::from_str(&body).unwrap()
}

fn has_hint(told: &Value, kind: &str) -> bool {
    told["hints"].as_array().into_iter().flatten().any(|hint| hint["kind"] == kind)
}

fn measured_nodes(status: &Value) -> usize {
    status["nodes"].as_array().unwrap().iter().filter(|node| node["figures"].is_object()).count()
}

#[test]
fn each_node_tells_of_all_and_goes_on_without_a_quorum() {
    let (mut nodes, _, brokers) = cluster(3);
    until_success(&brokers, &["topic", "create", "t", "-p", "3", "-r", "3"]);
    until_healthy(&brokers);
    for partition in ["0", "1", "2"] {
        let written = run(&brokers, &["produce", "t", "-p", partition], "a\nb\n");
        assert_eq!(written.0, 0, "{written:?}");
    }

    until_json(&brokers, &["top"], |status| {
        measured_nodes(status) == 3 && status["topics"][0]["size_bytes"].as_u64() > Some(0)
    });

    // At least two of these are led elsewhere.
    for partition in 0..3 {
        let path = format!("/api/records?topic=t&partition={partition}&offset=1");
        assert_eq!(api(&nodes[0], &path)["records"][0]["value"]["text"], "b");
    }

    let partitions = api(&nodes[0], "/api/partitions?topic=t");
    let ends = partitions["partitions"].as_array().unwrap().iter();
    assert!(ends.map(|row| &row["end"]).eq(["2"; 3].iter()), "{partitions}");

    let first = nodes[0].kafka();
    nodes[2].kill();
    let says = |words: &'static str| {
        move |(code, out, _): &CommandOutput| *code == 1 && out.contains(words)
    };
    until_output(&first, &["cluster", "health"], says("hint: node 3 at "));
    until_json(&first, &["top"], |status| measured_nodes(status) == 2);

    nodes[1].kill();
    let lost = "hint: the quorum is lost: nodes 2 and 3 are down";
    until_output(&first, &["cluster", "health"], says(lost));

    let top = until_success(&first, &["top"]);
    assert!(top.starts_with("not healthy: 3 nodes, 2 down") && top.contains(lost), "{top}");
    assert!(has_hint(&api(&nodes[0], "/api/status"), "quorum_lost"));

    let (code, _, why) = get(&first, "/api/records?topic=t", &[LOCAL]);
    assert!(code == 503 && why.contains("offline"), "{why}");
}

#[test]
fn the_page_refuses_what_it_must_not_show() {
    let mut node = Node::new();
    node.start(&[]);
    node.is_ready();
    let kafka = node.kafka();
    until_success(&kafka, &["topic", "create", "t"]);

    let check = |path: &str, headers: &[&str], expected: u16, words: &str| {
        let (code, head, body) = get(&kafka, path, headers);
        assert!(code == expected && body.contains(words), "{path}: {code} {body}");
        assert!(head.contains("content-security-policy: default-src 'none'"));
    };

    check("/", &[LOCAL], 200, "<title>corelog");
    check("/api/records?topic=t", &[LOCAL], 200, "\"records\":[]");
    for path in ["/api/status", "/api/partitions?topic=t", "/api/records?topic=t"] {
        check(path, &["Host: other.test"], 403, "as localhost");
    }

    let proxied = [LOCAL, "X-Forwarded-For: 192.0.2.7"];
    check("/api/status", &proxied, 200, "\"hints\"");
    check("/api/records?topic=t", &proxied, 403, "only after a login");
    let all = "/api/records?topic=t&partition=all";
    check(all, &proxied, 403, "only after a login");

    check(&format!("{all}&key=k"), &[LOCAL], 400, "leave out key");
    check(&format!("{all}&first=1"), &[LOCAL], 404, "0 to 0");
    check("/api/records?topic=u", &[LOCAL], 404, "no such topic");
    check("/api/records?topic=t&partition=-1", &[LOCAL], 404, "0 to 0");
    check("/api/records?topic=t&offset=x", &[LOCAL], 400, "whole number");
    check("/api/records?topic=t&offset=-9223372036854775808", &[LOCAL], 200, "[]");
    check("/api/partitions?topic=t&first=18446744073709551615", &[LOCAL], 200, "[]");
}

#[test]
fn lists_end_with_size_rate_and_lag() {
    let broker = Broker::start();
    until_success(&broker.address, &["topic", "create", "t", "-p", "2"]);

    let list = ["topic", "list"];
    until_json(&broker.address, &list, |topics| {
        assert_eq!(broker.run(&["produce", "t"], &"x".repeat(999)).0, 0);
        let is_positive = |key: &str| topics[0][key].as_u64() > Some(0);
        is_positive("size_bytes") && is_positive("in_bytes_per_second")
    });

    let words = |line: &str| line.split_whitespace().map(String::from).collect::<Vec<_>>();
    let topics: Vec<_> = until_success(&broker.address, &list).lines().map(words).collect();
    assert_eq!(topics[0], ["NAME", "PARTITIONS", "REPLICAS", "SIZE", "IN/S", "OUT/S"]);
    assert!(topics[1].len() == 6 && topics[1][3].ends_with("kB"), "{topics:?}");

    until_success(&broker.address, &["group", "seek", "g", "--to", "end", "-t", "t"]);
    assert_eq!(broker.run(&["produce", "t"], "a\nb\nc\n").0, 0);

    assert_eq!(broker.json(&["group", "list"])[0]["lag"], 3);
    let groups = until_success(&broker.address, &["group", "list"]);
    let last: Vec<_> = groups.lines().map(|line| words(line).pop().unwrap()).collect();
    assert_eq!(last, ["LAG", "3"]);

    until_success(&broker.address, &["topic", "trim", "t", "-o", "end"]);
    assert_eq!(broker.json(&["group", "list"])[0]["lag"], 0);
    assert_eq!(broker.json(&["group", "describe", "g"])[0]["total_lag"], 0);
    assert!(broker.json(&["cluster", "health"])["hints"].is_array());
}

#[test]
fn a_group_is_watched_as_its_lag_changes() {
    let broker = Broker::start();
    until_success(&broker.address, &["topic", "create", "t"]);
    until_success(&broker.address, &["group", "seek", "g", "--to", "end", "-t", "t"]);

    let mut watch = Command::new("timeout")
        .args(["120", BINARY, "group", "describe", "g", "--watch"])
        .args(["--format", "json", "-b", &broker.address])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let lag = |line: String| serde_json::from_str::<Value>(&line).unwrap()[0]["total_lag"].clone();
    let mut lags = lines.map_while(Result::ok).map(lag).filter(Value::is_number);
    assert_eq!(lags.next(), Some(json!(0)));

    assert_eq!(broker.run(&["produce", "t"], "a\n").0, 0);
    assert!(lags.any(|lag| lag == 1));

    // The next change finds no reader, and that ends it.
    drop(lags);
    assert_eq!(broker.run(&["produce", "t"], "b\n").0, 0);
    assert!(watch.wait().unwrap().success());
}

#[test]
fn a_key_is_found_in_whichever_partition_it_is() {
    let broker = Broker::start();
    until_success(&broker.address, &["topic", "create", "t", "-p", "2"]);
    for (key, partition, values) in [("k", "0", "a\n"), ("kk", "0", "b\n"), ("k", "1", "c\nd\n")] {
        let produce = ["produce", "t", "-k", key, "-p", partition];
        assert_eq!(broker.run(&produce, values).0, 0);
    }
    assert_eq!(broker.run(&["produce", "t"], "no key\n").0, 0);

    let read = |more: &[&str]| {
        let out = until_success(&broker.address, &[&["consume", "t", "-e"], more].concat());
        let mut values: Vec<&str> = out.lines().collect();
        values.sort_unstable();
        values.concat()
    };

    assert_eq!(read(&["--key", "k"]), "acd");
    assert_eq!(read(&["--key", "kk", "-n", "1"]), "b");
    assert_eq!(read(&["--key", ""]), "");

    // A group would commit what was not printed.
    assert_eq!(broker.run(&["consume", "t", "--key", "k", "-g", "g"], "").0, 2);
}

#[test]
fn the_start_names_the_page_and_top_leaves_the_terminal_as_it_was() {
    let mut node = Node::new();
    node.start(&[]);
    let line = node.says("status page http://");
    let kafka = node.kafka();
    let (host, port) = kafka.split_once(':').unwrap();
    let url = format!("http://{host}:{}/", port.parse::<u16>().unwrap() + 1);
    assert!(line.contains(&url), "{line}");

    until_success(&kafka, &["top"]);
    let on_terminal = "import pty, sys; pty.spawn(sys.argv[1:])";
    let script = r#"trap : INT; was=$(stty -g); "$0" top -b "$1"; code=$?; [ "$(stty -g)" = "$was" ] && echo restored $code"#;
    for (key, end) in [(b"q", "restored 0"), (b"\x03", "restored 130")] {
        let mut top = Command::new("timeout")
            .args(["300", "python3", "-c", on_terminal])
            .args(["sh", "-c", script, BINARY, kafka.as_str()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();

        let mut lines = BufReader::new(top.stdout.take().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap().contains("NODE")));
        top.stdin.as_mut().unwrap().write_all(key).unwrap();
        assert!(lines.any(|line| line.unwrap().contains(end)));
        top.wait().unwrap();
    }
}

#[test]
fn top_has_the_phases_of_the_slowest_requests() {
    let (_nodes, _, brokers) = cluster(3);
    until_success(&brokers, &["topic", "create", "slow", "-r", "3"]);
    until_json(&brokers, &["top"], |status| {
        // They are listed for ten seconds only.
        assert_eq!(run(&brokers, &["produce", "slow"], "a\n").0, 0);
        let micros = |phase| status["slowest_produces"][0][format!("{phase}_us")].as_u64();
        let phases = ["queue", "hop", "flush", "replication"].map(micros);
        micros("flush") > Some(0) && micros("total") == phases.into_iter().sum()
    });
}
