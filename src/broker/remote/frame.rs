//! The frames between brokers.
//!
//! | bytes | field (little-endian) |
//! |---|---|
//! | 1 | version: 1 |
//! | 1 | kind: 1 Raft, 2 question, 3 answer, 4 leaders, 5 replicas that are behind; from level 3 on: 6 question, 7 a node may join; to a node that knows level 4: 8 question, 9 answer; to one that knows level 5: 10 question for a report of health, 11 that report, 12 a node's disk (only once the cluster has level 5), 20 what a node's file says, 30 what a replica holds, 31 its answer, 50 a read or an append for dead letters, 51 the records read |
//! | 6 | of a question: the asker's core in the first 2. Of an answer about the quorum: the node's clock in ms since 1970, or 0 from versions before 0.2.0, which don't read it. Else 0 |
//! | 8 | slot of the question at its asker; 0 for other kinds |
//! | n | a [`PeerMessage`], or an archive of `v1`, `v2` or `v3` |
//!
//! Before the archive of an answer about the quorum stand `WALL_MARK` and the node's wall clock, as an i64. Versions before
//! 0.3.0 send neither, and don't see them, because an archive is read from its end.
//!
//! Once the cluster has level 5, kind 40 is a question to a witness, and 41 its answer. Kind 21 asks the controller to
//! change users, ACLs or quotas. Kinds 60 and 61 are a [`Bulletin`].
//!
//! Once it has level 6, kind 22 is a change with the client that asks for it: the kind of the change's own frame (1 byte), the
//! length of the client's archive (4), that archive, and the body of the change's own frame. Kind 62 is a lookup for the status
//! page, which kind 61 answers. Kind 23 asks the controller to create mirrored topics or to change their roles.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use corelog_base::{CoreId, Gathered, GroupId, LogIndex, NodeId, Offset, TimestampMs};
use corelog_cluster::{decode_caller, decode_policy_request, encode_caller, encode_policy_request};
use corelog_consensus::PeerMessage;
use corelog_coordinator::{shares, transactions};
use rkyv::api::high::{HighDeserializer, HighValidator};
use rkyv::bytecheck::CheckBytes;
use rkyv::rancor;
use rkyv::util::AlignedVec;

use super::bulletin::{self, Bulletin};
use super::file::FileReportV1;
use super::forwarded::{Forwarded, ForwardedV1, RecordsV1};
use super::inspect::{InspectV1, InspectedV1};
use super::mirror::MirrorRequestV1;
use super::report::{DiskV1, ReportV1};
use super::v1::{AnswerV1, IsrV1, LeaderV1, QuestionV1};
use super::v2::{AdmittedV2, QuestionV2};
use super::v3::{AnswerV3, QuestionV3};
use super::witness::{TestimonyV1, WitnessV1};
use super::{SegmentPart, SegmentPiece};
use crate::api::admin::{AdminReply, AdminRequest};
use crate::api::items::MarkerItem;
use crate::api::{Inspected, Inspection, Produced, Quorum, RemainingReplica, Told};
use crate::status::cluster::IsrNews;
use crate::status::leaders::LeaderNews;
use crate::status::report::{DiskReport, Report};
use crate::status::witness::Testimony;
use crate::{Outcomes, Result};

const VERSION: u8 = 1;
const HEADER_BYTES: usize = 16;
/// Of the field that has an asker's core, or a clock.
const SENDER_BYTES: usize = 6;
/// No archive starts with this: it is neither text nor an id.
const WALL_MARK: [u8; 8] = *b"\xff\xfe\xff\xfeWALL";
const RAFT: u8 = 1;
const RAFT_HEADER: [u8; HEADER_BYTES] = [VERSION, RAFT, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
const QUESTION: u8 = 2;
const ANSWER: u8 = 3;
const LEADERS: u8 = 4;
const COPIES: u8 = 5;
const QUESTION_2: u8 = 6;
const ADMITTED: u8 = 7;
const QUESTION_3: u8 = 8;
const ANSWER_3: u8 = 9;
const ASK_REPORT: u8 = 10;
const REPORT: u8 = 11;
const DISK: u8 = 12;
const FILE_REPORT: u8 = 20;
const POLICY: u8 = 21;
const ENVELOPE: u8 = 22;
const MIRROR: u8 = 23;
const WITNESS: u8 = 40;
const TESTIMONY: u8 = 41;
const INSPECT: u8 = 30;
const INSPECTED: u8 = 31;
const FORWARDED: u8 = 50;
const RECORDS: u8 = 51;
/// Only these kinds are decoded. A test requires a recorded frame of each.
const KINDS: &[u8] = &[
    RAFT,
    QUESTION,
    ANSWER,
    LEADERS,
    COPIES,
    QUESTION_2,
    ADMITTED,
    QUESTION_3,
    ANSWER_3,
    ASK_REPORT,
    REPORT,
    DISK,
    FILE_REPORT,
    POLICY,
    ENVELOPE,
    MIRROR,
    INSPECT,
    INSPECTED,
    WITNESS,
    TESTIMONY,
    FORWARDED,
    RECORDS,
    bulletin::ASK,
    bulletin::TELL,
    bulletin::LOOKUP,
];

/// One message between two brokers.
#[derive(PartialEq, Debug)]
pub(crate) enum Frame {
    Raft(PeerMessage),
    Question {
        /// Of the asker: the answer goes there.
        core: CoreId,
        slot: u64,
        question: Question,
    },
    Answer {
        slot: u64,
        answer: Answer,
    },
    Leaders(Vec<LeaderNews>),
    Isr(IsrNews),
    /// What all cores of a node tell the cluster's health. The answer goes to this core of the asker.
    AskReport {
        core: CoreId,
        slot: u64,
    },
    Report {
        slot: u64,
        report: Box<Report>,
    },
    /// For the controller.
    Disk(DiskReport),
    /// With its slot: what the node knows of these nodes, which the asker can't reach.
    AskWitness(u64, CoreId, Vec<NodeId>),
    Testimony(u64, Testimony),
    Bulletin(Bulletin),
}

/// What a broker asks of another one.
#[derive(PartialEq, Debug)]
pub(crate) enum Question {
    Admin(AdminRequest),
    Quorum,
    Markers(Vec<MarkerItem>),
    /// Whether partitions are in a transaction, or that they join it. For the coordinator that lives in
    /// the group.
    Transaction(GroupId, transactions::Request),
    /// Of a share group in a partition that the asker leads. For the coordinator that lives in the group.
    Share(GroupId, shares::Request),
    /// Where the records of a partition end.
    End(GroupId),
    /// What the node has of a partition that has no leader.
    Remains(GroupId),
    /// What the replica there holds, before records are given up.
    Inspect(GroupId, Inspection),
    /// For the leader of a partition.
    Forwarded(Forwarded),
    /// For a replica that is rebuilt.
    Segment(GroupId, SegmentPart),
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Answer {
    Admin {
        /// The metadata's log has this when the answer is given: the asker waits until it has it too.
        applied: LogIndex,
        reply: Result<AdminReply>,
    },
    /// With the time of the node that answers.
    Quorum(Result<Quorum>, Option<Told>),
    Produced(Outcomes<Produced>),
    /// Also what a coordinator of share groups refuses.
    Transaction(corelog_coordinator::Result<transactions::Reply>),
    Share(shares::Reply),
    End(Result<Offset>),
    /// None if there is no replica that is of use; an error if the node can't say that yet.
    Remains(Result<Option<RemainingReplica>>),
    /// None if the node can't say that yet.
    Inspected(Option<Inspected>),
    /// Whole batches, back to back.
    Records(Result<Bytes>),
    Segment(Result<SegmentPiece>),
}

/// The bytes are no frame of a version that is known here.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FrameError;

impl Question {
    /// A node that doesn't know this level can't read the question.
    pub(crate) fn level(&self) -> u16 {
        match self {
            Self::Admin(request) => request.level(),
            Self::Quorum | Self::Markers(_) | Self::Transaction(..) | Self::Segment(..) => 2,
            Self::Share(..) | Self::End(_) | Self::Remains(_) => 4,
            Self::Forwarded(_) | Self::Inspect(..) => 5,
        }
    }

    /// The kind of its frame, and the body.
    fn encode(&self) -> (u8, Bytes) {
        if let Some(report) = FileReportV1::of(self) {
            (FILE_REPORT, archive(&report))
        } else if let Self::Admin(AdminRequest::Policy(request)) = self {
            (POLICY, encode_policy_request(request))
        } else if let Self::Admin(AdminRequest::Mirror(parts)) = self {
            let parts: Vec<_> = parts.iter().map(MirrorRequestV1::new).collect();
            (MIRROR, archive(&parts))
        } else if let Self::Admin(AdminRequest::Envelope(caller, request)) = self {
            let (kind, body) = Self::Admin(AdminRequest::clone(request)).encode();
            let caller = encode_caller(caller);
            let length = u32::try_from(caller.len())
                .expect("names are bounded")
                .to_le_bytes();
            (
                ENVELOPE,
                [&[kind][..], &length, &caller, &body].concat().into(),
            )
        } else if let Some(question) = QuestionV3::of(self) {
            (QUESTION_3, archive(&question))
        } else if let Self::Forwarded(forwarded) = self {
            (FORWARDED, archive(&ForwardedV1::from(forwarded)))
        } else if let Self::Inspect(group, what) = self {
            (INSPECT, archive(&InspectV1::new(*group, *what)))
        } else if let Some(question) = QuestionV2::of(self) {
            (QUESTION_2, archive(&question))
        } else {
            (QUESTION, archive(&QuestionV1::from(self)))
        }
    }
}

impl Frame {
    /// Gathered: records of Raft messages are not copied.
    pub(crate) fn encode(&self) -> Gathered {
        let mut sender = 0;
        let (kind, slot, body) = match self {
            Frame::Raft(message) => return message.encode(&RAFT_HEADER),
            Frame::Question {
                core,
                slot,
                question,
            } => {
                sender = u64::from(core.0);
                let (kind, body) = question.encode();
                (kind, *slot, vec![body])
            }
            Frame::Answer { slot, answer } => {
                if let Answer::Quorum(_, Some(clock)) = answer {
                    let latest = (1 << (8 * SENDER_BYTES)) - 1;
                    sender = clock.steady.0.clamp(1, latest).unsigned_abs();
                    let wall = [WALL_MARK, clock.wall.0.to_le_bytes()].concat().into();
                    (ANSWER, *slot, vec![wall, archive(&AnswerV1::from(answer))])
                } else if let Some(answer) = AnswerV3::of(answer) {
                    (ANSWER_3, *slot, vec![archive(&answer)])
                } else if let Answer::Records(read) = answer {
                    (RECORDS, *slot, vec![archive(&RecordsV1::new(read))])
                } else if let Answer::Inspected(told) = answer {
                    (INSPECTED, *slot, vec![archive(&InspectedV1::new(*told))])
                } else if let Some(admitted) = AdmittedV2::of(answer) {
                    (ADMITTED, *slot, vec![archive(&admitted)])
                } else {
                    (ANSWER, *slot, vec![archive(&AnswerV1::from(answer))])
                }
            }
            Frame::AskReport { core, slot } => {
                sender = u64::from(core.0);
                (ASK_REPORT, *slot, Vec::new())
            }
            Frame::Report { slot, report } => {
                (REPORT, *slot, vec![archive(&ReportV1::new(report))])
            }
            Frame::Disk(report) => (DISK, 0, vec![archive(&DiskV1::new(report))]),
            Frame::AskWitness(slot, core, lost) => (WITNESS, *slot, WitnessV1::body(*core, lost)),
            Frame::Testimony(slot, told) => (TESTIMONY, *slot, TestimonyV1::body(told)),
            Frame::Bulletin(bulletin) => return bulletin.encode().into(),
            Frame::Leaders(news) => {
                let news: Vec<LeaderV1> = news.iter().map(LeaderV1::from).collect();
                (LEADERS, 0, vec![archive(&news)])
            }
            Frame::Isr(news) => {
                let news: Vec<IsrV1> = news.iter().map(IsrV1::from).collect();
                (COPIES, 0, vec![archive(&news)])
            }
        };
        let mut parts = Gathered::default();
        parts.push(header(kind, sender, slot));
        body.into_iter().for_each(|part| parts.push(part));
        parts
    }

    /// The reverse of [`Frame::encode`].
    ///
    /// # Errors
    /// If the bytes are not a frame of a known version.
    pub(crate) fn decode(mut bytes: Bytes) -> std::result::Result<Self, FrameError> {
        if bytes.len() < HEADER_BYTES || bytes.get_u8() != VERSION {
            return Err(FrameError);
        }
        let kind = known_kind(bytes.get_u8())?;
        let low = bytes.get_u16_le();
        let high = bytes.get_u32_le();
        let core = CoreId(low);
        let clock = i64::from(high) << 16 | i64::from(low);
        let slot = bytes.get_u64_le();
        let asks = |question| {
            Ok(Frame::Question {
                core,
                slot,
                question,
            })
        };
        match kind {
            RAFT => PeerMessage::decode(bytes)
                .map(Frame::Raft)
                .map_err(|_| FrameError),
            QUESTION => asks(Question::try_from(read::<QuestionV1>(&bytes)?)?),
            QUESTION_2 => asks(read::<QuestionV2>(&bytes)?.try_into()?),
            QUESTION_3 => asks(read::<QuestionV3>(&bytes)?.into()),
            FILE_REPORT => asks(read::<FileReportV1>(&bytes)?.into()),
            POLICY => asks(policy_question(&bytes)?),
            MIRROR => asks(mirror_question(&bytes).ok_or(FrameError)?),
            ENVELOPE => asks(envelope(&bytes).ok_or(FrameError)?),
            ANSWER_3 => Ok(Frame::Answer {
                slot,
                answer: read::<AnswerV3>(&bytes)?.try_into()?,
            }),
            ADMITTED => Ok(Frame::Answer {
                slot,
                answer: read::<AdmittedV2>(&bytes)?.into(),
            }),
            ANSWER => {
                let mut answer = Answer::try_from(read::<AnswerV1>(&bytes)?)?;
                if let Answer::Quorum(_, told) = &mut answer {
                    *told = (clock > 0).then(|| told_time(TimestampMs(clock), &bytes));
                }
                Ok(Frame::Answer { slot, answer })
            }
            ASK_REPORT => Ok(Frame::AskReport { core, slot }),
            REPORT => {
                let report = Box::new(read::<ReportV1>(&bytes)?.into());
                Ok(Frame::Report { slot, report })
            }
            DISK => Ok(Frame::Disk(read::<DiskV1>(&bytes)?.into())),
            FORWARDED => asks(read::<ForwardedV1>(&bytes)?.try_into()?),
            RECORDS => Ok(Frame::Answer {
                slot,
                answer: read::<RecordsV1>(&bytes)?.try_into()?,
            }),
            INSPECT => asks(read::<InspectV1>(&bytes)?.into()),
            INSPECTED => Ok(Frame::Answer {
                slot,
                answer: read::<InspectedV1>(&bytes)?.into(),
            }),
            WITNESS => Ok(read::<WitnessV1>(&bytes)?.frame(slot)),
            TESTIMONY => Ok(Frame::Testimony(slot, read::<TestimonyV1>(&bytes)?.into())),
            LEADERS => {
                let news: Vec<LeaderV1> = read(&bytes)?;
                Ok(Frame::Leaders(news.iter().map(LeaderNews::from).collect()))
            }
            COPIES => {
                let news: Vec<IsrV1> = read(&bytes)?;
                Ok(Frame::Isr(news.into_iter().map(Into::into).collect()))
            }
            _ => Bulletin::decode(kind, core, slot, &bytes),
        }
    }
}

fn known_kind(kind: u8) -> std::result::Result<u8, FrameError> {
    KINDS.contains(&kind).then_some(kind).ok_or(FrameError)
}

fn told_time(steady: TimestampMs, body: &[u8]) -> Told {
    let wall = body.strip_prefix(&WALL_MARK).and_then(<[u8]>::first_chunk);
    Told {
        steady,
        wall: wall.map_or(steady, |wall| TimestampMs(i64::from_le_bytes(*wall))),
    }
}

fn policy_question(bytes: &[u8]) -> std::result::Result<Question, FrameError> {
    let request = decode_policy_request(bytes).map_err(|_| FrameError)?;
    Ok(Question::Admin(AdminRequest::Policy(request)))
}

fn mirror_question(bytes: &[u8]) -> Option<Question> {
    let parts = read::<Vec<MirrorRequestV1>>(bytes).ok()?.into_iter();
    let parts: Option<_> = parts.map(MirrorRequestV1::into_request).collect();
    Some(Question::Admin(AdminRequest::Mirror(parts?)))
}

fn envelope(bytes: &[u8]) -> Option<Question> {
    let (&kind, rest) = bytes.split_first().filter(|(kind, _)| **kind != ENVELOPE)?;
    let (length, rest) = rest.split_first_chunk()?;
    let (caller, body) =
        rest.split_at_checked(usize::try_from(u32::from_le_bytes(*length)).ok()?)?;
    let content = Frame::decode([&header(kind, 0, 0)[..], body].concat().into());
    let Ok(Frame::Question {
        question: Question::Admin(request),
        ..
    }) = content
    else {
        return None;
    };
    Some(Question::Admin(
        request.on_behalf_of(Some(decode_caller(caller)?)),
    ))
}

pub(super) fn header(kind: u8, sender: u64, slot: u64) -> Bytes {
    let mut header = BytesMut::with_capacity(HEADER_BYTES);
    header.put_u8(VERSION);
    header.put_u8(kind);
    header.put_uint_le(sender, SENDER_BYTES);
    header.put_u64_le(slot);
    header.freeze()
}

/// Writing to memory fails only if lengths overflow 32 bits, which a frame's limit rules out.
pub(super) fn archive(
    value: &impl for<'a> rkyv::Serialize<
        rkyv::api::high::HighSerializer<
            AlignedVec,
            rkyv::ser::allocator::ArenaHandle<'a>,
            rancor::Error,
        >,
    >,
) -> Bytes {
    let bytes = rkyv::to_bytes::<rancor::Error>(value).expect("a bounded value is archived");
    Bytes::from(bytes.into_vec())
}

/// Reads an archive. It is copied first, because received slices have any alignment.
fn read<T>(bytes: &[u8]) -> std::result::Result<T, FrameError>
where
    T: rkyv::Archive,
    T::Archived: for<'a> CheckBytes<HighValidator<'a, rancor::Error>>
        + rkyv::Deserialize<T, HighDeserializer<rancor::Error>>,
{
    let mut aligned = AlignedVec::<16>::with_capacity(bytes.len());
    aligned.extend_from_slice(bytes);
    rkyv::from_bytes::<T, rancor::Error>(&aligned).map_err(|_| FrameError)
}

#[cfg(test)]
#[path = "frame_test.rs"]
mod tests;
