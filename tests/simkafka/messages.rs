//! What workloads ask and are told, as owned values.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{LeaderEpoch, NodeId, Offset, ProducerEpoch, ProducerId, TopicId};
use corelog_wire::kafka::ErrorCode;

/// Older versions of a request name the topic, and newer ones have its id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Partition {
    pub name: &'static str,
    pub topic: TopicId,
    pub index: i32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Leader {
    pub node: NodeId,
    pub epoch: LeaderEpoch,
}

/// An error of one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Refusal {
    pub code: ErrorCode,
    /// Where to ask instead, and its address if the response has one (KIP-951).
    pub leader: Option<(Leader, Option<SocketAddr>)>,
}

#[derive(Clone, Debug)]
pub struct Metadata {
    pub code: ErrorCode,
    pub brokers: BTreeMap<NodeId, SocketAddr>,
    /// Of the partition that was asked for.
    pub leader: Option<Leader>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Acks {
    Leader,
    All,
}

/// The transactional id that batches are written under.
#[derive(Clone, Debug)]
pub struct Transactional {
    pub id: String,
    /// Each transaction has its own epoch, and partitions join it by being written (KIP-890).
    pub has_epochs: bool,
}

/// The present owner of a transactional id.
#[derive(Clone, Debug)]
pub struct Producer {
    pub within: Transactional,
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

pub struct Produce {
    pub acks: Acks,
    pub timeout: Duration,
    pub within: Option<Transactional>,
    pub batches: Vec<(Partition, Bytes)>,
}

pub struct Fetch {
    pub is_read_committed: bool,
    pub wait_max: Duration,
    pub bytes_min: u64,
    pub bytes_max: u64,
    pub parts: Vec<FetchPart>,
}

#[derive(Clone, Copy)]
pub struct FetchPart {
    pub partition: Partition,
    pub offset: Offset,
    pub bytes_max: u64,
}

pub struct Fetched {
    pub high_watermark: Offset,
    /// Whole batches, back to back.
    pub batches: Bytes,
    /// The producer and the first offset of each aborted transaction.
    pub aborted: Vec<(ProducerId, Offset)>,
}

pub struct ShareMember {
    pub group: &'static str,
    pub id: String,
}

pub struct ShareFetch {
    pub partition: Partition,
    pub bytes_max: u64,
    pub records_max: u64,
    /// `records_max` also holds within a batch (KIP-1206).
    pub splits_batches: bool,
}

/// The numbers are those on the wire.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Acknowledgement {
    Accept = 1,
    Release = 2,
}
