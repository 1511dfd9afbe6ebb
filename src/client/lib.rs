//! A client of Kafka's protocol on tokio, for the command line, the mirror, tests and tools.
//!
//! It works with corelog, and with any Kafka cluster that supports record format 2 (0.11 and
//! later). API versions are negotiated per connection. It runs on a tokio runtime, never on a
//! shard's core. It owns sockets, metadata, and the buffers of producers and consumers. All of them
//! are bounded: see [`Options`], [`ProducerOptions`] and [`ConsumerOptions`].
//!
//! [`Client`] finds the cluster and makes administrative calls. [`Producer`] writes records, and
//! [`Consumer`] reads the partitions that are assigned to it. [`Security`] adds TLS and a login.
//! Every [`Error`] reports whether a retry may help, and calls retry by themselves until
//! [`Options::retry_for`] has passed.
//!
//! Each folder uses only the folders above it in this table:
//!
//! | folder | job |
//! |---|---|
//! | `connection` | one connection: pipelining, API versions, login, throttling |
//! | `routing` | the [`Client`]: metadata, connection pools, the broker for each request |
//! | `admin` | topics, offsets, groups, transactions, configuration, security, health |
//! | `producer` | writes records and raw batches |
//! | `consumer` | reads records and raw batches |
//! | `mirror` | corelog's own requests for mirroring |

mod admin;
mod connection;
mod consumer;
mod error;
mod mirror;
mod options;
mod producer;
mod protocol;
mod routing;
#[cfg(test)]
mod testing;
mod topic_partition;

pub use admin::{
    Acl, AclOperation, AclPattern, AclPermission, AclResource, ClusterHealth, ClusterInfo,
    ClusterNode, Commit, ConfigChange, ConfigEntry, ConfigResource, ControllerQuorum, CreatedTopic,
    DeletedRecords, DescribedGroup, DescribedMember, DescribedTransaction, Election, Feature,
    Finding, FoundOffset, GroupBeat, GroupMember, GroupOffsets, Isolation, LackingCopy,
    LackingPartition, ListedGroup, ListedTransaction, LogDir, LostMajority, NewTopic, NodeHealth,
    NodeWish, OffsetAt, PartitionMove, PartitionOutcomes, PartitionProducer, QuotaEntity,
    QuotaValues, ReplicaSize, StopObstacle, User,
};
pub use connection::{
    AnyRequest, Connecting, Connection, Network, Reply, Socket, Versions,
};
pub use consumer::{
    Assignment, ConsumedRecord, Consumer, ConsumerOptions, FetchLimits, OutOfRange, RawFetched,
    Start, Wanted,
};
pub use corelog_auth::{Hash, SecretString};
pub use corelog_connect::{Mismatch, Properties, Security, SecurityError};
pub use corelog_record::key_partition;
pub use corelog_wire::kafka::{ConfigSource, Prospect};
pub use error::{Error, Kind};
pub use mirror::{
    AuthoredOffsets, MirrorAppend, MirrorEnds, MirroredOffsetChange, MirroredTopic,
    OffsetNoteChange, PairPatterns, PairTopic,
};
pub use options::Options;
pub use producer::{
    Acks, Delivered, Delivery, NewRecord, Producer, ProducerOptions,
};
pub use routing::{
    Broker, Client, Metadata, PartitionMetadata, TopicFilter, TopicMetadata, Trouble,
};
pub use topic_partition::TopicPartition;
