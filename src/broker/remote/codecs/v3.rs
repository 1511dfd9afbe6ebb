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

#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) enum RequestV3 {
    Finalize {
        level: u16,
        validate_only: bool,
    },
    Share(ShareV3),
    End(u64),
    Remains(u64),
    Force {
        topic: [u8; 16],
        partition: i32,
        node: i32,
        replica: u64,
    },
}

#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) enum ResponseV3 {
    Share(SharedV3),
    End(Result<i64, ErrorV1>),
    /// None if there is no replica that is of use; an error if the node can't say that yet.
    Remains(Result<Option<RemainsV3>, ErrorV1>),
}

#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct RemainsV3 {
    node: i32,
    replica: u64,
    term: u64,
    index: u64,
    start: i64,
    end: i64,
    is_whole: bool,
    /// As an entry of the log has it.
    configuration: Vec<u8>,
}

/// For the coordinator of a share group's place in a partition.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct ShareV3 {
    /// Of the coordinator's partition.
    coordinator: u64,
    group: String,
    topic: [u8; 16],
    partition: i32,
    asked: AskedV3,
}

#[derive(Archive, Serialize, Deserialize)]
enum AskedV3 {
    Begin(i64),
    /// Where the log starts.
    Next(i64),
    Cut {
        read: i64,
        end: i64,
    },
    Acquire {
        member: String,
        connection: u64,
        from: i64,
        /// First and last offsets, and whether nobody gets them.
        batches: Vec<(i64, i64, bool)>,
        records_max: u32,
        /// Or up to the end of a batch.
        only_records: bool,
    },
    Acknowledge {
        member: String,
        /// First and last offsets.
        batches: Vec<(i64, i64, Vec<i8>)>,
    },
    Release {
        member: String,
        connection: Option<u64>,
    },
    Read,
    Set(i64),
    Delete,
}

#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) enum SharedV3 {
    Done,
    Unknown,
    Next(Option<i64>),
    /// First and last offsets, and how often they were delivered.
    Acquired(Vec<(i64, i64, i16)>),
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
            PeerRequest::Admin(AdminRequest::Force(asked)) => Self::Force {
                topic: asked.topic.0,
                partition: asked.partition.0,
                node: asked.replica.node.0,
                replica: asked.replica.id,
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
            PeerResponse::RemainingReplica(told) => {
                let told = told.as_ref().map(|copy| copy.as_ref().map(RemainsV3::from));
                Self::Remains(told.map_err(ErrorV1::from))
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
            ResponseV3::Remains(Ok(copy)) => {
                Self::RemainingReplica(Ok(copy.map(RemainingReplica::try_from).transpose()?))
            }
            ResponseV3::Remains(Err(error)) => Self::RemainingReplica(Err(Error::try_from(error)?)),
        })
    }
}

impl From<&RemainingReplica> for RemainsV3 {
    fn from(copy: &RemainingReplica) -> Self {
        Self {
            node: copy.replica.node.0,
            replica: copy.replica.id,
            term: copy.last.0.0,
            index: copy.last.1.0,
            start: copy.offsets.start.0,
            end: copy.offsets.end.0,
            is_whole: copy.is_whole,
            configuration: copy.configuration.encode().to_vec(),
        }
    }
}

impl TryFrom<RemainsV3> for RemainingReplica {
    type Error = FrameError;

    fn try_from(copy: RemainsV3) -> Result<Self, FrameError> {
        Ok(Self {
            replica: Member {
                node: NodeId(copy.node),
                id: copy.replica,
            },
            last: (Term(copy.term), LogIndex(copy.index)),
            offsets: Offset(copy.start)..Offset(copy.end),
            is_whole: copy.is_whole,
            configuration: Configuration::read(&copy.configuration).ok_or(FrameError)?,
        })
    }
}

impl ShareV3 {
    fn new(coordinator: GroupId, request: &Request) -> Self {
        let (key, asked) = match request {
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
                let batches = batches.map(|b| (b.first.0, b.last.0, b.types.clone()));
                let asked = AskedV3::Acknowledge {
                    member: member.clone(),
                    batches: batches.collect(),
                };
                (key, asked)
            }
            Request::Release {
                key,
                member,
                connection,
            } => {
                let asked = AskedV3::Release {
                    member: member.clone(),
                    connection: connection.map(|connection| connection.0),
                };
                (key, asked)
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
            asked,
        }
    }
}

impl From<&Acquire> for AskedV3 {
    fn from(asked: &Acquire) -> Self {
        let batches = asked.batches.iter();
        Self::Acquire {
            member: asked.member.clone(),
            connection: asked.connection.0,
            from: asked.from.0,
            batches: batches
                .map(|batch| (batch.first.0, batch.last.0, batch.control))
                .collect(),
            records_max: asked.records_max,
            only_records: asked.mode == Mode::Records,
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

fn verdicts((first, last, types): (i64, i64, Vec<i8>)) -> Verdicts {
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
                Self::Acquired(acquired.map(|a| (a.first.0, a.last.0, a.count)).collect())
            }
            Reply::Position(position) => Self::Position {
                start: position.start.0,
                done: position.done,
            },
        }
    }
}

impl From<SharedV3> for Reply {
    fn from(shared: SharedV3) -> Self {
        match shared {
            SharedV3::Done => Self::Done,
            SharedV3::Unknown => Self::Unknown,
            SharedV3::Next(offset) => Self::Next(offset.map(Offset)),
            SharedV3::Acquired(acquired) => {
                let one = |(first, last, count)| Acquired {
                    first: Offset(first),
                    last: Offset(last),
                    count,
                };
                Self::Acquired(acquired.into_iter().map(one).collect())
            }
            SharedV3::Position { start, done } => Self::Position(Position {
                start: Offset(start),
                done,
            }),
        }
    }
}
