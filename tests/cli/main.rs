//! Tests the output and the exit codes of the command line, against brokers that each test starts.

mod addresses;
mod administration;
mod advice;
mod authority;
mod authorization;
mod bench;
mod bench_generators;
mod bench_suite;
mod bundle;
mod causes;
mod certificates;
mod closed_output;
mod copy;
mod durability;
mod encodings;
mod failover;
mod files;
mod formation;
mod groups;
mod health;
mod http;
mod input_limits;
mod java_files;
mod join_tokens;
mod joining;
mod kafka_cluster;
mod lagging;
mod leftovers;
mod listings;
mod logging;
mod logins;
mod lost;
mod lost_state;
mod machines;
mod members;
mod metrics;
mod mirror_access;
mod mirror_comparison;
mod mirror_empty_fetch;
mod mirror_groups;
mod mirror_monitor;
mod mirror_pair;
mod mirror_run;
mod mirror_setup;
mod mirror_switch;
mod mirror_tombstones;
mod moving;
mod nearest;
mod operations;
mod owners;
mod policy;
mod preflight;
mod produce;
mod produce_errors;
mod proxy;
mod recover;
mod recover_races;
mod reference;
mod registry;
mod rejoin;
mod remedies;
mod restored;
mod schema;
mod secure_clients;
mod secure_node;
mod secured;
mod service;
mod settings;
mod shares;
mod spellings;
mod status;
mod status_acls;
mod tenants;
mod throttled;
mod tier_client;
mod tier_commands;
mod tier_losses;
mod tier_previews;
mod tier_restore;
mod tls;
mod tune;
mod turning_secure;
mod typed;
mod units;
mod unknown;
mod until;
mod upgrade;
mod variables;
mod without_io_uring;

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use corelog_faults::{ChildGuard, ServeCommand, free_address, poll_pause};
use serde_json::Value;
use tempfile::TempDir;

const BINARY: &str = env!("CARGO_BIN_EXE_corelog");
/// The working directory of commands. The root of the clone is unsuitable: a broker that was
/// started there leaves the default data directory behind, which `config check` reads.
const WORKING_DIR: &str = env!("CARGO_TARGET_TMPDIR");

/// A single broker process on a temporary data directory. Dropping it kills the process.
struct Broker {
    process: ChildGuard,
    /// The address of the Kafka listener.
    address: String,
    dir: TempDir,
}

/// The exit code, standard output and standard error of a command.
type CommandOutput = (i32, String, String);

/// Splits a command line at its spaces.
fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Creates a temporary directory in the build directory, because the system's directory for
/// temporary files may be in memory.
fn scratch_dir() -> TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

impl Broker {
    fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a broker with extra arguments for `corelog serve`, and waits until it is ready.
    fn start_with(arguments: &[&str]) -> Self {
        let dir = scratch_dir();
        let address = free_address();
        let process = serve(dir.path(), &address, arguments);
        Self { process, address, dir }
    }

    /// Starts a broker with a native listener, and returns it with that listener's address.
    fn start_with_native() -> (Self, String) {
        let dir = scratch_dir();
        let [address, native] = [free_address(), free_address()];
        let process = ServeCommand::new(BINARY).kafka(&address).native(&native).data(&dir).start();
        (Self { process, address, dir }, native)
    }

    /// Starts a stopped broker again on the same directory and address, with extra arguments.
    fn restart(&mut self, arguments: &[&str]) {
        self.process = serve(self.dir.path(), &self.address, arguments);
    }

    /// Sends SIGTERM, waits for the exit, and returns whether the exit code is 0.
    fn stop(&mut self) -> bool {
        self.process.stop()
    }

    /// Runs a `corelog` command against this broker, with `input` as its standard input.
    fn run(&self, arguments: &[&str], input: &str) -> CommandOutput {
        run(&self.address, arguments, input)
    }

    /// Runs a command that must succeed with `--format json`, and parses its output.
    fn json(&self, arguments: &[&str]) -> Value {
        let with_format = [arguments, &["--format", "json"]].concat();
        let (code, out, error) = self.run(&with_format, "");
        assert_eq!(code, 0, "{arguments:?}: {error}");
        serde_json::from_str(&out).unwrap()
    }
}

/// Starts a broker on the data directory `dir`, and waits until it is ready.
fn serve(dir: &Path, address: &str, arguments: &[&str]) -> ChildGuard {
    ServeCommand::new(BINARY).kafka(address).args(arguments).data(dir).start()
}

/// Returns a command for the binary that is ended after five minutes. So a command that hangs fails
/// its own test, and does not block the others.
fn corelog_with_timeout() -> Command {
    let mut command = Command::new("timeout");
    command.args(["300", BINARY]);
    command
}

/// Runs a command to its end.
fn output_of(command: &mut Command) -> CommandOutput {
    decode_output(command.output().unwrap())
}

fn decode_output(output: Output) -> CommandOutput {
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

/// Runs a `corelog` command against the broker at `address`, with `input` as its standard input.
fn run(address: &str, arguments: &[&str], input: &str) -> CommandOutput {
    run_with_bytes(address, arguments, input.as_bytes())
}

/// Runs a command like [`run`], with input that need not be UTF-8.
fn run_with_bytes(address: &str, arguments: &[&str], input: &[u8]) -> CommandOutput {
    let mut process = corelog_with_timeout()
        .current_dir(WORKING_DIR)
        .args(arguments)
        .env("CORELOG_BOOTSTRAP", address)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = process.stdin.take().unwrap();

    // Write the input while the output is being read. A command that prints something for each
    // input line stops reading once its output pipe is full.
    let output = std::thread::scope(|scope| {
        // A command that fails at once reads nothing.
        scope.spawn(move || drop(stdin.write_all(input)));
        process.wait_with_output().unwrap()
    });
    decode_output(output)
}

/// Runs `serve` without `--data`, as the README does, twice.
#[test]
fn the_default_data_directory_is_in_the_working_directory() {
    let dir = scratch_dir();
    for _ in 0..2 {
        let serve = ServeCommand::new(BINARY).any_cores();
        drop(serve.with(|command| command.current_dir(dir.path())).start());
        assert!(dir.path().join("corelog-data/node.json").exists());
    }
}

#[test]
fn records_go_in_and_come_out() {
    let mut broker = Broker::start();
    let created = broker.run(&["topic", "create", "orders", "-p", "3"], "");
    assert_eq!((created.0, created.1.as_str()), (0, "Created topic orders\n"));

    let produce = ["produce", "orders", "-f", "%k:%v\\n", "-H", "from:test"];
    let (code, out, _) =
        broker.run(&[&produce[..], &["-p", "1", "-z", "zstd"]].concat(), "a:1\nb:2\n");
    assert_eq!(code, 0);
    assert_eq!(out.lines().count(), 2);
    assert!(out.starts_with("Produced to partition 1 at offset 0 "));

    let tombstone = broker.run(&["produce", "orders", "-k", "a", "-p", "1", "-Z"], "\n");
    assert_eq!(tombstone.0, 0);

    let consume = ["consume", "orders", "-e", "-f", "%t/%p/%o %k=%v (%V) %h\\n"];
    let expected =
        "orders/1/0 a=1 (1) from=test\norders/1/1 b=2 (1) from=test\norders/1/2 a= (-1) \n";
    assert_eq!(broker.run(&consume, "").1, expected);

    let starts =
        [("start", 3), ("1", 2), ("+2", 1), ("-1", 1), ("end", 0), ("@-1h", 3), ("1:2", 1)];
    for (start, count) in starts {
        let read = broker.run(&["consume", "orders", "-e", "-o", start, "-p", "1"], "");
        assert_eq!((read.0, read.1.lines().count()), (0, count), "{start}");
    }

    let record = broker.json(&["consume", "orders", "-n", "1", "-o", "1", "-p", "1"]);
    assert_eq!(record["key"], "b");
    assert_eq!(record["headers"][0]["value"], "test");

    assert!(broker.stop(), "a broker that is asked to stop exits with 0");
    broker.restart(&[]);
    assert_eq!(broker.run(&consume, "").1, expected);
}

#[test]
fn topics_are_listed_changed_trimmed_and_deleted() {
    let broker = Broker::start();
    let create = ["topic", "create", "one", "two", "-p", "2", "-c", "retention.ms=3600000"];
    assert_eq!(broker.run(&create, "").0, 0);

    let list = broker.json(&["topic", "list"]);
    let names: Vec<&str> =
        list.as_array().unwrap().iter().filter_map(|t| t["name"].as_str()).collect();
    assert_eq!(names, ["one", "two"]);

    assert_eq!(broker.run(&["topic", "alter", "one", "--set", "retention.ms=7"], "").0, 0);
    assert_eq!(broker.run(&["topic", "add-partitions", "one", "-n", "1"], "").0, 0);
    assert_eq!(broker.run(&["produce", "one", "-p", "0"], "x\ny\nz\n").0, 0);
    assert_eq!(broker.run(&["topic", "trim", "one", "-o", "2", "-p", "0"], "").0, 0);

    let described = broker.json(&["topic", "describe", "one"]);
    let topic = &described[0];
    assert_eq!(topic["partitions"].as_array().unwrap().len(), 3);
    assert_eq!(topic["partitions"][0]["log_start_offset"], 2);
    assert_eq!(topic["partitions"][0]["high_watermark"], 3);
    let configs = topic["configs"].as_array().unwrap();
    let retention = configs.iter().find(|c| c["key"] == "retention.ms").unwrap();
    assert_eq!(retention["value"], "7");

    assert_eq!(broker.run(&["topic", "delete", "one", "two"], "").0, 0);
    assert_eq!(broker.json(&["topic", "list"]), serde_json::json!([]));
}

#[test]
fn a_group_reads_goes_on_is_moved_and_deleted() {
    let broker = Broker::start();
    let (code, _, error) = broker.run(&["topic", "create", "t"], "");
    assert_eq!(code, 0, "{error}");
    let (code, _, error) = broker.run(&["produce", "t"], "a\nb\nc\nd\n");
    assert_eq!(code, 0, "{error}");
    let read = |count: &str| {
        let (code, out, error) = broker.run(&["consume", "t", "-g", "g", "-n", count], "");
        assert_eq!(code, 0, "{error}");
        out
    };
    assert_eq!(read("1"), "a\n");
    assert_eq!(read("2"), "b\nc\n");
    let groups = broker.json(&["group", "list"]);
    let summary = (&groups[0]["group"], &groups[0]["type"], &groups[0]["state"]);
    assert_eq!(summary, (&"g".into(), &"consumer".into(), &"Empty".into()));
    let described = broker.json(&["group", "describe", "g"]);
    assert_eq!(described[0]["total_lag"], 1);
    assert_eq!(described[0]["partitions"][0]["committed"], 3);

    let (code, out, error) = broker.run(&["group", "seek", "g", "--to", "+1"], "");
    assert_eq!((code, error.as_str()), (0, ""));
    assert!(out.contains("BEFORE") && out.lines().count() == 2, "{out}");
    assert_eq!(read("1"), "b\n");
    let (code, _, _) = broker.run(&["group", "offset-delete", "g", "-t", "t"], "");
    assert_eq!(code, 0);
    assert_eq!(read("1"), "a\n");
    let (code, _, _) = broker.run(&["group", "delete", "g"], "");
    assert_eq!(code, 0);
    let (code, _, error) = broker.run(&["group", "delete", "g"], "");
    assert_eq!(code, 1);
    assert!(error.contains("GROUP_ID_NOT_FOUND"), "{error}");
    let groups = broker.json(&["group", "list"]);
    assert_eq!(groups.as_array().map(Vec::len), Some(0));
}

#[test]
fn errors_have_a_code_and_a_next_step() {
    let broker = Broker::start();
    assert_eq!(broker.run(&["topic", "create", "there"], "").0, 0);

    let check = |arguments: &[&str], input: &str, code: i32, message: &str| {
        let (exit_code, _, error) = broker.run(arguments, input);
        assert_eq!(exit_code, code, "{arguments:?}: {error}");
        assert!(error.contains(message), "{arguments:?}: {error}");
    };

    check(&["topic", "create", "there"], "", 1, "corelog topic describe");
    check(&["topic", "create", "there", "--if-not-exists"], "", 0, "");
    check(&["topic", "describe", "nowhere", "there"], "", 4, "nowhere");
    check(&["topic", "delete", "there", "nowhere"], "", 4, "corelog topic list");
    check(&["consume", "nowhere", "-e"], "", 1, "corelog topic create");
    check(&["txn", "describe", "none"], "", 1, "TRANSACTIONAL_ID_NOT_FOUND");
    check(&["txn", "list", "--states", "Odd"], "", 2, "Odd");
    check(&["txn", "abort"], "", 2, "<ID>");
    check(&["consume", "nowhere", "-o", "soon"], "", 2, "give it as start");
    check(&["produce", "there", "-f", "%k%v"], "", 2, "between two fields");
    check(&["produce"], "x\n", 2, "name a topic");
    check(&["topic", "alter", "there"], "", 2, "--set KEY=VALUE");

    let alter = ["topic", "alter", "nowhere", "--set", "retention.ms=1"];
    until::without_retries(|| check(&alter, "", 1, "corelog topic list"));

    let unused_address = free_address();
    let (code, _, error) = run(&unused_address, &["cluster", "info"], "");
    assert_eq!(code, 3);
    assert!(error.contains("corelog serve"), "{error}");

    let upgrade = broker.json(&["cluster", "upgrade"]);
    assert_eq!(upgrade["level"], upgrade["next"]);
    assert_eq!(upgrade["nodes"][0]["version"], env!("CARGO_PKG_VERSION"));

    let info = broker.json(&["cluster", "info"]);
    assert_eq!(info["controller"], info["brokers"][0]["id"]);
}

#[test]
fn verify_reports_corruption_in_a_stopped_node() {
    let mut broker = Broker::start();
    let small = ["topic", "create", "logs", "-c", "segment.bytes=1048576"];
    assert_eq!(broker.run(&small, "").0, 0);

    let lines: String =
        (0..20_000).map(|n| format!("record {n} of many: {}\n", "x".repeat(100))).collect();
    assert_eq!(broker.run(&["produce", "logs", "-q"], &lines).0, 0);

    let dir = broker.dir.path().to_str().unwrap().to_owned();
    let verify = ["log", "verify", &dir];
    assert_eq!(broker.run(&verify, "").0, 2, "in use");

    assert!(broker.stop());
    let (code, out, _) = broker.run(&verify, "");
    assert_eq!((code, out.as_str()), (0, "no corruption found\n"));
    let intact_dir = broker.dir.path().join("intact");
    assert_eq!(broker.run(&["log", "salvage", &dir, intact_dir.to_str().unwrap()], "").0, 0);

    let topics_dir = broker.dir.path().join("topics");
    let topic = fs::read_dir(topics_dir).unwrap().next().unwrap().unwrap().path();
    let files = fs::read_dir(topic.join("0")).unwrap().map(|f| f.unwrap().path());
    let segment = files
        .filter(|f| f.extension().is_some_and(|e| e == "log"))
        .max_by_key(|f| fs::metadata(f).unwrap().len())
        .unwrap();
    let mut bytes = fs::read(&segment).unwrap();
    bytes[100] ^= 1;
    fs::write(&segment, bytes).unwrap();

    let (code, out, _) = broker.run(&verify, "");
    assert_eq!(code, 1);
    assert!(out.contains(segment.to_str().unwrap()) && out.contains("offsets"), "{out}");

    let salvage_dir = broker.dir.path().join("copies");
    let salvage = ["log", "salvage", &dir, salvage_dir.to_str().unwrap()];
    let (code, out, _) = broker.run(&salvage, "");
    assert!(code == 4 && out.contains(", lost "), "{out}");
    assert_eq!(broker.run(&salvage, "").0, 2, "the directory exists");
}

/// Tests compaction end to end: records are produced, compacted in the background, and consumed.
#[test]
fn a_compacted_topic_keeps_the_last_of_each_key() {
    let broker = Broker::start();
    let configs =
        ["cleanup.policy=compact", "segment.bytes=1048576", "min.cleanable.dirty.ratio=0.01"];
    let configs = configs.iter().flat_map(|c| ["--topic-config", c]);
    let create: Vec<&str> =
        ["topic", "create", "kv", "--partitions", "1"].into_iter().chain(configs).collect();
    assert_eq!(broker.run(&create, "").0, 0);

    let input: String =
        (0..12_000).map(|n| format!("k{}:{n}-{}\n", n % 100, "x".repeat(400))).collect();
    let (code, _, error) = broker.run(&["produce", "kv", "-f", "%k:%v\n"], &input);
    assert_eq!(code, 0, "{error}");

    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let read = ["consume", "kv", "--exit-at-end", "-f", "%o %k %v\n"];
        let (code, out, error) = broker.run(&read, "");
        assert_eq!(code, 0, "{error}");

        let mut last_offsets = BTreeMap::new();
        let mut previous_offset = -1;
        for line in out.lines() {
            let mut words = line.split(' ');
            let offset: i64 = words.next().unwrap().parse().unwrap();
            assert!(offset > previous_offset, "offsets ascend");
            previous_offset = offset;
            last_offsets.insert(words.next().unwrap().to_owned(), offset);
        }

        // However far compaction has got, the last record of each key keeps its offset.
        let expected = (11_900..12_000).map(|n| (format!("k{}", n % 100), n));
        assert_eq!(last_offsets, expected.collect());

        let compacted = out.lines().count() < 6_000;
        if compacted {
            return;
        }
        assert!(Instant::now() < deadline, "nothing is compacted");
        poll_pause();
    }
}

#[test]
fn shells_get_completions() {
    for shell in ["bash", "zsh", "fish"] {
        let (code, out, _) = run("", &["completions", shell], "");
        assert_eq!(code, 0);
        assert!(out.contains("add-partitions"), "{shell}");
    }
}
