//! `corelog bench --generator`: several processes share one load.

use serde_json::Value;

use crate::bench::{json, only_late};
use crate::{Broker, scratch_dir, words};

const CORELOG: &str = env!("CARGO_BIN_EXE_corelog");

/// Runs 200 requests per second on five partitions, with these generators. Returns the exit code,
/// the errors, and result.json if it was written.
fn run_with(broker: &Broker, generators: &[&str], flags: &[&str]) -> (i32, String, Option<Value>) {
    let dir = scratch_dir();
    let mut arguments = words("bench run --topic t --partitions 5 --rate 200 --warmup 0s");
    arguments.extend(flags);
    arguments.extend(["--out", dir.path().to_str().unwrap()]);
    arguments.extend(generators.iter().flat_map(|command| ["--generator", command]));

    let (code, _, error) = broker.run(&arguments, "");
    let path = dir.path().join("result.json");
    (code, error, path.exists().then(|| json(&path)))
}

#[test]
fn one_report_has_each_request_of_each_generator_once() {
    let broker = Broker::start();
    let (_, error, result) = run_with(&broker, &[CORELOG; 2], &["--duration=2s"]);
    let result = result.expect(&error);

    only_late(&result);
    assert_eq!(result["publish_latency_us"]["samples"], 400);
    assert_eq!(result["end_to_end_latency_us"]["samples"], 400);
    for index in [0, 1] {
        assert_eq!(result["generators"][index]["requests_scheduled"], 200);
    }

    let (_, stored, _) = broker.run(&words("consume t -e -o beginning -f %p\\n"), "");
    assert_eq!(stored.lines().count(), 400);
    assert!(["0", "1", "2", "3", "4"].iter().all(|partition| stored.contains(partition)));
}

/// Returns a generator's command that first writes its process id to `pid_file`.
fn recording_its_id(pid_file: &str) -> String {
    format!("sh -c 'echo $$ > {pid_file}; exec \"$0\" \"$@\"' {CORELOG}")
}

#[test]
fn a_generator_that_stands_still_makes_the_run_invalid() {
    let broker = Broker::start();
    let dir = scratch_dir();
    let pid_file = dir.path().join("pid").display().to_string();

    let freeze = format!("--during=id=$(cat {pid_file}); kill -STOP $id; sleep 4; kill -CONT $id");
    let flags = ["--duration=8s", "--driver=kafka", "--at=1s", &freeze];
    let (_, error, result) = run_with(&broker, &[CORELOG, &recording_its_id(&pid_file)], &flags);

    assert_eq!(result.expect(&error)["valid"], false);
    assert!(error.contains("generator 2: it was late: no report for"), "{error}");
}

#[test]
fn a_lost_generator_ends_the_run_and_makes_it_invalid() {
    let broker = Broker::start();
    let dir = scratch_dir();
    let pid_file = dir.path().join("pid").display().to_string();
    let recorded = recording_its_id(&pid_file);

    let kill = format!("--during=kill -9 $(cat {pid_file})");
    let flags = ["--duration=10m", "--driver=kafka", "--at=1s", &kill];
    let (code, error, result) = run_with(&broker, &[CORELOG, &recorded], &flags);

    assert_eq!((code, &result.expect(&error)["valid"]), (1, &Value::Bool(false)));
    assert!(error.contains("generator 2 ended early"), "{error}");
}

#[test]
fn a_generator_whose_input_closes_counts_as_lost() {
    let broker = Broker::start();
    // The loop passes on the orders up to the start.
    let relay = r#"while read -r l; do printf "%s\n" "$l"; case $l in *Start*) break; esac; done"#;
    let cut_off = format!("sh -c '{relay} | \"$0\" \"$@\"' {CORELOG}");
    let (code, error, _) = run_with(&broker, &[CORELOG, &cut_off], &["--duration=10m"]);

    assert!(code == 1 && error.contains("generator 2 ended early, because its input"), "{error}");
}

#[test]
fn no_load_starts_unless_every_generator_is_ready() {
    let broker = Broker::start();
    for (command, expected) in [
        ("false", "generator 2 ended early"),
        ("echo Welcome", "generator 2 wrote \"Welcome bench generator\""),
        (r#"sh -c 'echo "{\"Version\":\"0.1.0\"}"'"#, "generator 2 runs corelog 0.1.0"),
    ] {
        let (code, error, result) = run_with(&broker, &[CORELOG, command], &["--duration=1s"]);
        assert!(code == 1 && result.is_none() && error.contains(expected), "{error}");
    }

    let (code, error, _) = run_with(&broker, &[CORELOG; 6], &["--duration=1s"]);
    assert!(code == 2 && error.contains("raise --partitions"), "{error}");
    assert_eq!(broker.run(&words("consume t -e -o beginning"), "").1, "");
}
