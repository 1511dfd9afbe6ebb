//! The native client: corelog's own protocol over tokio, for programs that write and read events.
//!
//! ```toml
//! [dependencies]
//! corelog-native = { git = "URL" } # where you cloned corelog from
//! tokio = { version = "1", features = ["macros", "rt-multi-thread"] }
//! ```
//!
//! The client asks any node where the partitions are, and then connects straight to the node and core that lead one. It
//! runs on the caller's tokio runtime and owns sockets and buffers, all of them bounded. It never writes a file.
//! Building it takes Unix and a C compiler.
//!
//! ```no_run
//! use corelog_native::{Client, Position, Record};
//!
//! # async fn run() -> Result<(), corelog_native::Error> {
//! let client = Client::builder().bootstrap("127.0.0.1:9192").connect().await?;
//!
//! let producer = client.producer("orders").build().await?;
//! let ack = producer.send(Record::new("book").key("ann")).await?; // waits for room only
//! let written = ack.await?; // waits until it is flushed
//! println!("{}/{}", written.partition, written.offset);
//!
//! let group = client.group("billing").topics(["orders"]);
//! let mut consumer = group.start(Position::Earliest).build().await?;
//! let message = consumer.next().await?;
//! println!("{}: {:?}", message.topic(), message.value);
//! consumer.commit().await?; // the group's next member starts behind this record
//! consumer.close().await?;
//! # Ok(())
//! # }
//! ```
//!
//! | to | start with | which builds |
//! |---|---|---|
//! | write to one topic or many | [`Client::producer`] | [`Producer`] |
//! | write, and commit offsets, exactly once | [`ProducerBuilder::transactional`] | [`TransactionalProducer`] |
//! | share topics in a group, and resume after a restart | [`Client::group`] | [`GroupConsumer`] |
//! | read one topic without a group | [`Client::consumer`] | [`Consumer`] |
//! | read many topics without a group | [`Client::multi_consumer`] | [`MultiConsumer`] |
//!
//! Each consumer is also a [`Stream`](futures_core::Stream).
//!
//! # Behaviour
//!
//! - **Keys** go to the partitions that Kafka's Java client chooses. librdkafka chooses others: if you come from
//!   rust-rdkafka, set [`Partitioner::librdkafka`].
//! - **Order and no duplicates**: a [`Producer`] numbers its batches; after a broken connection or a
//!   change of leader it sends what has no acknowledgement again, in order, under the same
//!   numbers, and the broker tells what it has. Each partition's records are in the order of
//!   [`Producer::send`].
//! - **Clusters**: one bootstrap address is enough. Nodes push each change of leader, and producers and
//!   consumers go there at once. A [`Consumer`] goes on at the next offset, so it skips and repeats nothing.
//! - **No linger**: a record leaves at once if nothing is under way; what is sent while batches are
//!   under way makes the next batch.
//! - **Back-pressure**: [`Producer::send`] waits while [`ProducerBuilder::buffer_bytes`] are not
//!   acknowledged yet; a [`Consumer`] holds [`ConsumerBuilder::buffer_bytes`] at most, and the
//!   broker sends no more than there is room for.
//! - **Security**: [`Builder::security`] adds TLS and a login, from Kafka's `client.properties`.
//! - **Errors** say whether they may pass ([`Error::is_retriable`]); calls try again by themselves
//!   until their time is up. A node that is too old for a call is named at once, with [`Kind::Unsupported`].
//! - **Cancel safety**: each async call says what happens if it is dropped, as by `select!` or a time-out.
//!
//! # Monitoring
//!
//! [`Client::counters`] has the totals of records, bytes, commits and connections. The crate emits `tracing` events under
//! the target `corelog_native`: failed connections at `WARN`, lost ones at `INFO`, and new ones, logins and retries at
//! `DEBUG`. No event holds a record's contents or a secret.

mod admin;
mod backoff;
mod client;
mod cluster;
mod connection;
mod consumer;
mod coordinator;
mod counters;
mod describe;
mod error;
mod group;
mod group_offsets;
mod hello;
mod link;
mod login;
mod membership;
mod offsets;
mod options;
mod producer;
mod released_api;
mod reply;
mod socket;
mod spare_buffers;
mod topic_partition;
mod topics;

#[cfg(test)]
mod testing;

#[cfg(doctest)]
#[doc = include_str!("../../docs/native-client.md")]
mod manual {}

pub use admin::NewTopic;
pub use bytes::Bytes;
pub use client::Client;
pub use consumer::{
    Consumed, Consumer, ConsumerBuilder, Message, MultiConsumer, MultiConsumerBuilder, OutOfRange,
};
pub use corelog_base::{CoreId, LeaderEpoch, NodeId, Offset, PartitionIndex, TimestampMs, TopicId};
pub use corelog_connect::{Mismatch, Properties, Security, SecurityError};
pub use corelog_record::{Codec, key_partition};
pub use corelog_wire::kafka::{ConfigSource, ErrorCode};
pub use counters::Counters;
pub use describe::{TopicConfig, TopicDescription};
pub use error::{Error, Kind};
pub use group::{Commit, Event, GroupConsumer, GroupConsumerBuilder};
pub use group_offsets::GroupOffsets;
pub use offsets::{Isolation, Position};
pub use options::Builder;
pub use producer::{
    Ack, Acknowledged, Acks, Partitioner, Producer, ProducerBuilder, Record, Transaction,
    TransactionalBuilder, TransactionalProducer,
};
pub use topic_partition::TopicPartition;
pub use topics::{Partition, Topic};

#[doc(hidden)]
pub use corelog_wire::native::ApiRange;
#[doc(hidden)]
pub use released_api::Api;
