//! Why a broker did not do what another asked.

use rkyv::{Archive, Deserialize, Serialize};

use corelog_base::{LeaderEpoch, NodeId, Offset};
use corelog_cluster::{Kind, ResourceType};

use crate::Error;
use crate::remote::frame::FrameError;

/// `kind` is the place in the list of `refusal`; what a kind does not use is zero or empty.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct ErrorV1 {
    kind: u8,
    node: Option<i32>,
    first: i64,
    second: i64,
    text: String,
}

/// The kinds of refused changes by their number: frozen, new ones follow at the end.
const KINDS: [Kind; 20] = [
    Kind::InvalidTopic,
    Kind::TopicExists,
    Kind::UnknownTopic,
    Kind::UnknownTopicId,
    Kind::InvalidPartitions,
    Kind::InvalidReplicationFactor,
    Kind::InvalidReplicaAssignment,
    Kind::InvalidConfig,
    Kind::InvalidRequest,
    Kind::PolicyViolation,
    Kind::DeletionDisabled,
    Kind::Malformed,
    Kind::NothingMoves,
    Kind::LevelTooLow,
    Kind::UnacceptableCredential,
    Kind::UnknownCredential,
    Kind::Conflict,
    Kind::Forbidden(ResourceType::Topic),
    Kind::Forbidden(ResourceType::Group),
    Kind::Forbidden(ResourceType::Cluster),
];

/// Errors without content, by their number: frozen, new ones follow at the end. Those with content
/// have the numbers from [`FIRST_WITH_CONTENT`] on.
const PLAIN: [Error; 19] = [
    Error::UnknownPartition,
    Error::UnknownTopicId,
    Error::EpochFenced,
    Error::EpochUnknown,
    Error::OffsetNotAvailable,
    Error::NotEnoughReplicas,
    Error::NotEnoughReplicasAfterAppend,
    Error::TimedOut,
    Error::ProducerFenced,
    Error::SequenceGap,
    Error::SequenceForgotten,
    Error::NotInTransaction,
    Error::OutsideTransaction,
    Error::TransactionsFull,
    Error::CoordinatorFenced,
    Error::TooLarge,
    Error::DiskFull,
    Error::Stalled,
    Error::Stopping,
];
const FIRST_WITH_CONTENT: u8 = 200;

impl From<&Error> for ErrorV1 {
    fn from(error: &Error) -> Self {
        let mut out = Self {
            kind: 0,
            node: None,
            first: 0,
            second: 0,
            text: String::new(),
        };
        let with_content = match error {
            Error::NotLeader { leader, epoch } => {
                (out.node, out.first) = (leader.map(|node| node.0), i64::from(epoch.0));
                0
            }
            Error::OffsetOutOfRange { start, end } => {
                (out.first, out.second) = (start.0, end.0);
                1
            }
            Error::InvalidBatch(why) => {
                out.text.clone_from(why);
                2
            }
            Error::Storage(why) => {
                out.text.clone_from(why);
                3
            }
            Error::ReadOnly(why) => {
                out.text.clone_from(why);
                4
            }
            Error::NotController { leader } => {
                out.node = leader.map(|node| node.0);
                5
            }
            Error::Cluster(error) => {
                let kind = KINDS.iter().position(|kind| *kind == error.kind);
                out.first = kind.map_or(-1, |kind| kind as i64);
                out.text.clone_from(&error.message);
                6
            }
            plain => {
                let kind = PLAIN.iter().position(|known| known == plain);
                let kind = kind.expect("every error without content has a number");
                out.kind = u8::try_from(kind).expect("they are few");
                return out;
            }
        };
        out.kind = FIRST_WITH_CONTENT + with_content;
        out
    }
}

impl TryFrom<ErrorV1> for Error {
    type Error = FrameError;

    fn try_from(error: ErrorV1) -> Result<Self, FrameError> {
        if error.kind < FIRST_WITH_CONTENT {
            let plain = PLAIN.get(usize::from(error.kind));
            return plain.cloned().ok_or(FrameError);
        }
        let node = error.node.map(NodeId);
        Ok(match error.kind - FIRST_WITH_CONTENT {
            0 => Error::NotLeader {
                leader: node,
                epoch: LeaderEpoch(i32::try_from(error.first).map_err(|_| FrameError)?),
            },
            1 => Error::OffsetOutOfRange {
                start: Offset(error.first),
                end: Offset(error.second),
            },
            2 => Error::InvalidBatch(error.text),
            3 => Error::Storage(error.text),
            4 => Error::ReadOnly(error.text),
            5 => Error::NotController { leader: node },
            6 => {
                let kind = usize::try_from(error.first).ok();
                let kind = kind.and_then(|kind| KINDS.get(kind)).ok_or(FrameError)?;
                Error::Cluster(corelog_cluster::Error {
                    kind: *kind,
                    message: error.text,
                })
            }
            _ => return Err(FrameError),
        })
    }
}
