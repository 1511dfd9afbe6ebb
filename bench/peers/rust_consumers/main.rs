//! One client of `consumers.py`: `rust-consumers CLIENT ADDRESS TOPIC RECORDS SIZE`.
//!
//! The client `fill` writes the topic. Every other client reads it record by record, as the only
//! member of a new group (KIP-848) that commits automatically every 5 s and at the end. A reader
//! fails unless the sequence numbers in the values have the expected sum.

use std::hint::black_box;
use std::time::Duration;

use corelog_native::{Client, Isolation, NewTopic, Position, Record};
use futures_util::StreamExt;
use rdkafka::consumer::{BaseConsumer, Consumer, StreamConsumer};
use rdkafka::{ClientConfig, Message};

const PARTITIONS: i32 = 6;
const BATCH_BYTES: usize = 64 << 10;

type ClientResult = Result<(), Box<dyn std::error::Error>>;

/// The arguments of one client, and its progress in reading.
struct ClientRun {
    address: String,
    topic: String,
    group: String,
    /// The number of records to write or read.
    records: u64,
    value_bytes: usize,
    read_count: u64,
    /// The sum of the sequence numbers that were read.
    read_sum: u64,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ClientResult {
    let usage = "usage: rust-consumers fill|native|base|stream ADDRESS TOPIC RECORDS SIZE";
    let arguments: Vec<String> = std::env::args().collect();
    let [_, client, address, topic, records, size] = &arguments[..] else {
        return Err(usage.into());
    };

    let mut run = ClientRun {
        address: address.clone(),
        topic: topic.clone(),
        group: format!("{client}-{}", std::process::id()),
        records: records.parse()?,
        value_bytes: size.parse()?,
        read_count: 0,
        read_sum: 0,
    };

    match client.as_str() {
        "fill" => return run.fill_topic().await,
        "native" => run.consume_native().await?,
        "base" => run.consume_rdkafka_base()?,
        "stream" => run.consume_rdkafka_stream().await?,
        _ => return Err(usage.into()),
    }

    if run.read_sum != (0..run.records).sum::<u64>() {
        return Err("records are missing, or were read twice".into());
    }
    Ok(())
}

impl ClientRun {
    /// Creates the topic, and writes values that each begin with their sequence number.
    async fn fill_topic(&self) -> ClientResult {
        let client = Client::builder().bootstrap(&self.address).connect().await?;
        let topic = NewTopic::new().partitions(PARTITIONS);
        client.create_topic(&self.topic, topic).await?;

        let producer = client.producer(&self.topic).batch_bytes(BATCH_BYTES);
        let producer = producer.build().await?;
        for number in 0..self.records {
            let mut value = number.to_le_bytes().to_vec();
            value.resize(self.value_bytes, b'x');
            drop(producer.send(Record::new(value)).await?);
        }

        producer.close().await;
        if client.counters().records_sent != self.records {
            return Err("not all records were written".into());
        }
        Ok(())
    }

    /// Reads the topic with corelog-native.
    async fn consume_native(&mut self) -> ClientResult {
        let client = Client::builder().bootstrap(&self.address).connect().await?;
        let group = client.group(&self.group).topics([&self.topic]);
        // `read_committed` is librdkafka's default.
        let group = group.isolation(Isolation::Committed);
        let mut consumer = group.start(Position::Earliest).build().await?;

        while self.read_count < self.records {
            self.count_value(consumer.next().await?.value.as_deref())?;
        }
        Ok(consumer.close().await?)
    }

    /// Reads the topic with rust-rdkafka's `BaseConsumer`.
    fn consume_rdkafka_base(&mut self) -> ClientResult {
        let consumer: BaseConsumer = self.rdkafka_config().create()?;
        consumer.subscribe(&[&self.topic])?;

        while self.read_count < self.records {
            if let Some(message) = consumer.poll(Duration::from_secs(1)) {
                self.count_value(message?.payload())?;
            }
        }
        Ok(())
    }

    /// Reads the topic with rust-rdkafka's `StreamConsumer`.
    async fn consume_rdkafka_stream(&mut self) -> ClientResult {
        let consumer: StreamConsumer = self.rdkafka_config().create()?;
        consumer.subscribe(&[&self.topic])?;

        // `recv` would register a new stream for each record.
        let mut stream = consumer.stream();
        while self.read_count < self.records {
            let message = stream.next().await;
            self.count_value(message.ok_or("the stream has ended")??.payload())?;
        }
        Ok(())
    }

    /// Returns the configuration of both rust-rdkafka consumers. `check.crcs` stays off, which
    /// favours librdkafka: the native client checks every batch.
    fn rdkafka_config(&self) -> ClientConfig {
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", &self.address)
            .set("group.id", &self.group)
            .set("group.protocol", "consumer")
            .set("auto.offset.reset", "earliest")
            // By default, librdkafka pauses for a second whenever its queue is full.
            .set("fetch.queue.backoff.ms", "10");
        config
    }

    /// Checks a value's size, reads both of its ends, and adds its sequence number to the sum.
    fn count_value(&mut self, value: Option<&[u8]>) -> ClientResult {
        let value = value.filter(|value| value.len() == self.value_bytes);
        let value = value.ok_or("a value has the wrong size")?;
        let number = value.first_chunk().ok_or("a value needs 8 bytes or more")?;
        black_box(value.last().copied());
        self.read_sum += u64::from_le_bytes(*number);
        self.read_count += 1;
        Ok(())
    }
}
