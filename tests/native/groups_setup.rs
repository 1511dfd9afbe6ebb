//! Brokers, members and records for the tests of groups.

use std::ops::Range;
use std::process::Command;

use corelog_faults::Serve;
use corelog_native::{
    Client, Event, GroupConsumer, GroupConsumerBuilder, Message, NewTopic, PartitionIndex,
    Position, Record, TopicPartition,
};
use serde_json::Value;

use crate::nodes::{soon, until};
use crate::{BINARY, Broker, TOPIC, free_address};

pub(crate) const GROUP: &str = "billing";
pub(crate) const DESCRIBE: [&str; 5] = ["group", "describe", GROUP, "--format", "json"];

/// No test waits for as long as its heartbeat interval or its session timeout.
pub(crate) fn broker() -> Broker {
    broker_with(100_000, |serve| serve)
}

/// A session lasts for ten heartbeats.
pub(crate) fn broker_with(heartbeat_ms: u32, change: impl FnOnce(Serve) -> Serve) -> Broker {
    let kafka = free_address();
    let native = free_address();
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut serve = Serve::new(BINARY).kafka(&kafka).native(&native).cores(2);
    for (name, value) in [
        ("offsets.topic.num.partitions", 1),
        ("transaction.state.log.num.partitions", 1),
        ("group.consumer.heartbeat.interval.ms", heartbeat_ms),
        ("group.consumer.session.timeout.ms", 10 * heartbeat_ms),
    ] {
        serve = serve.args(["--set", &format!("broker.{name}={value}")]);
    }
    let process = change(serve.data(dir.path())).start();
    Broker {
        process,
        kafka,
        native,
        dir,
    }
}

pub(crate) fn run(broker: &Broker, arguments: &[&str]) -> Vec<u8> {
    let mut command = Command::new(BINARY);
    let output = command
        .args(arguments)
        .args(["-b", &broker.kafka])
        .output()
        .unwrap();
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    output.stdout
}

pub(crate) fn describe(broker: &Broker) -> Value {
    serde_json::from_slice::<Value>(&run(broker, &DESCRIBE)).unwrap()[0].take()
}

pub(crate) async fn until_lag(broker: &Broker, lag: i64) {
    until("the lag", async || describe(broker)["total_lag"] == lag).await;
}

pub(crate) fn at(topic: &str, partition: i32) -> TopicPartition {
    TopicPartition::new(topic, PartitionIndex(partition))
}

/// A topic with one partition, and these numbers.
pub(crate) async fn create_with(client: &Client, topic: &str, numbers: Range<i32>) {
    client
        .create_topic(topic, NewTopic::new().partitions(1))
        .await
        .unwrap();
    write(client, topic, numbers).await;
}

/// Writes the numbers to the partitions by turns.
pub(crate) async fn write(client: &Client, topic: &str, numbers: Range<i32>) {
    let count = client.topic(topic).await.unwrap().partitions.len();
    let producer = client
        .producer(topic)
        .batch_bytes(1000)
        .build()
        .await
        .unwrap();
    let mut acks = Vec::new();
    for n in numbers {
        let partition = PartitionIndex(n % i32::try_from(count).unwrap());
        acks.push(
            producer
                .send(Record::new(n.to_string()).partition(partition))
                .await
                .unwrap(),
        );
    }
    for ack in acks {
        ack.await.unwrap();
    }
}

pub(crate) fn number(message: &Message) -> i32 {
    let text = std::str::from_utf8(message.value.as_ref().unwrap());
    text.unwrap().parse().unwrap()
}

pub(crate) fn member(client: &Client) -> GroupConsumerBuilder {
    client
        .group(GROUP)
        .topics([TOPIC])
        .start(Position::Earliest)
}

pub(crate) async fn join(builder: GroupConsumerBuilder) -> GroupConsumer {
    soon("a join", tokio::spawn(builder.build()))
        .await
        .unwrap()
        .unwrap()
}

pub(crate) async fn event(consumer: &mut GroupConsumer) -> Event {
    soon("an event", consumer.next_event()).await.unwrap()
}

/// The next records are these numbers, in any order.
pub(crate) async fn expect(consumer: &mut GroupConsumer, numbers: Range<i32>) {
    let mut found = Vec::new();
    for _ in numbers.clone() {
        found.push(number(&soon("a record", consumer.next()).await.unwrap()));
    }
    found.sort_unstable();
    assert_eq!(found, Vec::from_iter(numbers));
}

/// The consumer is polled during `work`, and gets no record.
pub(crate) async fn idling<T>(consumer: &mut GroupConsumer, work: impl Future<Output = T>) -> T {
    tokio::select! {
        biased;
        message = consumer.next() => panic!("{message:?}"),
        done = work => done,
    }
}
