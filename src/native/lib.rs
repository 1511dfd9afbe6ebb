//! The native client: corelog's own protocol over tokio, for programs that write and read events.
//!
//! ```toml
//! [dependencies]
//! corelog-native = { path = "../corelog/src/native" } # in your checkout
//! tokio = { version = "1", features = ["macros", "rt-multi-thread"] }
//! ```
//!
//! The client gets the partitions' leaders from any node, and then connects directly to the leading
//! node and core. It runs on the caller's tokio runtime and owns sockets and buffers, all of them
//! bounded. It never writes a file. Building it takes Unix and a C compiler.
//!
//! ```no_run
//! use corelog_native::{Client, Position, Record};
//!
//! # async fn run() -> Result<(), corelog_native::Error> {
//! let client = Client::builder().bootstrap("127.0.0.1:9192").connect().await?;
//!
//! let producer = client.producer("orders").build().await?;
//! let ack = producer.send(Record::new("book").key("ann")).await?; // waits only for buffer space
//! let written = ack.await?; // waits until it is flushed
//! println!("{}/{}", written.partition, written.offset);
//! producer.finish().await?; // fails if a record has failed unnoticed
//!
//! let group = client.group("billing").topics(["orders"]);
//! let mut consumer = group.start(Position::Earliest).build().await?;
//! let message = consumer.next().await?;
//! println!("{}: {:?}", message.topic(), message.value);
//! consumer.commit().await?; // the group's next member starts after this record
//! consumer.close().await?;
//! # Ok(())
//! # }
//! ```
//!
//! | to | start with | which builds |
//! |---|---|---|
//! | write to one topic or many | [`Client::producer`] | [`Producer`] |
//! | write in transactions | [`ProducerBuilder::transactional`] | [`TransactionalProducer`] |
//! | share topics in a group, and resume after a restart | [`Client::group`] | [`GroupConsumer`] |
//! | read one topic without a group | [`Client::consumer`] | [`Consumer`] |
//! | read many topics without a group | [`Client::multi_consumer`] | [`MultiConsumer`] |
//!
//! Each consumer is also a [`Stream`](futures_core::Stream).
//!
//! # Behaviour
//!
//! - **Keys** go to the partitions that Kafka's Java client chooses. librdkafka chooses others: if
//!   you come from rust-rdkafka, set [`Partitioner::librdkafka`].
//! - **Order and no duplicates**: a [`Producer`] gives its batches sequence numbers. After a broken
//!   connection or a change of leader, it resends the unacknowledged batches in order, with the
//!   same numbers, and the broker detects duplicates. Each partition's records are in the order of
//!   [`Producer::send`].
//! - **Clusters**: one bootstrap address is enough. Nodes push each change of leader, and producers
//!   and consumers switch at once. A [`Consumer`] continues at the next offset, so it skips and
//!   repeats nothing.
//! - **No linger**: a record is sent at once if nothing is in flight. Records that arrive while
//!   batches are in flight form the next batch.
//! - **Back-pressure**: [`Producer::send`] waits while [`ProducerBuilder::buffer_bytes`] are
//!   unacknowledged. A [`Consumer`] holds at most [`ConsumerBuilder::buffer_bytes`], and the broker
//!   sends no more than fits.
//! - **Security**: [`Builder::security`] adds TLS and a login, from Kafka's `client.properties`.
//! - **Errors** are retriable or not ([`Error::is_retriable`]). Calls retry by themselves until
//!   their time is up. A node that is too old for a call is reported at once, with
//!   [`Kind::Unsupported`].
//! - **Cancel safety**: each async method documents what happens if its future is dropped, as by
//!   `select!` or a timeout.
//!
//! # Monitoring
//!
//! [`Client::counters`] has the totals of records, bytes, commits and connections. The crate emits
//! `tracing` events under the target `corelog_native`: failed connections at `WARN`, lost ones at
//! `INFO`, and new ones, logins and retries at `DEBUG`. No event holds a record's contents or a
//! secret. Failed records whose [`Ack`] was not awaited are logged at `ERROR`, or on standard error
//! if the program has no subscriber.

mod admin;
mod backoff;
mod bootstrap;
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
mod reply;
mod rewind_backoff;
mod socket;
mod spare_buffers;
mod task;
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
