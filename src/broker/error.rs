//! Why the broker did not do what was asked. The listeners translate; nothing here is Kafka's number.

use std::fmt;

use corelog_base::{LeaderEpoch, NodeId, Offset};

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Error {
    /// No such topic or partition in the metadata.
    UnknownPartition,
    /// No topic has this id.
    UnknownTopicId,
    /// The ACLs forbid it. Only a listener says so, and no node says it to another.
    TopicForbidden,
    /// Another replica leads, or none does. Retriable.
    NotLeader {
        leader: Option<NodeId>,
        epoch: LeaderEpoch,
    },
    /// The caller's leader epoch is older than the partition's.
    EpochFenced,
    /// The caller's leader epoch is newer than this replica knows. Retriable.
    EpochUnknown,
    /// Below the log start or above the end of the log.
    OffsetOutOfRange { start: Offset, end: Offset },
    /// The leader has not yet committed an entry of its own term. Retriable.
    OffsetNotAvailable,
    /// Too few replicas are in sync, or store what the leader sends them; nothing was appended. Retriable.
    NotEnoughReplicas,
    /// Appended, but too few replicas hold it. Retriable.
    NotEnoughReplicasAfterAppend,
    /// Not done in time. It may still happen.
    TimedOut,
    /// A newer incarnation of the producer has written.
    ProducerFenced,
    /// Sequences are missing before this batch.
    SequenceGap,
    /// Appended before, so long ago that its offset is forgotten.
    SequenceForgotten,
    /// The batch would begin a transaction of which the coordinator does not know, or not any more.
    NotInTransaction,
    /// The batch is in no transaction, but its producer has one open.
    OutsideTransaction,
    /// The partition remembers as many transactions as it may. Retriable: retention makes room.
    TransactionsFull,
    /// A newer leader of the coordinator of transactions has written.
    CoordinatorFenced,
    /// The batch is not valid.
    InvalidBatch(String),
    /// The partition's log failed or is corrupt; the text names what and where.
    Storage(String),
    /// The partition takes no local writes: its only replica is corrupt, or its role in mirroring forbids them.
    ReadOnly(String),
    /// The batch is larger than one journal entry can be.
    TooLarge,
    /// The disk is full up to its reserve: nothing was appended, reads go on. Retriable.
    DiskFull,
    /// Taken before the disk was full, and not written yet. It may still happen. Retriable.
    Stalled,
    /// Metadata changes go to another broker, if one is known. Retriable.
    NotController { leader: Option<NodeId> },
    /// This broker is stopping. Retriable elsewhere.
    Stopping,
    /// The change of metadata is not valid.
    Cluster(corelog_cluster::Error),
    /// Only for MirrorAppend, so no node says it to another.
    Mirror(MirrorRefusal),
}

/// Why a leader takes nothing from a mirror process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MirrorRefusal {
    /// Another process holds the partition.
    Holder,
    /// The partition has another role or generation, or is still changing to this one.
    Role,
    /// The topic mirrors another one.
    Source,
    /// The batch does not start at the log's end.
    Offset { end: Offset },
}

pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    /// The controller's users or ACLs don't allow the change.
    pub fn is_forbidden(&self) -> bool {
        matches!(self, Error::Cluster(refusal) if matches!(refusal.kind, corelog_cluster::Kind::Forbidden(_)))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::UnknownPartition => f.write_str("this topic or partition does not exist"),
            Error::UnknownTopicId => f.write_str("no topic has this id"),
            Error::TopicForbidden => f.write_str("the ACLs don't allow this on the topic"),
            Error::NotLeader { leader, epoch } => match leader {
                Some(node) => write!(f, "node {node} leads this partition in epoch {epoch}"),
                None => write!(f, "no leader is known after epoch {epoch}"),
            },
            Error::EpochFenced => f.write_str("the leader epoch is older than the partition's"),
            Error::EpochUnknown => f.write_str("the leader epoch is newer than the partition's"),
            Error::OffsetOutOfRange { start, end } => {
                write!(f, "the offset is not within {start} to {end}")
            }
            Error::OffsetNotAvailable => f.write_str("the new leader is not ready yet"),
            Error::NotEnoughReplicas => f.write_str(
                "too few replicas are in sync: fewer than a quorum or than min.insync.replicas \
                 store this partition's records; `corelog cluster health` names the others",
            ),
            Error::NotEnoughReplicasAfterAppend => {
                f.write_str("appended, but too few replicas are in sync")
            }
            Error::TimedOut => f.write_str("not done in time; it may still happen"),
            Error::ProducerFenced => f.write_str("a newer incarnation of the producer has written"),
            Error::SequenceGap => f.write_str("sequences are missing before this batch"),
            Error::SequenceForgotten => f.write_str("appended before, at a forgotten offset"),
            Error::NotInTransaction => f.write_str("the batch is in no open transaction"),
            Error::OutsideTransaction => {
                f.write_str("the producer has a transaction open, and the batch is not in it")
            }
            Error::TransactionsFull => {
                f.write_str("as many transactions are open in the partition as it may have")
            }
            Error::CoordinatorFenced => {
                f.write_str("a newer leader of the transactions' coordinator has written")
            }
            Error::InvalidBatch(why) => write!(f, "invalid batch: {why}"),
            Error::TooLarge => f.write_str(
                "the batch is larger than three quarters of log.journal_file_bytes; or it has over 63 MiB, and the \
                 upgrade of the cluster is not finalized",
            ),
            Error::Storage(why) => write!(f, "storage: {why}"),
            Error::ReadOnly(why) => write!(f, "the partition is read only: {why}"),
            Error::DiskFull => f.write_str(
                "the disk is full up to its reserve: free space, delete records or shorten \
                 retention; appends go on by themselves then",
            ),
            Error::Stalled => f.write_str(
                "the disk has filled since the batch was taken; it may still be written once there \
                 is room",
            ),
            Error::NotController { leader } => match leader {
                Some(node) => write!(f, "node {node} is the controller"),
                None => f.write_str("there is no controller at present"),
            },
            Error::Stopping => f.write_str("this broker is stopping"),
            Error::Cluster(error) => error.fmt(f),
Error::Mirror(refusal) => refusal.fmt(f),
        }
    }
}

impl fmt::Display for MirrorRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Holder => f.write_str("another mirror process holds this partition"),
            Self::Role => f.write_str("the partition is not a mirror of this generation"),
            Self::Source => f.write_str("the topic mirrors a topic with another id"),
            Self::Offset { end } => write!(f, "the next batch must start at offset {end}"),
        }
    }
}

impl std::error::Error for Error {}
