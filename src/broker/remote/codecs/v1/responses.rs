//! The responses and announcements of feature level 2.

use std::collections::BTreeMap;

use rkyv::{Archive, Deserialize, Serialize};

use corelog_base::{
    Gathered, GroupId, LeaderEpoch, LogIndex, NodeId, Offset, PartitionIndex, TimestampMs, TopicId,
};

use super::errors::ErrorV1;
use super::requests::{nodes_in, nodes_out};
use super::segments::SegmentPieceV1;
use super::transactions::JoinedV1;
use crate::api::admin::{AdminReply, CreatedTopic};
use crate::api::{Leadership, Produced, Quorum, Told};
use crate::remote::codecs::archive::WireType;
use crate::remote::codecs::traits::{ResponseCodec, wrong_codec};
use crate::remote::frame::{Frame, FrameError, PeerResponse};
use crate::remote::header::ResponseHeader;
use crate::status::cluster::Behind;
use crate::status::leaders::LeaderNews;
use crate::{Error, Outcomes};

#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct LeaderV1 {
    group: u64,
    leader: Option<i32>,
    epoch: i32,
}

#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct IsrV1 {
    group: u64,
    behind: Vec<BehindV1>,
}

#[derive(Archive, Serialize, Deserialize)]
struct BehindV1 {
    node: i32,
    since: i64,
    has_forgotten: bool,
}

#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) enum ResponseV1 {
    Created(u64, Vec<Result<CreatedV1, ErrorV1>>),
    Done(u64, Vec<Result<(), ErrorV1>>),
    ProducerIds(u64, i64, i64),
    Refused(u64, ErrorV1),
    Quorum(Result<QuorumV1, ErrorV1>),
    Produced(Vec<Result<ProducedV1, ErrorV1>>),
    Transaction(JoinedV1),
    Segment(Box<Result<SegmentPieceV1, ErrorV1>>),
}

/// Older brokers find an archive by its size.
const _: () = assert!(size_of::<ArchivedResponseV1>() == 56);

#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct CreatedV1 {
    id: [u8; 16],
    partitions: i32,
    replication: i16,
    configs: BTreeMap<String, String>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct QuorumV1 {
    leader: i32,
    epoch: i32,
    high_watermark: i64,
    log_end: i64,
    voters: Vec<i32>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct ProducedV1 {
    base: i64,
    log_start: i64,
    append_time: i64,
}

/// The bytes that precede the sender's wall clock in a response about the controller quorum. No
/// archive starts with them, because they are neither text nor an id.
const WALL_CLOCK_MARK: [u8; 8] = *b"\xff\xfe\xff\xfeWALL";

/// A response about the controller quorum carries the sender's clocks outside its archive. The
/// steady clock is in the header. [`WALL_CLOCK_MARK`] and the wall clock, as an i64, precede the
/// archive. Versions before 0.3.0 don't send these 16 bytes, and skip them because an archive is
/// read from its end.
impl ResponseCodec for ResponseV1 {
    fn encode_response(mut header: ResponseHeader, response: &PeerResponse) -> Gathered {
        let archive = Self::from(response).to_archive();
        let PeerResponse::Quorum(_, Some(clocks)) = response else {
            return header.encode_with([archive]);
        };
        header.steady_clock = Some(clocks.steady);
        let wall_clock = [WALL_CLOCK_MARK, clocks.wall.0.to_le_bytes()].concat();
        header.encode_with([wall_clock.into(), archive])
    }

    fn decode_response(header: ResponseHeader, body: &[u8]) -> Result<Frame, FrameError> {
        let mut response = PeerResponse::try_from(Self::from_archive(body)?)?;
        if let PeerResponse::Quorum(_, clocks) = &mut response {
            *clocks = header.steady_clock.map(|steady| Told {
                steady,
                wall: decode_wall_clock(body).unwrap_or(steady),
            });
        }
        Ok(header.into_frame(response))
    }
}

/// Returns the wall clock at the start of a response's body, if the sender has included it.
fn decode_wall_clock(body: &[u8]) -> Option<TimestampMs> {
    let clock = body.strip_prefix(&WALL_CLOCK_MARK)?.first_chunk()?;
    Some(TimestampMs(i64::from_le_bytes(*clock)))
}

fn outcomes_out<T, V>(outcomes: &Outcomes<T>, one: impl Fn(&T) -> V) -> Vec<Result<V, ErrorV1>> {
    let outcomes = outcomes.iter();
    outcomes
        .map(|outcome| outcome.as_ref().map(&one).map_err(ErrorV1::from))
        .collect()
}

fn outcomes_in<V, T>(
    outcomes: Vec<Result<V, ErrorV1>>,
    one: impl Fn(V) -> T,
) -> Result<Outcomes<T>, FrameError> {
    let outcome = |outcome: Result<V, ErrorV1>| match outcome {
        Ok(value) => Ok(Ok(one(value))),
        Err(error) => Error::try_from(error).map(Err),
    };
    outcomes.into_iter().map(outcome).collect()
}

impl From<&PeerResponse> for ResponseV1 {
    fn from(response: &PeerResponse) -> Self {
        match response {
            PeerResponse::Admin { applied, reply } => match reply {
                Ok(AdminReply::Created(topics)) => Self::Created(
                    applied.0,
                    outcomes_out(topics, |topic| CreatedV1 {
                        id: topic.id.0,
                        partitions: topic.partitions.0,
                        replication: topic.replication,
                        configs: topic.configs.clone(),
                    }),
                ),
                Ok(AdminReply::Done(done)) => Self::Done(applied.0, outcomes_out(done, |()| ())),
                Ok(AdminReply::ProducerIds(ids)) => {
                    Self::ProducerIds(applied.0, ids.start, ids.end)
                }
                Ok(AdminReply::Admitted { .. }) => wrong_codec(),
                Err(error) => Self::Refused(applied.0, ErrorV1::from(error)),
            },
            PeerResponse::Quorum(found, _) => {
                let quorum = |quorum: &Quorum| QuorumV1 {
                    leader: quorum.leader.0,
                    epoch: quorum.epoch.0,
                    high_watermark: quorum.high_watermark,
                    log_end: quorum.log_end,
                    voters: nodes_out(&quorum.voters),
                };
                Self::Quorum(found.as_ref().map(quorum).map_err(ErrorV1::from))
            }
            PeerResponse::Produced(outcomes) => {
                Self::Produced(outcomes_out(outcomes, |produced| ProducedV1 {
                    base: produced.base.0,
                    log_start: produced.log_start.0,
                    append_time: produced.append_time.0,
                }))
            }
            PeerResponse::Transaction(response) => Self::Transaction(JoinedV1::from(response)),
            PeerResponse::Segment(told) => {
                let told = told.as_ref().map(SegmentPieceV1::from);
                Self::Segment(Box::new(told.map_err(ErrorV1::from)))
            }
            _ => wrong_codec(),
        }
    }
}

impl TryFrom<ResponseV1> for PeerResponse {
    type Error = FrameError;

    fn try_from(response: ResponseV1) -> Result<Self, FrameError> {
        let (applied, reply) = match response {
            ResponseV1::Created(applied, topics) => {
                let topics = outcomes_in(topics, |topic| CreatedTopic {
                    id: TopicId(topic.id),
                    partitions: PartitionIndex(topic.partitions),
                    replication: topic.replication,
                    configs: topic.configs,
                })?;
                (applied, Ok(AdminReply::Created(topics)))
            }
            ResponseV1::Done(applied, done) => {
                (applied, Ok(AdminReply::Done(outcomes_in(done, |()| ())?)))
            }
            ResponseV1::ProducerIds(applied, start, end) => {
                (applied, Ok(AdminReply::ProducerIds(start..end)))
            }
            ResponseV1::Refused(applied, error) => (applied, Err(Error::try_from(error)?)),
            ResponseV1::Quorum(Err(error)) => {
                return Ok(Self::Quorum(Err(Error::try_from(error)?), None));
            }
            ResponseV1::Quorum(Ok(quorum)) => {
                let quorum = Quorum {
                    leader: NodeId(quorum.leader),
                    epoch: LeaderEpoch(quorum.epoch),
                    high_watermark: quorum.high_watermark,
                    log_end: quorum.log_end,
                    voters: nodes_in(quorum.voters),
                };
                return Ok(Self::Quorum(Ok(quorum), None));
            }
            ResponseV1::Produced(outcomes) => {
                return Ok(Self::Produced(outcomes_in(outcomes, |produced| {
                    Produced {
                        base: Offset(produced.base),
                        log_start: Offset(produced.log_start),
                        append_time: TimestampMs(produced.append_time),
                    }
                })?));
            }
            ResponseV1::Transaction(response) => {
                return Ok(Self::Transaction(response.into_answer()?));
            }
            ResponseV1::Segment(told) => {
                return Ok(Self::Segment(match *told {
                    Ok(piece) => Ok(piece.into()),
                    Err(error) => Err(Error::try_from(error)?),
                }));
            }
        };
        let applied = LogIndex(applied);
        Ok(Self::Admin { applied, reply })
    }
}

impl From<&LeaderNews> for LeaderV1 {
    fn from(news: &LeaderNews) -> Self {
        Self {
            group: news.group.0,
            leader: news.leadership.leader.map(|node| node.0),
            epoch: news.leadership.epoch.0,
        }
    }
}

impl From<&LeaderV1> for LeaderNews {
    fn from(news: &LeaderV1) -> Self {
        Self {
            group: GroupId(news.group),
            leadership: Leadership {
                leader: news.leader.map(NodeId),
                epoch: LeaderEpoch(news.epoch),
            },
        }
    }
}

impl From<&(GroupId, Vec<Behind>)> for IsrV1 {
    fn from((group, behind): &(GroupId, Vec<Behind>)) -> Self {
        let behind = behind.iter().map(|behind| BehindV1 {
            node: behind.node.0,
            since: behind.since.0,
            has_forgotten: behind.has_forgotten,
        });
        Self {
            group: group.0,
            behind: behind.collect(),
        }
    }
}

impl From<IsrV1> for (GroupId, Vec<Behind>) {
    fn from(news: IsrV1) -> Self {
        let behind = news.behind.into_iter().map(|behind| Behind {
            node: NodeId(behind.node),
            since: TimestampMs(behind.since),
            has_forgotten: behind.has_forgotten,
        });
        (GroupId(news.group), behind.collect())
    }
}
