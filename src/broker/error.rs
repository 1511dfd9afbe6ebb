//! The broker's errors. The listeners translate them into their protocol's error codes.

use std::fmt;

use corelog_base::{LeaderEpoch, NodeId, Offset};
use corelog_tier::{ProbeError, ReadError};

/// The reason why the broker refused or failed an operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Error {
    /// No such topic or partition in the metadata.
    UnknownPartition,
    /// No topic has this id.
    UnknownTopicId,
    /// The ACLs deny the operation on the topic. Only listeners raise this error, so it is never
    /// sent between nodes.
    TopicForbidden,
    /// Another replica is the leader, or there is no leader. Retriable.
    NotLeader { leader: Option<NodeId>, epoch: LeaderEpoch },
    /// The caller's leader epoch is older than the partition's.
    EpochFenced,
    /// The caller's leader epoch is newer than this replica's. Retriable.
    EpochUnknown,
    /// The offset is below the log start or above the log end.
    OffsetOutOfRange { start: Offset, end: Offset },
    /// The leader has not yet committed an entry of its own term, or the records are in the bucket
    /// and not available here at present. Retriable.
    OffsetNotAvailable,
    /// Too few replicas are in sync or able to store records, so nothing was appended. Retriable.
    NotEnoughReplicas,
    /// The batch was appended, but too few replicas have stored it. Retriable.
    NotEnoughReplicasAfterAppend,
    /// The operation did not complete in time. It may still take effect.
    TimedOut,
    /// The producer has been fenced by a write with a newer producer epoch.
    ProducerFenced,
    /// The batch is out of order: sequence numbers are missing before it. For a conditional
    /// append, the log has changed since it was read.
    SequenceGap,
    /// The batch is a duplicate of one so old that its offset is no longer cached.
    SequenceForgotten,
    /// The batch would open a transaction that is not, or no longer, open at the coordinator.
    NotInTransaction,
    /// The batch is not transactional, but its producer has an open transaction.
    OutsideTransaction,
    /// The partition tracks the maximum number of transactions. Retriable, because retention frees
    /// capacity.
    TransactionsFull,
    /// A transaction coordinator with a newer epoch has written to the partition.
    CoordinatorFenced,
    /// The batch is not valid.
    InvalidBatch(String),
    /// The partition's log has failed or is corrupt. The text gives the cause and the location.
    Storage(String),
    /// A read of the log has failed for a reason that may pass, such as a lack of file descriptors.
    /// Retriable. Other nodes receive it as `OffsetNotAvailable`.
    ReadFailed(String),
    /// The partition refuses local writes, because its only replica is corrupt or its mirror role
    /// forbids them.
    ReadOnly(String),
    /// The batch is larger than one journal entry can be.
    TooLarge,
    /// The disk is full up to its reserve, so nothing was appended. Reads still work. Retriable.
    DiskFull,
    /// The batch was accepted before the disk filled up, and may still be written later. Retriable.
    Stalled,
    /// This node is not the controller. `leader` is the controller, if one is known. Retriable.
    NotController { leader: Option<NodeId> },
    /// This broker is stopping. Retriable elsewhere.
    Stopping,
    /// The controller refused a change of the metadata.
    Cluster(corelog_cluster::Error),
    /// The leader refused a MirrorAppend. This error is never sent between nodes.
    Mirror(MirrorRefusal),
}

/// The reason why a partition's leader refuses a write from a mirror process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MirrorRefusal {
    /// Another mirror process has claimed the partition.
    OtherHolder,
    /// The partition has another role or generation, or is still changing to this one.
    RoleMismatch,
    /// The topic mirrors a source topic with a different id.
    SourceMismatch,
    /// The batch does not start at the log's end.
    OffsetMismatch { end: Offset },
}

/// The result of a broker operation.
pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    /// Converts the error of a read of the log. A caller may give up records after `Storage`, so a
    /// transient error and a log that is closing become `ReadFailed`.
    pub(crate) fn from_read(error: &corelog_log::Error) -> Self {
        if error.is_transient() || error.kind == corelog_log::ErrorKind::Closed {
            Error::ReadFailed(error.to_string())
        } else {
            Error::Storage(error.to_string())
        }
    }

    /// Returns whether the controller refused a metadata change because the client is not
    /// authorized.
    pub fn is_forbidden(&self) -> bool {
        let Error::Cluster(refusal) = self else {
            return false;
        };
        matches!(refusal.kind, corelog_cluster::ErrorKind::Forbidden(_))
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
            Error::OffsetNotAvailable => f.write_str("the new leader is not ready yet, or the bucket has not delivered the records"),
            Error::NotEnoughReplicas => f.write_str(
                "too few replicas are in sync: fewer than a quorum or than min.insync.replicas \
                 store this partition's records; `corelog cluster health` names the others",
            ),
            Error::NotEnoughReplicasAfterAppend => {
                f.write_str("appended, but too few replicas are in sync")
            }
            Error::TimedOut => f.write_str("the request timed out; it may still take effect"),
            Error::ProducerFenced => f.write_str("a newer incarnation of the producer has written"),
            Error::SequenceGap => f.write_str("sequences are missing before this batch"),
            Error::SequenceForgotten => f.write_str("the batch is a duplicate, and its offset is no longer cached"),
            Error::NotInTransaction => f.write_str("the batch is in no open transaction"),
            Error::OutsideTransaction => {
                f.write_str("the producer has a transaction open, and the batch is not in it")
            }
            Error::TransactionsFull => {
                f.write_str("the partition has reached its limit of open transactions")
            }
            Error::CoordinatorFenced => {
                f.write_str("a newer transaction coordinator has written to the partition")
            }
            Error::InvalidBatch(reason) => write!(f, "invalid batch: {reason}"),
            Error::TooLarge => f.write_str(
                "the batch is larger than three quarters of log.journal_file_bytes",
            ),
            Error::Storage(reason) | Error::ReadFailed(reason) => write!(f, "storage: {reason}"),
            Error::ReadOnly(reason) => write!(f, "the partition is read only: {reason}"),
            Error::DiskFull => f.write_str(
                "the disk is full up to its reserve: free space as `corelog cluster health` \
                 advises; appends then resume automatically",
            ),
            Error::Stalled => f.write_str(
                "the disk has filled since the batch was accepted; it may still be written once there \
                 is free space",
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
            Self::OtherHolder => f.write_str("another mirror process holds this partition"),
            Self::RoleMismatch => f.write_str("the partition is not a mirror of this generation"),
            Self::SourceMismatch => f.write_str("the topic mirrors a topic with another id"),
            Self::OffsetMismatch { end } => write!(f, "the next batch must start at offset {end}"),
        }
    }
}

impl std::error::Error for Error {}

impl From<ReadError> for Error {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Unavailable => Self::OffsetNotAvailable,
            ReadError::Lost(message) => Self::Storage(message),
        }
    }
}

/// The failure of an operation that needs both the controller and the bucket, such as `tier init`.
/// The operation can be repeated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TierCommandError {
    /// The metadata could not be confirmed or changed.
    Broker(Error),
    Bucket(corelog_tier::Error),
    /// The operation is unsafe or impossible. The message has the remedy.
    Refused(String),
}

impl From<Error> for TierCommandError {
    fn from(error: Error) -> Self {
        Self::Broker(error)
    }
}

impl From<corelog_tier::Error> for TierCommandError {
    fn from(error: corelog_tier::Error) -> Self {
        Self::Bucket(error)
    }
}

impl From<ProbeError> for TierCommandError {
    fn from(error: ProbeError) -> Self {
        match error {
            ProbeError::Request(error) => Self::Bucket(error),
            ProbeError::Unsuitable(message) => Self::Refused(message),
        }
    }
}

impl fmt::Display for TierCommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Broker(Error::TimedOut) => f.write_str("the controller quorum does not respond"),
            Self::Broker(error) => error.fmt(f),
            Self::Bucket(error) => error.fmt(f),
            Self::Refused(message) => f.write_str(message),
        }
    }
}

impl std::error::Error for TierCommandError {}
