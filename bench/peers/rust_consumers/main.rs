//! One client of `consumers.py`: `rust-consumers CLIENT ADDRESS TOPIC RECORDS SIZE`.
//!
//! The client `fill` writes the topic. Each other one reads it record by record, as the only member of a new group
//! (KIP-848) that commits automatically every 5 s and at the end. It fails unless the numbers in the values add up.

use std::hint::black_box;
use std::time::Duration;

use corelog_native::{Client, Isolation, NewTopic, Position, Record};
use futures_util::StreamExt;
use rdkafka::consumer::{BaseConsumer, Consumer, StreamConsumer};
use rdkafka::{ClientConfig, Message};

type Outcome = Result<(), Box<dyn std::error::Error>>;

struct Run {
    address: String,
    topic: String,
    group: String,
    records: u64,
    value_bytes: usize,
    read_count: u64,
    read_sum: u64,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome {
    let usage = "usage: rust-consumers fill|native|base|stream ADDRESS TOPIC RECORDS SIZE";
    let arguments: Vec<String> = std::env::args().collect();
    let [_, client, address, topic, records, size] = &arguments[..] else {
        return Err(usage.into());
    };
    let mut run = Run {
        address: address.clone(),
        topic: topic.clone(),
        group: format!("{client}-{}", std::process::id()),
        records: records.parse()?,
        value_bytes: size.parse()?,
        read_count: 0,
        read_sum: 0,
    };
    match client.as_str() {
        "fill" => return run.fill().await,
        "native" => run.native().await?,
        "base" => run.base()?,
        "stream" => run.stream().await?,
        _ => return Err(usage.into()),
    }
    if run.read_sum != (0..run.records).sum::<u64>() {
        return Err("records are missing, or came twice".into());
    }
    Ok(())
}

impl Run {
    async fn fill(&self) -> Outcome {
        let client = Client::builder().bootstrap(&self.address).connect().await?;
        let topic = NewTopic::new().partitions(6);
        client.create_topic(&self.topic, topic).await?;
        let producer = client.producer(&self.topic).batch_bytes(64 << 10);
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

    async fn native(&mut self) -> Outcome {
        let client = Client::builder().bootstrap(&self.address).connect().await?;
        let group = client.group(&self.group).topics([&self.topic]);
        // As librdkafka does by default.
        let group = group.isolation(Isolation::Committed);
        let mut consumer = group.start(Position::Earliest).build().await?;
        while self.read_count < self.records {
            self.touch(consumer.next().await?.value.as_deref())?;
        }
        Ok(consumer.close().await?)
    }

    fn base(&mut self) -> Outcome {
        let consumer: BaseConsumer = self.rdkafka().create()?;
        consumer.subscribe(&[&self.topic])?;
        while self.read_count < self.records {
            if let Some(message) = consumer.poll(Duration::from_secs(1)) {
                self.touch(message?.payload())?;
            }
        }
        Ok(())
    }

    async fn stream(&mut self) -> Outcome {
        let consumer: StreamConsumer = self.rdkafka().create()?;
        consumer.subscribe(&[&self.topic])?;
        // `recv` would register a new stream for each record.
        let mut stream = consumer.stream();
        while self.read_count < self.records {
            let message = stream.next().await;
            self.touch(message.ok_or("the stream has ended")??.payload())?;
        }
        Ok(())
    }

    /// `check.crcs` stays off, which favours librdkafka: the native client checks every batch.
    fn rdkafka(&self) -> ClientConfig {
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", &self.address)
            .set("group.id", &self.group)
            .set("group.protocol", "consumer")
            .set("auto.offset.reset", "earliest")
            // By default it rests for a second whenever its queue is full.
            .set("fetch.queue.backoff.ms", "10");
        config
    }

    /// Reads both ends of a value.
    fn touch(&mut self, value: Option<&[u8]>) -> Outcome {
        let value = value.filter(|value| value.len() == self.value_bytes);
        let value = value.ok_or("a value has the wrong size")?;
        let number = value.first_chunk().ok_or("a value needs 8 bytes or more")?;
        black_box(value.last().copied());
        self.read_sum += u64::from_le_bytes(*number);
        self.read_count += 1;
        Ok(())
    }
}
