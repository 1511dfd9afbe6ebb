//! What levels that somebody finalizes, and share groups across nodes, added to the questions and answers between
//! brokers. Frozen: a change is a new version beside it. Only a node whose version knows level 4 is asked so.

use rkyv::{Archive, Deserialize, Serialize};

use corelog_base::{GroupId, LogIndex, Member, NodeId, Offset, PartitionIndex, Term, TopicId};
use corelog_cluster::Survivor;
use corelog_consensus::Configuration;
use corelog_coordinator::shares::{
    Acknowledge, Acquire, Acquired, Batch, ConnectionId, Key, Mode, Next, Position, Reply, Request,
    Verdicts,
};

use super::frame::FrameError;
use super::v1::ErrorV1;
use super::{Answer, Question};
use crate::Error;
use crate::api::RemainingReplica;
use crate::api::admin::AdminRequest;

#[derive(Archive, Serialize, Deserialize)]
pub(super) enum QuestionV3 {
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
pub(super) enum AnswerV3 {
    Share(SharedV3),
    End(Result<i64, ErrorV1>),
    /// None if there is no replica that is of use; an error if the node can't say that yet.
    Remains(Result<Option<RemainsV3>, ErrorV1>),
}

#[derive(Archive, Serialize, Deserialize)]
pub(super) struct RemainsV3 {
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
pub(super) struct ShareV3 {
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
pub(super) enum SharedV3 {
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

impl QuestionV3 {
    /// None if an earlier version has a question for it.
    pub(super) fn of(question: &Question) -> Option<Self> {
        match question {
            Question::Admin(AdminRequest::Finalize {
                level,
                validate_only,
            }) => Some(Self::Finalize {
                level: *level,
                validate_only: *validate_only,
            }),
            Question::Share(group, request) => Some(Self::Share(ShareV3::new(*group, request))),
            Question::Admin(AdminRequest::Force(asked)) => Some(Self::Force {
                topic: asked.topic.0,
                partition: asked.partition.0,
                node: asked.replica.node.0,
                replica: asked.replica.id,
            }),
            Question::End(group) => Some(Self::End(group.0)),
            Question::Remains(group) => Some(Self::Remains(group.0)),
            _ => None,
        }
    }
}

impl From<QuestionV3> for Question {
    fn from(question: QuestionV3) -> Self {
        match question {
            QuestionV3::Finalize {
                level,
                validate_only,
            } => Self::Admin(AdminRequest::Finalize {
                level,
                validate_only,
            }),
            QuestionV3::Share(share) => Self::Share(GroupId(share.coordinator), share.into()),
            QuestionV3::End(group) => Self::End(GroupId(group)),
            QuestionV3::Remains(group) => Self::Remains(GroupId(group)),
            QuestionV3::Force {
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

impl AnswerV3 {
    /// None if an earlier version has an answer for it.
    pub(super) fn of(answer: &Answer) -> Option<Self> {
        match answer {
            Answer::Share(reply) => Some(Self::Share(SharedV3::from(reply))),
            Answer::End(end) => {
                let end = end.as_ref().map(|end| end.0);
                Some(Self::End(end.map_err(ErrorV1::from)))
            }
            Answer::Remains(told) => {
                let told = told.as_ref().map(|copy| copy.as_ref().map(RemainsV3::from));
                Some(Self::Remains(told.map_err(ErrorV1::from)))
            }
            _ => None,
        }
    }
}

impl TryFrom<AnswerV3> for Answer {
    type Error = FrameError;

    fn try_from(answer: AnswerV3) -> Result<Self, FrameError> {
        Ok(match answer {
            AnswerV3::Share(reply) => Self::Share(reply.into()),
            AnswerV3::End(Ok(end)) => Self::End(Ok(Offset(end))),
            AnswerV3::End(Err(error)) => Self::End(Err(Error::try_from(error)?)),
            AnswerV3::Remains(Ok(copy)) => {
                Self::Remains(Ok(copy.map(RemainingReplica::try_from).transpose()?))
            }
            AnswerV3::Remains(Err(error)) => Self::Remains(Err(Error::try_from(error)?)),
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
