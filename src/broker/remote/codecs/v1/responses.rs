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

/// The wire form of the announcement of one group's leader.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct LeaderV1/*>LeaderAnnouncementV1*/ {
    group: u64,
    leader: Option<i32>,
    epoch: i32,
}

/// The wire form of the announcement of one group's out-of-sync replicas.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct IsrV1/*>IsrUpdateV1*/ {
    group: u64,
    behind/*>out_of_sync*/: Vec<BehindV1>,
}

/// The wire form of [`Behind`].
#[derive(Archive, Serialize, Deserialize)]
struct BehindV1/*>OutOfSyncReplicaV1*/ {
    node: i32,
    since/*>since_ms*/: i64,
    has_forgotten/*>has_lost_state*/: bool,
}

/// The wire form of the [`PeerResponse`]s of feature level 2.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) enum ResponseV1 {
    /// The controller's applied index, and the result for each topic to be created.
    Created(u64, Vec<Result<CreatedV1, ErrorV1>>),
    /// The controller's applied index, and the result for each part of an admin request.
    Done(u64, Vec<Result<(), ErrorV1>>),
    /// The controller's applied index, and the start and exclusive end of the reserved producer
    /// ids.
    ProducerIds(u64, i64, i64),
    /// The sender's applied metadata index, and the error that failed an entire admin request.
    Refused(u64, ErrorV1),
    Quorum(Result<QuorumV1, ErrorV1>),
    /// The result of each transaction marker, or of a forwarded append.
    Produced(Vec<Result<ProducedV1, ErrorV1>>),
    Transaction(JoinedV1),
    Segment(Box<Result<SegmentPieceV1, ErrorV1>>),
}

// The size is frozen, because older brokers use it to locate the root of the archive.
const _: () = assert!(size_of::<ArchivedResponseV1>() == 56);

/// The wire form of a [`CreatedTopic`].
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct CreatedV1/*>CreatedTopicV1*/ {
    id: [u8; 16],
    partitions: i32,
    replication: i16,
    configs: BTreeMap<String, String>,
}

/// The wire form of the state of the controller quorum.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct QuorumV1/*>QuorumStatusV1*/ {
    leader: i32,
    epoch: i32,
    high_watermark: i64,
    log_end: i64,
    voters: Vec<i32>,
}

/// The wire form of the result of appending one batch.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct ProducedV1/*>ProducedBatchV1*/ {
    base/*>base_offset*/: i64,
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

/// Converts a list of results to its wire form.
fn outcomes_out/*>encode_outcomes*/<T, V>(outcomes: &Outcomes<T>, encode_value: impl Fn(&T) -> V) -> Vec<Result<V, ErrorV1>> {
    let outcomes = outcomes.iter();
    outcomes
        .map(|outcome| outcome.as_ref().map(&encode_value).map_err(ErrorV1::from))
        .collect()
}

/// Converts a list of results from its wire form. Fails if one of the errors is malformed.
fn outcomes_in/*>decode_outcomes*/<V, T>(
    outcomes: Vec<Result<V, ErrorV1>>,
    decode_value: impl Fn(V) -> T,
) -> Result<Outcomes<T>, FrameError> {
    let decode_outcome = |decode_outcome: Result<V, ErrorV1>| match decode_outcome {
        Ok(value) => Ok(Ok(decode_value(value))),
        Err(error) => Error::try_from(error).map(Err),
    };
    outcomes.into_iter().map(decode_outcome).collect()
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
                Ok(AdminReply::Done(outcomes)) => Self::Done(applied.0, outcomes_out(outcomes, |()| ())),
                Ok(AdminReply::ProducerIds(ids)) => {
                    Self::ProducerIds(applied.0, ids.start, ids.end)
                }
                Ok(AdminReply::Admitted { .. }) => wrong_codec(),
                Err(error) => Self::Refused(applied.0, ErrorV1::from(error)),
            },
            PeerResponse::Quorum(result, _) => {
                let quorum = |quorum: &Quorum| QuorumV1 {
                    leader: quorum.leader.0,
                    epoch: quorum.epoch.0,
                    high_watermark: quorum.high_watermark,
                    log_end: quorum.log_end,
                    voters: nodes_out(&quorum.voters),
                };
                Self::Quorum(result.as_ref().map(quorum).map_err(ErrorV1::from))
            }
            PeerResponse::Produced(outcomes) => {
                Self::Produced(outcomes_out(outcomes, |produced| ProducedV1 {
                    base: produced.base.0,
                    log_start: produced.log_start.0,
                    append_time: produced.append_time.0,
                }))
            }
            PeerResponse::Transaction(response) => Self::Transaction(JoinedV1::from(response)),
            PeerResponse::Segment(result) => {
                let result = result.as_ref().map(SegmentPieceV1::from);
                Self::Segment(Box::new(result.map_err(ErrorV1::from)))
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
            ResponseV1::Done(applied, outcomes) => {
                (applied, Ok(AdminReply::Done(outcomes_in(outcomes, |()| ())?)))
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
            ResponseV1::Segment(result) => {
                return Ok(Self::Segment(match *result {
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
    fn from(announcement: &LeaderNews) -> Self {
        Self {
            group: announcement.group.0,
            leader: announcement.leadership.leader.map(|node| node.0),
            epoch: announcement.leadership.epoch.0,
        }
    }
}

impl From<&LeaderV1> for LeaderNews {
    fn from(announcement: &LeaderV1) -> Self {
        Self {
            group: GroupId(announcement.group),
            leadership: Leadership {
                leader: announcement.leader.map(NodeId),
                epoch: LeaderEpoch(announcement.epoch),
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
    fn from(announcement: IsrV1) -> Self {
        let behind = announcement.behind.into_iter().map(|behind| Behind {
            node: NodeId(behind.node),
            since: TimestampMs(behind.since),
            has_forgotten: behind.has_forgotten,
        });
        (GroupId(announcement.group), behind.collect())
    }
}
