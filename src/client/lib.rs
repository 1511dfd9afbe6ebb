//! The client: Kafka's protocol over tokio, for the command line, tests and tools.
//!
//! It speaks to corelog and to any Kafka cluster whose brokers know record format 2 (0.11 and
//! later): versions are negotiated for each connection. It runs on a tokio runtime, never on a
//! shard's core, and owns sockets, metadata, and the buffers of producers and consumers. All of
//! them are bounded: see [`Options`], [`ProducerOptions`] and [`ConsumerOptions`].
//!
//! [`Client`] finds the cluster and makes administrative calls; [`Producer`] writes, [`Consumer`]
//! reads partitions that are assigned to it. Every [`Error`] says whether trying again may help;
//! calls try again themselves until [`Options::retry_for`] has passed. [`Security`] adds TLS and a login.

mod acls;
mod assignment;
mod backoff;
mod client;
mod cluster;
mod configs;
mod connection;
mod consumer;
mod cross_check;
mod cursor;
mod each;
mod elections;
mod error;
mod features;
mod fetch;
mod fetched;
mod group_offsets;
mod group_settings;
mod groups;
mod halves;
mod health;
mod lane;
mod log_dirs;
mod metadata;
mod metadata_request;
mod mirror;
mod mirror_offsets;
mod mirror_pair;
mod moves;
mod network;
mod offsets;
mod options;
mod pool;
mod producer;
mod quotas;
mod raw_fetch;
mod raw_write;
mod reply;
mod routed;
mod session;
#[cfg(test)]
mod session_test;
mod status;
#[cfg(test)]
mod testing;
mod throttle;
mod topics;
mod transactions;
mod trouble;
mod users;
mod versions;

pub use acls::{Acl, AclOperation, AclPattern, AclPermission, AclResource};
pub use assignment::{Assignment, ConsumerOptions, OutOfRange, Start};
pub use client::Client;
pub use cluster::{ClusterInfo, ClusterNode, ControllerQuorum};
pub use configs::{ConfigChange, ConfigEntry, ConfigResource};
pub use connection::{AnyRequest, Connection};
pub use consumer::Consumer;
pub use corelog_auth::{Hash, SecretString};
pub use corelog_connect::{Mismatch, Properties, Security, SecurityError};
pub use corelog_record::key_partition;
pub use corelog_wire::kafka::{ConfigSource, Prospect};
pub use elections::{Election, LostMajority};
pub use error::{Error, Kind};
pub use features::Feature;
pub use fetch::{FetchLimits, Wanted};
pub use fetched::ConsumedRecord;
pub use group_offsets::{Commit, GroupOffsets, PartitionOutcomes};
pub use groups::{DescribedGroup, DescribedMember, GroupBeat, GroupMember, ListedGroup};
pub use health::{ClusterHealth, Finding, LackingCopy, LackingPartition, NodeHealth, StopObstacle};
pub use log_dirs::{LogDir, ReplicaSize};
pub use metadata::{Broker, Metadata, PartitionMetadata, TopicFilter, TopicMetadata};
pub use mirror::{MirrorAppend, MirrorEnds, MirroredTopic};
pub use mirror_offsets::{AuthoredOffsets, MirroredOffsetChange, OffsetNoteChange};
pub use mirror_pair::{PairPatterns, PairTopic};
pub use moves::{NodeWish, PartitionMove};
pub use network::{Connecting, Network, Socket};
pub use offsets::{DeletedRecords, FoundOffset, Isolation, OffsetAt};
pub use options::Options;
pub use producer::{Acks, Delivered, Delivery, NewRecord, Producer, ProducerOptions};
pub use quotas::{QuotaEntity, QuotaValues};
pub use raw_fetch::RawFetched;
pub use reply::Reply;
pub use routed::TopicPartition;
pub use topics::{CreatedTopic, NewTopic};
pub use transactions::{DescribedTransaction, ListedTransaction, PartitionProducer};
pub use trouble::Trouble;
pub use users::User;
pub use versions::Versions;
