//! The responses and announcements of feature level 2.

use std::collections::BTreeMap;

use rkyv::{Archive, Deserialize, Serialize};

use corelog_base::{
    GatheredBytes, GroupId, LeaderEpoch, LogIndex, NodeId, Offset, PartitionIndex, TimestampMs,
    TopicId,
};

use super::errors::ErrorV1;
use super::requests::{decode_node_ids, encode_node_ids};
use super::segments::SegmentResponseV1;
use super::transactions::TransactionResponseV1;
use crate::api::admin::{AdminReply, CreatedTopic};
use crate::api::{ClockReport, Leadership, ProducedBatch, QuorumStatus};
use crate::remote::codecs::archive::WireType;
use crate::remote::codecs::traits::{ResponseCodec, wrong_codec};
use crate::remote::frame::{Frame, FrameError, PeerResponse};
use crate::remote::header::ResponseHeader;
use crate::status::cluster::OutOfSyncReplica;
use crate::status::leaders::LeaderAnnouncement;
use crate::{Error, Outcomes};

/// The wire form of the announcement of one group's leader.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct LeaderAnnouncementV1 {
    group: u64,
    leader: Option<i32>,
    epoch: i32,
}

/// The wire form of the announcement of one group's out-of-sync replicas.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct IsrUpdateV1 {
    group: u64,
    out_of_sync: Vec<OutOfSyncReplicaV1>,
}

/// The wire form of [`OutOfSyncReplica`].
#[derive(Archive, Serialize, Deserialize)]
struct OutOfSyncReplicaV1 {
    node: i32,
    since_ms: i64,
    has_lost_state: bool,
}

/// The wire form of the [`PeerResponse`]s of feature level 2.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) enum ResponseV1 {
    /// The controller's applied index, and the result for each topic to be created.
    Created(u64, Vec<Result<CreatedTopicV1, ErrorV1>>),
    /// The controller's applied index, and the result for each part of an admin request.
    Done(u64, Vec<Result<(), ErrorV1>>),
    /// The controller's applied index, and the start and exclusive end of the reserved producer
    /// ids.
    ProducerIds(u64, i64, i64),
    /// The sender's applied metadata index, and the error that failed an entire admin request.
    Refused(u64, ErrorV1),
    Quorum(Result<QuorumStatusV1, ErrorV1>),
    /// The result of each transaction marker, or of a forwarded append.
    Produced(Vec<Result<ProducedBatchV1, ErrorV1>>),
    Transaction(TransactionResponseV1),
    Segment(Box<Result<SegmentResponseV1, ErrorV1>>),
}

// The size is frozen, because older brokers use it to locate the root of the archive.
const _: () = assert!(size_of::<ArchivedResponseV1>() == 56);

/// The wire form of a [`CreatedTopic`].
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct CreatedTopicV1 {
    id: [u8; 16],
    partitions: i32,
    replication: i16,
    configs: BTreeMap<String, String>,
}

/// The wire form of the state of the controller quorum.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct QuorumStatusV1 {
    leader: i32,
    epoch: i32,
    high_watermark: i64,
    log_end: i64,
    voters: Vec<i32>,
}

/// The wire form of the result of appending one batch.
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct ProducedBatchV1 {
    base_offset: i64,
    log_start: i64,
    append_time: i64,
}

/// The bytes that precede the sender's wall clock in a response about the controller quorum. No
/// archive starts with them, because they are neither text nor an id.
const WALL_CLOCK_MARK: [u8; 8] = *b"\xff\xfe\xff\xfeWALL";

/// A response about the controller quorum carries the sender's clocks outside its archive. The
/// steady clock is in the header. [`WALL_CLOCK_MARK`] and the wall clock, as an i64, precede the
/// archive. They don't disturb it, because an archive is read from its end.
impl ResponseCodec for ResponseV1 {
    fn encode_response(mut header: ResponseHeader, response: &PeerResponse) -> GatheredBytes {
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
            let times = header.steady_clock.zip(decode_wall_clock(body));
            *clocks = times.map(|(steady, wall)| ClockReport { steady, wall });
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
fn encode_outcomes<T, V>(
    outcomes: &Outcomes<T>,
    encode_value: impl Fn(&T) -> V,
) -> Vec<Result<V, ErrorV1>> {
    outcomes
        .iter()
        .map(|outcome| outcome.as_ref().map(&encode_value).map_err(ErrorV1::from))
        .collect()
}

/// Converts a list of results from its wire form. Fails if one of the errors is malformed.
fn decode_outcomes<V, T>(
    outcomes: Vec<Result<V, ErrorV1>>,
    decode_value: impl Fn(V) -> T,
) -> Result<Outcomes<T>, FrameError> {
    outcomes
        .into_iter()
        .map(|outcome| match outcome {
            Ok(value) => Ok(Ok(decode_value(value))),
            Err(error) => Error::try_from(error).map(Err),
        })
        .collect()
}

impl From<&PeerResponse> for ResponseV1 {
    fn from(response: &PeerResponse) -> Self {
        match response {
            PeerResponse::Admin { applied, reply } => match reply {
                Ok(AdminReply::Created(topics)) => Self::Created(
                    applied.0,
                    encode_outcomes(topics, |topic| CreatedTopicV1 {
                        id: topic.id.0,
                        partitions: topic.partition_count.0,
                        replication: topic.replication_factor,
                        configs: topic.configs.clone(),
                    }),
                ),
                Ok(AdminReply::Done(outcomes)) => {
                    Self::Done(applied.0, encode_outcomes(outcomes, |()| ()))
                }
                Ok(AdminReply::ProducerIds(ids)) => {
                    Self::ProducerIds(applied.0, ids.start, ids.end)
                }
                Ok(AdminReply::Admitted { .. }) => wrong_codec(),
                Err(error) => Self::Refused(applied.0, ErrorV1::from(error)),
            },
            PeerResponse::Quorum(Err(error), _) => Self::Quorum(Err(ErrorV1::from(error))),
            PeerResponse::Quorum(Ok(quorum), _) => Self::Quorum(Ok(QuorumStatusV1 {
                leader: quorum.leader.0,
                epoch: quorum.epoch.0,
                high_watermark: quorum.high_watermark,
                log_end: quorum.log_end,
                voters: encode_node_ids(&quorum.voters),
            })),
            PeerResponse::Produced(outcomes) => {
                Self::Produced(encode_outcomes(outcomes, |produced| ProducedBatchV1 {
                    base_offset: produced.base_offset.0,
                    log_start: produced.log_start.0,
                    append_time: produced.append_time.0,
                }))
            }
            PeerResponse::Transaction(response) => {
                Self::Transaction(TransactionResponseV1::from(response))
            }
            PeerResponse::Segment(result) => {
                let result = result.as_ref().map(SegmentResponseV1::from);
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
                let topics = decode_outcomes(topics, |topic| CreatedTopic {
                    id: TopicId(topic.id),
                    partition_count: PartitionIndex(topic.partitions),
                    replication_factor: topic.replication,
                    configs: topic.configs,
                })?;
                (applied, Ok(AdminReply::Created(topics)))
            }
            ResponseV1::Done(applied, outcomes) => {
                (applied, Ok(AdminReply::Done(decode_outcomes(outcomes, |()| ())?)))
            }
            ResponseV1::ProducerIds(applied, start, end) => {
                (applied, Ok(AdminReply::ProducerIds(start..end)))
            }
            ResponseV1::Refused(applied, error) => (applied, Err(Error::try_from(error)?)),
            ResponseV1::Quorum(Err(error)) => {
                return Ok(Self::Quorum(Err(Error::try_from(error)?), None));
            }
            ResponseV1::Quorum(Ok(quorum)) => {
                let quorum = QuorumStatus {
                    leader: NodeId(quorum.leader),
                    epoch: LeaderEpoch(quorum.epoch),
                    high_watermark: quorum.high_watermark,
                    log_end: quorum.log_end,
                    voters: decode_node_ids(quorum.voters),
                };
                return Ok(Self::Quorum(Ok(quorum), None));
            }
            ResponseV1::Produced(outcomes) => {
                let outcomes = decode_outcomes(outcomes, |produced| ProducedBatch {
                    base_offset: Offset(produced.base_offset),
                    log_start: Offset(produced.log_start),
                    append_time: TimestampMs(produced.append_time),
                })?;
                return Ok(Self::Produced(outcomes));
            }
            ResponseV1::Transaction(response) => {
                return Ok(Self::Transaction(response.into_result()?));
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

impl From<&LeaderAnnouncement> for LeaderAnnouncementV1 {
    fn from(announcement: &LeaderAnnouncement) -> Self {
        Self {
            group: announcement.group.0,
            leader: announcement.leadership.leader.map(|node| node.0),
            epoch: announcement.leadership.epoch.0,
        }
    }
}

impl From<&LeaderAnnouncementV1> for LeaderAnnouncement {
    fn from(announcement: &LeaderAnnouncementV1) -> Self {
        Self {
            group: GroupId(announcement.group),
            leadership: Leadership {
                leader: announcement.leader.map(NodeId),
                epoch: LeaderEpoch(announcement.epoch),
            },
        }
    }
}

impl From<&(GroupId, Vec<OutOfSyncReplica>)> for IsrUpdateV1 {
    fn from((group, replicas): &(GroupId, Vec<OutOfSyncReplica>)) -> Self {
        let out_of_sync = replicas.iter().map(|replica| OutOfSyncReplicaV1 {
            node: replica.node.0,
            since_ms: replica.since.0,
            has_lost_state: replica.has_lost_state,
        });

        Self { group: group.0, out_of_sync: out_of_sync.collect() }
    }
}

impl From<IsrUpdateV1> for (GroupId, Vec<OutOfSyncReplica>) {
    fn from(announcement: IsrUpdateV1) -> Self {
        let out_of_sync = announcement.out_of_sync.into_iter().map(|replica| OutOfSyncReplica {
            node: NodeId(replica.node),
            since: TimestampMs(replica.since_ms),
            has_lost_state: replica.has_lost_state,
        });

        (GroupId(announcement.group), out_of_sync.collect())
    }
}
