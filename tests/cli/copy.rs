//! `consume --format json | produce -f json` loses nothing.

use std::io::{BufRead, BufReader};

use bytes::Bytes;
use corelog_base::{PartitionIndex, TimestampMs};
use corelog_client::{Client, ClientOptions, NewRecord, Producer, ProducerOptions};
use corelog_native::Record;

use super::secure_node::SecureNode;
use super::*;

fn create(broker: &Broker, arguments: &[&str]) {
    let (code, _, error) = broker.run(&[&["topic", "create"], arguments].concat(), "");
    assert_eq!(code, 0, "{error}");
}

fn dump(broker: &Broker, topic: &str) -> String {
    let consume = ["consume", topic, "-e", "--format", "json"];
    let (code, out, error) = broker.run(&consume, "");
    assert_eq!(code, 0, "{error}");
    out
}

/// By partition and offset, without the name of the topic.
fn records(broker: &Broker, topic: &str) -> Vec<Value> {
    let dump = dump(broker, topic);
    let lines = dump.lines().map(|l| serde_json::from_str(l).unwrap());
    let mut records: Vec<Value> = lines.collect();

    for record in &mut records {
        record["topic"].take();
    }
    records.sort_by_key(|r| (r["partition"].as_u64(), r["offset"].as_u64()));
    records
}

/// Every pair of odd keys and values, by a producer that knows nothing of JSON. Returns how many.
async fn fill(address: &str) -> usize {
    let addresses = [address.to_owned()];
    let client = Client::connect(&addresses, ClientOptions::default()).await;
    let producer = Producer::new(&client.unwrap(), ProducerOptions::default()).unwrap();

    let odd = [
        None,
        Some(Bytes::new()),
        Some(Bytes::from("\u{feff}a\tb\r\n\"ü\0\r")),
        Some(Bytes::from_iter(0..=u8::MAX)),
    ];
    let pairs = odd.iter().flat_map(|k| odd.iter().map(move |v| (k, v)));
    for (number, (key, value)) in (0..).zip(pairs) {
        let headers = odd.iter().map(|value| (Bytes::from("h"), value.clone()));
        let record = NewRecord {
            topic: "from".into(),
            partition: Some(PartitionIndex(number % 3)),
            key: key.clone(),
            value: value.clone(),
            headers: headers.take(usize::try_from(number % 5).unwrap()).collect(),
            // From -1 on, which stands for none.
            timestamp: Some(TimestampMs(i64::from(number) * 1000 - 1)),
        };
        producer.send(record).await.unwrap().await.unwrap();
    }

    odd.len() * odd.len()
}

#[test]
fn a_copy_by_pipe_is_equal_to_the_original() {
    let broker = Broker::start();
    create(&broker, &["from", "to", "-p", "3", "-c", "retention.ms=-1"]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let count = runtime.block_on(fill(&broker.address));
    let lines = dump(&broker, "from");
    let from_windows = format!("\u{feff}{}", lines.replace('\n', "\r\n"));
    let copied = broker.run(&["produce", "to", "-f", "json", "-q"], &from_windows);
    assert_eq!(copied, (0, String::new(), String::new()));
    let original = records(&broker, "from");
    assert_eq!(original.len(), count);
    assert_eq!(records(&broker, "to"), original);

    create(&broker, &["narrow", "-c", "retention.ms=-1"]);
    let (code, _, error) = broker.run(&["produce", "narrow", "-f", "json"], &lines);
    assert!(code != 0 && error.contains("--repartition"), "{error}");
    let repartition = ["produce", "narrow", "-f", "json", "--repartition"];
    let (code, out, error) = broker.run(&repartition, &lines);
    assert_eq!((code, out.lines().count()), (0, count), "{error}");
}

#[test]
fn a_wrong_line_ends_the_copy_after_the_lines_before() {
    let broker = Broker::start();
    let input = "{\"topic\":\"t\",\"value\":\"a\"}\n\n{\"key\":\"k\"}\n{\"value\":\"b\"}\n";
    let (code, _, error) = broker.run(&["produce", "-f", "json"], input);
    assert_eq!(code, 2);
    assert!(error.contains("line 3 of the input: it has no value"), "{error}");
    assert_eq!(broker.run(&["consume", "t", "-e"], "").1, "a\n");
}

#[test]
fn a_copy_that_will_not_be_equal_gets_a_warning() {
    let broker = Broker::start();
    create(&broker, &["stamps", "-c", "message.timestamp.type=LogAppendTime"]);
    create(&broker, &["table", "-c", "cleanup.policy=compact"]);

    let line = r#"{"topic":"t","partition":0,"offset":0,"timestamp":5,"key":"k","value":"v"}"#;
    let check = |arguments: &[&str], says: &str| {
        let produce = [&["produce"], arguments].concat();
        let (code, _, error) = broker.run(&produce, &format!("{line}\n{line}\n"));
        assert!(code == 0 && error.contains(says), "{error}");
        assert_eq!(error.lines().count(), usize::from(!says.is_empty()));
    };

    check(&["stamps", "-f", "json"], "replaces the timestamps");
    check(&["table", "-f", "json"], "");

    // This flag is about the output, so the lines themselves are stored.
    check(&["lines", "--format", "json"], "add -f json");
    assert_eq!(records(&broker, "lines")[0]["value"], line);
}

#[test]
fn a_copy_that_retention_will_delete_is_written_and_fails() {
    let broker = Broker::start();
    let lines = "{\"value\":\"new\"}\n{\"timestamp\":5,\"value\":\"old\"}\n{\"value\":\"last\"}\n";

    let (code, out, error) = broker.run(&words("produce week -f json"), lines);
    assert_eq!((code, out.lines().count()), (1, 3), "{error}");
    for part in ["line 2 of the input is older than", "topic alter week --set retention.ms=-1"] {
        assert!(error.contains(part), "{error}");
    }
    assert_eq!(broker.run(&words("consume week -e"), "").1, "new\nold\nlast\n");
}

#[test]
fn a_slow_broker_does_not_hide_a_short_retention() {
    let broker = Broker::start();
    create(&broker, &["hour", "-c", "retention.ms=3600000"]);

    let mut command = Command::new(BINARY);
    command.args(words("produce hour -f json -b")).arg(&broker.address);
    let mut produce = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut input = produce.stdin.take().unwrap();
    let mut deliveries = BufReader::new(produce.stdout.take().unwrap()).lines();

    // The settings are requested at the first record with a timestamp.
    writeln!(input, r#"{{"value":"new"}}"#).unwrap();
    deliveries.next().unwrap().unwrap();
    broker.process.signal("STOP");

    let now = std::time::UNIX_EPOCH.elapsed().unwrap();
    let yesterday_ms = now.as_millis() - 86_400_000;
    writeln!(input, r#"{{"value":"old","timestamp":{yesterday_ms}}}"#).unwrap();
    drop(input);
    #[expect(clippy::disallowed_methods, reason = "the test has its own thread")]
    std::thread::sleep(Duration::from_secs(4));
    broker.process.signal("CONT");

    assert_eq!(deliveries.count(), 1);
    assert_eq!(produce.wait().unwrap().code(), Some(1));
}

#[test]
fn a_copy_of_old_records_fails_if_the_retention_cannot_be_read() {
    let node = SecureNode::start(&[]);
    let password = node.create_user("ann");
    node.run_ok("topic create t");
    node.run_ok("acl allow ann --operation write --topic t");

    fs::write(node.path("input"), r#"{"timestamp":5,"value":"old"}"#).unwrap();
    let produce = format!("produce t -f json -X sasl.username=ann -X sasl.password={password}");
    node.assert_fails(&produce, 1, &["describe-configs", "all records were written"]);

    // The default retention keeps this record, but a shorter one would not.
    let yesterday_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() - 86_400_000;
    let line = format!(r#"{{"timestamp":{yesterday_ms},"value":"old"}}"#);
    fs::write(node.path("input"), line).unwrap();
    node.assert_fails(&produce, 0, &["If its retention is shorter than the default"]);
}

#[test]
fn a_copy_has_no_aborted_record_and_does_not_end_silently_at_an_open_transaction() {
    let (broker, native) = Broker::start_with_native();
    create(&broker, &["t", "-p", "1"]);
    let consume = |flags: &str| broker.run(&words(&format!("consume t {flags}")), "");
    let printed = |values: &str| (0, values.to_owned(), String::new());

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut producer = runtime.block_on(async {
        let client = corelog_native::Client::builder().bootstrap(&native).connect().await.unwrap();
        let builder = client.producer("t").transactional("billing");
        builder.timeout(Duration::from_secs(600)).build().await.unwrap()
    });
    let open = runtime.block_on(async {
        let mut aborted = producer.begin().await.unwrap();
        aborted.send(Record::new("aborted")).await.unwrap().await.unwrap();
        aborted.abort().await.unwrap();

        let mut open = producer.begin().await.unwrap();
        assert_eq!(broker.run(&words("produce t"), "before\n").0, 0);
        open.send(Record::new("open")).await.unwrap().await.unwrap();
        open
    });
    assert_eq!(broker.run(&words("produce t"), "after\n").0, 0);

    assert_eq!(consume("-e --read-uncommitted"), printed("aborted\nbefore\nopen\nafter\n"));
    for flags in ["-e --read-committed", "-e -n 1", "-o :3", "-g readers -n 1"] {
        assert_eq!(consume(flags), printed("before\n"), "{flags}");
    }
    for (flags, expected) in [("-e", "before\n"), ("-o 4:end", "")] {
        let (code, out, error) = consume(flags);
        assert_eq!((code, out.as_str()), (1, expected), "{error}");
        assert!(error.contains("'billing'") && error.contains("0 from offset 3"), "{error}");
    }

    // The transaction ends while the command waits for it.
    let mut command = Command::new(BINARY);
    command.args(words("consume t -e -b")).arg(&broker.address).stdout(Stdio::piped());
    let mut waiting = command.spawn().unwrap();
    let mut lines = BufReader::new(waiting.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(lines.next().unwrap(), "before");

    runtime.block_on(async { open.commit().await }).unwrap();
    assert_eq!(Vec::from_iter(lines), ["open", "after"]);
    assert!(waiting.wait().unwrap().success());
}
