//! The wire types that feature level 4 added: finalizing a level, share groups across nodes, and
//! the recovery of offline partitions.

use rkyv::{Archive, Deserialize, Serialize};

use corelog_base::{GroupId, LogIndex, Member, NodeId, Offset, PartitionIndex, Term, TopicId};
use corelog_cluster::Survivor;
use corelog_consensus::Configuration;
use corelog_coordinator::shares::{
    Acknowledge, Acquire, Acquired, Batch, ConnectionId, Key, Mode, Next, Position, Reply, Request,
    Verdicts,
};

use super::traits::wrong_codec;
use super::v1::ErrorV1;
use crate::Error;
use crate::api::RemainingReplica;
use crate::api::admin::AdminRequest;
use crate::remote::frame::{FrameError, PeerRequest, PeerResponse};

/// The wire form of the [`PeerRequest`]s that feature level 4 added.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) enum RequestV3 {
    Finalize/*>FinalizeFeatureLevel*/ {
        level: u16,
        validate_only: bool,
    },
    Share(ShareV3),
    /// Requests the end offset of the partition with this group id.
    End/*>EndOffset*/(u64),
    /// Requests a description of the receiver's replica of this offline group.
    Remains/*>RemainingReplica*/(u64),
    /// Makes a partition continue with only this replica.
    Force/*>ForceReconfigure*/ {
        topic: [u8; 16],
        partition: i32,
        node: i32,
        replica: u64,
    },
}

/// The wire form of the [`PeerResponse`]s that feature level 4 added.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) enum ResponseV3 {
    Share(SharedV3),
    /// A partition's end offset, or the result of a forwarded offset lookup.
    End/*>Offset*/(Result<i64, ErrorV1>),
    /// The sender's replica of an offline partition. `None` if it has no usable replica, and an
    /// error if it can't determine that yet.
    Remains/*>RemainingReplica*/(Result<Option<RemainsV3>, ErrorV1>),
}

/// The wire form of a [`RemainingReplica`].
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct RemainsV3/*>RemainingReplicaV3*/ {
    node: i32,
    replica: u64,
    term/*>last_term*/: u64,
    index/*>last_index*/: u64,
    start/*>log_start*/: i64,
    end/*>log_end*/: i64,
    is_whole/*>is_complete*/: bool,
    /// The Raft configuration, encoded as in a log entry.
    configuration: Vec<u8>,
}

/// The wire form of a request to the coordinator of a share group's state in one partition.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct ShareV3/*>ShareRequestV3*/ {
    /// The Raft group of the coordinator's partition.
    coordinator: u64,
    /// The share group's id.
    group: String,
    topic: [u8; 16],
    partition: i32,
    asked/*>operation*/: AskedV3,
}

/// The wire form of an operation on a share group's state in one partition.
#[derive(Archive, Serialize, Deserialize)]
enum AskedV3/*>ShareOperationV3*/ {
    /// Initializes the group's start offset, unless it has one.
    Begin(i64),
    /// Requests the next offset that can be acquired. The value is the log start.
    Next(i64),
    /// Reports that a read at the offset `read` failed because the log ends at `end`.
    Cut/*>LogTruncated*/ {
        read: i64,
        end: i64,
    },
    /// Locks records for a member, among the batches that were read starting at `from`.
    Acquire {
        member: String,
        connection: u64,
        from: i64,
        /// For each batch: its first and last offset, and whether it must not be delivered.
        batches: Vec<(i64, i64, bool)>,
        records_max: u32,
        /// Whether `records_max` is exact. Otherwise it may be exceeded up to the end of a batch.
        only_records/*>is_limit_strict*/: bool,
    },
    Acknowledge {
        member: String,
        /// For each range: its first and last offset, and the acknowledgement types.
        batches: Vec<(i64, i64, Vec<i8>)>,
    },
    /// Releases the records that a member, or one of its connections, has acquired.
    Release {
        member: String,
        connection: Option<u64>,
    },
    /// Reads the group's position in the partition.
    Read,
    /// Resets the group's start offset, and drops all locks.
    Set(i64),
    /// Deletes the group's state in the partition.
    Delete,
}

/// The wire form of a share coordinator's successful [`Reply`].
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) enum SharedV3/*>ShareResponseV3*/ {
    Done,
    /// The group has no state in the partition, or the member may have lost its lock in a failover.
    Unknown,
    /// The next offset that can be acquired, if any.
    Next(Option<i64>),
    /// For each acquired range: its first and last offset, and its delivery count.
    Acquired(Vec<(i64, i64, i16)>),
    /// The group's start offset, and the number of completed records from there on.
    Position {
        start: i64,
        done: i64,
    },
}

impl From<&PeerRequest> for RequestV3 {
    fn from(request: &PeerRequest) -> Self {
        match request {
            PeerRequest::Admin(AdminRequest::Finalize {
                level,
                validate_only,
            }) => Self::Finalize {
                level: *level,
                validate_only: *validate_only,
            },
            PeerRequest::Share(group, request) => Self::Share(ShareV3::new(*group, request)),
            PeerRequest::Admin(AdminRequest::Force(survivor)) => Self::Force {
                topic: survivor.topic.0,
                partition: survivor.partition.0,
                node: survivor.replica.node.0,
                replica: survivor.replica.id,
            },
            PeerRequest::EndOffset(group) => Self::End(group.0),
            PeerRequest::RemainingReplica(group) => Self::Remains(group.0),
            _ => wrong_codec(),
        }
    }
}

impl From<RequestV3> for PeerRequest {
    fn from(request: RequestV3) -> Self {
        match request {
            RequestV3::Finalize {
                level,
                validate_only,
            } => Self::Admin(AdminRequest::Finalize {
                level,
                validate_only,
            }),
            RequestV3::Share(share) => Self::Share(GroupId(share.coordinator), share.into()),
            RequestV3::End(group) => Self::EndOffset(GroupId(group)),
            RequestV3::Remains(group) => Self::RemainingReplica(GroupId(group)),
            RequestV3::Force {
                topic,
                partition,
                node,
                replica,
            } => Self::Admin(AdminRequest::Force(Survivor {
                topic: TopicId(topic),
                partition: PartitionIndex(partition),
                replica: Member {
                    node: NodeId(node),
                    id: replica,
                },
            })),
        }
    }
}

impl From<&PeerResponse> for ResponseV3 {
    fn from(response: &PeerResponse) -> Self {
        match response {
            PeerResponse::Share(reply) => Self::Share(SharedV3::from(reply)),
            PeerResponse::Offset(end) => {
                let end = end.as_ref().map(|end| end.0);
                Self::End(end.map_err(ErrorV1::from))
            }
            PeerResponse::RemainingReplica(result) => {
                let result = result.as_ref().map(|remaining| remaining.as_ref().map(RemainsV3::from));
                Self::Remains(result.map_err(ErrorV1::from))
            }
            _ => wrong_codec(),
        }
    }
}

impl TryFrom<ResponseV3> for PeerResponse {
    type Error = FrameError;

    fn try_from(response: ResponseV3) -> Result<Self, FrameError> {
        Ok(match response {
            ResponseV3::Share(reply) => Self::Share(reply.into()),
            ResponseV3::End(Ok(end)) => Self::Offset(Ok(Offset(end))),
            ResponseV3::End(Err(error)) => Self::Offset(Err(Error::try_from(error)?)),
            ResponseV3::Remains(Ok(remaining)) => {
                Self::RemainingReplica(Ok(remaining.map(RemainingReplica::try_from).transpose()?))
            }
            ResponseV3::Remains(Err(error)) => Self::RemainingReplica(Err(Error::try_from(error)?)),
        })
    }
}

impl From<&RemainingReplica> for RemainsV3 {
    fn from(remaining: &RemainingReplica) -> Self {
        Self {
            node: remaining.replica.node.0,
            replica: remaining.replica.id,
            term: remaining.last.0.0,
            index: remaining.last.1.0,
            start: remaining.offsets.start.0,
            end: remaining.offsets.end.0,
            is_whole: remaining.is_whole,
            configuration: remaining.configuration.encode().to_vec(),
        }
    }
}

impl TryFrom<RemainsV3> for RemainingReplica {
    type Error = FrameError;

    fn try_from(remaining: RemainsV3) -> Result<Self, FrameError> {
        Ok(Self {
            replica: Member {
                node: NodeId(remaining.node),
                id: remaining.replica,
            },
            last: (Term(remaining.term), LogIndex(remaining.index)),
            offsets: Offset(remaining.start)..Offset(remaining.end),
            is_whole: remaining.is_whole,
            configuration: Configuration::read(&remaining.configuration).ok_or(FrameError)?,
        })
    }
}

impl ShareV3 {
    fn new(coordinator: GroupId, request: &Request) -> Self {
        let (key, operation) = match request {
            Request::Begin { key, start } => (key, AskedV3::Begin(start.0)),
            Request::Next(Next { key, log_start }) => (key, AskedV3::Next(log_start.0)),
            Request::Cut { key, read, end } => (
                key,
                AskedV3::Cut {
                    read: read.0,
                    end: end.0,
                },
            ),
            Request::Acquire(acquire) => (&acquire.key, AskedV3::from(acquire)),
            Request::Acknowledge(Acknowledge {
                key,
                member,
                batches,
            }) => {
                let batches = batches.iter();
                let batches = batches.map(|batch| (batch.first.0, batch.last.0, batch.types.clone()));
                let operation = AskedV3::Acknowledge {
                    member: member.clone(),
                    batches: batches.collect(),
                };
                (key, operation)
            }
            Request::Release {
                key,
                member,
                connection,
            } => {
                let operation = AskedV3::Release {
                    member: member.clone(),
                    connection: connection.map(|connection| connection.0),
                };
                (key, operation)
            }
            Request::Read(key) => (key, AskedV3::Read),
            Request::Set { key, start } => (key, AskedV3::Set(start.0)),
            Request::Delete(key) => (key, AskedV3::Delete),
        };
        Self {
            coordinator: coordinator.0,
            group: key.group.clone(),
            topic: key.topic.0,
            partition: key.partition,
            asked: operation,
        }
    }
}

impl From<&Acquire> for AskedV3 {
    fn from(acquire: &Acquire) -> Self {
        let batches = acquire.batches.iter();
        Self::Acquire {
            member: acquire.member.clone(),
            connection: acquire.connection.0,
            from: acquire.from.0,
            batches: batches
                .map(|batch| (batch.first.0, batch.last.0, batch.control))
                .collect(),
            records_max: acquire.records_max,
            only_records: acquire.mode == Mode::Records,
        }
    }
}

impl From<ShareV3> for Request {
    fn from(share: ShareV3) -> Self {
        let key = Key {
            group: share.group,
            topic: TopicId(share.topic),
            partition: share.partition,
        };
        match share.asked {
            AskedV3::Begin(start) => Self::Begin {
                key,
                start: Offset(start),
            },
            AskedV3::Next(log_start) => Self::Next(Next {
                key,
                log_start: Offset(log_start),
            }),
            AskedV3::Cut { read, end } => Self::Cut {
                key,
                read: Offset(read),
                end: Offset(end),
            },
            AskedV3::Acquire {
                member,
                connection,
                from,
                batches,
                records_max,
                only_records,
            } => {
                let batch = |(first, last, control)| Batch {
                    first: Offset(first),
                    last: Offset(last),
                    control,
                };
                Self::Acquire(Acquire {
                    key,
                    member,
                    connection: ConnectionId(connection),
                    from: Offset(from),
                    batches: batches.into_iter().map(batch).collect(),
                    records_max,
                    mode: if only_records {
                        Mode::Records
                    } else {
                        Mode::Batches
                    },
                })
            }
            AskedV3::Acknowledge { member, batches } => Self::Acknowledge(Acknowledge {
                key,
                member,
                batches: batches.into_iter().map(verdicts).collect(),
            }),
            AskedV3::Release { member, connection } => Self::Release {
                key,
                member,
                connection: connection.map(ConnectionId),
            },
            AskedV3::Read => Self::Read(key),
            AskedV3::Set(start) => Self::Set {
                key,
                start: Offset(start),
            },
            AskedV3::Delete => Self::Delete(key),
        }
    }
}

/// Decodes the acknowledgements for one range of offsets.
fn verdicts/*>decode_acknowledgements*/((first, last, types): (i64, i64, Vec<i8>)) -> Verdicts {
    Verdicts {
        first: Offset(first),
        last: Offset(last),
        types,
    }
}

impl From<&Reply> for SharedV3 {
    fn from(reply: &Reply) -> Self {
        match reply {
            Reply::Done => Self::Done,
            Reply::Unknown => Self::Unknown,
            Reply::Next(offset) => Self::Next(offset.map(|offset| offset.0)),
            Reply::Acquired(acquired) => {
                let acquired = acquired.iter();
                Self::Acquired(acquired.map(|range| (range.first.0, range.last.0, range.count)).collect())
            }
            Reply::Position(position) => Self::Position {
                start: position.start.0,
                done: position.done,
            },
        }
    }
}

impl From<SharedV3> for Reply {
    fn from(response: SharedV3) -> Self {
        match response {
            SharedV3::Done => Self::Done,
            SharedV3::Unknown => Self::Unknown,
            SharedV3::Next(offset) => Self::Next(offset.map(Offset)),
            SharedV3::Acquired(acquired) => {
                let decode_range = |(first, last, count)| Acquired {
                    first: Offset(first),
                    last: Offset(last),
                    count,
                };
                Self::Acquired(acquired.into_iter().map(decode_range).collect())
            }
            SharedV3::Position { start, done } => Self::Position(Position {
                start: Offset(start),
                done,
            }),
        }
    }
}
