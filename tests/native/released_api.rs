//! The API of 23bcccd's client, as a program may use it. If this file must change, released
//! programs break.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::Hash;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::time::Duration;

use corelog_native::{
    Ack, Acknowledged, Acks, Builder, Bytes, Client, Codec, ConfigSource, Consumed, Consumer,
    ConsumerBuilder, CoreId, Error, ErrorCode, Isolation, Kind, LeaderEpoch, Mismatch, NewTopic,
    NodeId, Offset, OutOfRange, Partition, PartitionIndex, Position, Producer, ProducerBuilder,
    Properties, Record, Security, SecurityError, TimestampMs, Topic, TopicConfig, TopicDescription,
    TopicId, key_partition,
};

use crate::nodes::{WAIT_MAX, with_timeout};
use crate::{Broker, TOPIC};

const FIRST: PartitionIndex = PartitionIndex(0_i32);

/// Compiles if each type has these traits, and may move between threads.
macro_rules! have {
    ([$($traits:tt)*] $($type:ty),*) => {
        const _: () = {
            const fn has<T: Send + Sync + Unpin + 'static + $($traits)*>() {}
            $(has::<$type>();)*
        };
    };
}

have!([Sized] Consumer);
have!([Clone] Client, ConsumerBuilder, ProducerBuilder);
have!([Clone + UnwindSafe + RefUnwindSafe] Producer);
have!([Clone + Debug] Builder);
have!([Clone + Debug + Default] NewTopic, Properties, Record, Security);
have!([Clone + std::error::Error] Error, SecurityError);
have!([Debug + UnwindSafe + RefUnwindSafe + Future<Output = Result<Acknowledged, Error>>] Ack);
have!([Clone + Eq + Debug + UnwindSafe + RefUnwindSafe]
    Consumed, NewTopic, Record, SecurityError, Topic, TopicConfig, TopicDescription);
have!([Copy + Eq + Debug + UnwindSafe + RefUnwindSafe]
    Acknowledged, Acks, Codec, ConfigSource, ErrorCode, Isolation, Kind, Mismatch, OutOfRange, Partition, Position);
have!([Copy + Ord + Hash + Debug + UnwindSafe + RefUnwindSafe]
    CoreId, LeaderEpoch, NodeId, Offset, PartitionIndex, TimestampMs, TopicId);

/// Compiles if the enum has these variants and no others.
macro_rules! variants {
    ($type:ident: $($variant:ident $(($inner:pat))?),*) => {
        const _: fn($type) = |value| match value {
            $($type::$variant $(($inner))? => {})*
        };
    };
}

variants!(Acks: Committed, All);
variants!(Isolation: Uncommitted, Committed);
variants!(OutOfRange: Earliest, Latest, Fail);
variants!(Position: Earliest, Latest, Offset(Offset(_)), Time(TimestampMs(_)));
variants!(Codec: None, Gzip, Snappy, Lz4, Zstd);
variants!(ConfigSource: Topic, Broker, AllBrokers, BrokerFile, Default, Other(i8::MIN..=i8::MAX));
variants!(Kind: Connect, Disconnected, TimedOut, Protocol, Unsupported, Broker(ErrorCode(_)), Sequence, Record(_),
    Invalid, Closed);

const _: fn(&[u8], i32) -> PartitionIndex = key_partition;
const _: fn(&Client, String) -> ProducerBuilder = Client::producer;
const _: fn(&Client, String) -> ConsumerBuilder = Client::consumer;
const _: fn(&Consumer, PartitionIndex) -> Option<Offset> = Consumer::high_watermark;
const _: fn(&Consumer, PartitionIndex) -> Option<Offset> = Consumer::log_start;
const _: fn(String) -> Result<Security, SecurityError> = Security::from_file;
const _: fn(&Properties) -> Result<Security, SecurityError> = Security::from_properties;
const _: fn(String) -> Result<Properties, SecurityError> = Properties::read;
const _: fn(&str) -> Result<Properties, SecurityError> = Properties::parse;
const _: fn(&Error) -> Option<Mismatch> = Error::mismatch;
const _: fn(&Error) -> bool = Error::is_retriable;
const _: fn(Mismatch) -> &'static str = Mismatch::remedy;

#[tokio::test]
async fn a_released_program_works() {
    let broker = Broker::start();
    // Spawning compiles only if the future of each call is `Send`.
    let program = tokio::spawn(program(broker.native.clone()));
    with_timeout("the program", program).await.unwrap().unwrap();
}

async fn program(address: String) -> Result<(), Error> {
    let builder: Builder = Client::builder()
        .bootstrap(address)
        .name("released")
        .security(Security::plaintext())
        .connect_timeout(WAIT_MAX)
        .request_timeout(WAIT_MAX)
        .retry_for(WAIT_MAX)
        .backoff(Duration::from_millis(5), Duration::from_millis(100))
        .keep_alive(WAIT_MAX)
        .metadata_age_max(WAIT_MAX);
    let client: Client = builder.connect().await?;

    let topic = NewTopic::new().partitions(1_i32).replicas(1_i16).config("retention.ms", "-1");
    client.create_topic(TOPIC, topic.clone().dry()).await?;
    client.create_topic(TOPIC, topic).await?;

    produce(&client).await?;
    consume(&client).await?;
    describe(&client).await?;

    client.delete_topic(TOPIC).await?;
    let error: Error = client.topic("absent").await.unwrap_err();
    assert_eq!(error.kind, Kind::Broker(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
    assert_eq!((error.code(), error.context), (Some(3_i16), "topic 'absent'".to_owned()));
    Ok(())
}

fn record() -> Record {
    Record {
        value: Some(Bytes::from("v")),
        key: Some(Bytes::from("k")),
        headers: vec![(Bytes::from("h"), Some(Bytes::from("1")))],
        partition: Some(FIRST),
        timestamp: Some(TimestampMs(7_i64)),
    }
}

async fn produce(client: &Client) -> Result<(), Error> {
    let builder = client
        .producer(TOPIC)
        .acks(Acks::All)
        .compression(Codec::Lz4)
        .idempotent(true)
        .in_flight(2_usize)
        .batch_bytes(1_usize << 16)
        .buffer_bytes(1_u32 << 20)
        .delivery_timeout(WAIT_MAX)
        .create_topic();
    let producer: Producer = builder.build().await?;

    let built = Record::new("v").key("k").header("h", "1");
    assert_eq!(built.partition(FIRST).timestamp(TimestampMs(7)), record());

    let ack: Ack = producer.send(record()).await?;
    let expected =
        Acknowledged { partition: FIRST, offset: Offset(0_i64), append_time: None::<TimestampMs> };
    assert_eq!(ack.await?, expected);

    let ack: Option<Ack> = producer.try_send(&Record::tombstone("k"))?;
    let () = producer.flush().await;
    let () = producer.close().await?;
    assert_eq!(ack.unwrap().await?.offset, Offset(1));
    Ok(())
}

async fn consume(client: &Client) -> Result<(), Error> {
    let builder = client
        .consumer(TOPIC)
        .partitions([FIRST])
        .start(Position::Latest)
        .positions(BTreeMap::from([(FIRST, Offset(0))]))
        .out_of_range(OutOfRange::Fail)
        .isolation(Isolation::Committed)
        .buffer_bytes(1_u64 << 20)
        .decompressed_bytes_max(1_usize << 20);
    let mut consumer: Consumer = builder.build().await?;

    let expected = Consumed {
        partition: FIRST,
        offset: Offset(0),
        timestamp: TimestampMs(7),
        key: record().key,
        value: record().value,
        headers: record().headers,
    };
    assert_eq!(consumer.next().await?, expected);
    assert_eq!(consumer.position(FIRST), Some(Offset(1)));

    consumer.seek(FIRST, Position::Earliest).await?;
    let batch: Vec<Consumed> = consumer.next_batch().await?;
    assert_eq!(batch[0], expected);

    let ends = BTreeMap::from([(FIRST, Position::Latest)]);
    let offsets: BTreeMap<PartitionIndex, Offset> = client.offsets(TOPIC, &ends).await?;
    consumer.seek_all(ends).await?;
    assert_eq!(consumer.positions(), offsets);
    Ok(())
}

async fn describe(client: &Client) -> Result<(), Error> {
    let all: Vec<Topic> = client.topics().await?;
    let Topic { name, id: TopicId(id), partitions, .. } = client.topic(TOPIC).await?;
    assert!(all.iter().any(|t| t.name == name && t.id.0 == id));

    let Partition { index, leader, epoch: LeaderEpoch(_), core: CoreId(core) } = partitions[0];
    assert!(index == FIRST && matches!(leader, Some(NodeId(0..))));
    let addresses: Vec<String> = client.addresses();
    assert_eq!(client.leader_address(&partitions[0])?, addresses[usize::from(core)]);

    let description = client.describe_topic(TOPIC).await?;
    assert_eq!(description.config("retention.ms"), Some("-1"));
    let TopicDescription { replicas, configs } = description;
    assert_eq!(replicas, 1_i16);
    assert!(configs.contains(&TopicConfig {
        name: "retention.ms".to_owned(),
        value: Some("-1".to_owned()),
        source: ConfigSource::Topic,
    }));
    Ok(())
}

/// A program that matches on the cause of a record's error names this type.
const _: Kind = Kind::Record(corelog_record::Kind::TooLarge);
