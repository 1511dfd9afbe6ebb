//! Samples of the responses that nodes of feature level 4 send.

use bytes::Bytes;
use corelog_base::{LogIndex, Offset, PartitionIndex, Term, TimestampMs};
use corelog_cluster::MetadataReplica;
use corelog_consensus::Configuration;
use corelog_coordinator::{shares, transactions};

use super::parts::{CLUSTER, Named, TOPIC, answer, framed, member, quorum, reply, segment};
use crate::Error;
use crate::api::admin::{AdminReply, CreatedTopic};
use crate::api::{Produced, RemainingReplica};
use crate::remote::{Frame, PeerResponse, SegmentPiece};

const FAILED/*>SAMPLE_ERROR*/: Error = Error::TimedOut;

/// Returns the sample responses of feature level 4.
pub(in crate::remote) fn frames() -> Named<Frame> {
    let mut frames = framed(of_the_controller(), |result| reply(Ok(result)));
    frames.extend(framed(of_leaders(), answer));
    frames.extend(framed(of_replicas(), answer));
    frames.extend(framed(of_transactions(), |result| {
        answer(PeerResponse::Transaction(Ok(result)))
    }));
    frames.extend(framed(of_share_groups(), |result| {
        answer(PeerResponse::Share(result))
    }));
    frames
}

fn of_the_controller/*>controller_replies*/() -> Named<AdminReply> {
    let topic = CreatedTopic {
        id: TOPIC,
        partitions: PartitionIndex(12),
        replication: 3,
        configs: [("retention.ms".into(), "1000".into())].into(),
    };
    let admitted = AdminReply::Admitted {
        replica: member(4),
        cluster: CLUSTER,
        members: vec![MetadataReplica {
            replica: member(1),
            name: "first.example:9292".into(),
            incarnation: 77,
        }],
    };
    vec![
        (
            "reply/created",
            AdminReply::Created(vec![Ok(topic), Err(FAILED)]),
        ),
        ("reply/done", AdminReply::Done(vec![Ok(()), Err(FAILED)])),
        ("reply/producer-ids", AdminReply::ProducerIds(1_000..2_000)),
        ("reply/admitted", admitted),
    ]
}

fn of_leaders/*>leader_responses*/() -> Named<PeerResponse> {
    let produced = Produced {
        base: Offset(3),
        log_start: Offset(1),
        append_time: TimestampMs(2),
    };
    vec![
        ("answer/quorum", PeerResponse::Quorum(Ok(quorum()), None)),
        (
            "answer/quorum/error",
            PeerResponse::Quorum(Err(FAILED), None),
        ),
        (
            "answer/produced",
            PeerResponse::Produced(vec![Ok(produced), Err(FAILED)]),
        ),
        ("answer/end", PeerResponse::Offset(Ok(Offset(9)))),
        ("answer/end/error", PeerResponse::Offset(Err(FAILED))),
    ]
}

fn of_replicas/*>replica_responses*/() -> Named<PeerResponse> {
    let remaining_replica = |is_complete: bool| {
        PeerResponse::RemainingReplica(Ok(Some(RemainingReplica {
            replica: member(1),
            last: (Term(7), LogIndex(8)),
            offsets: Offset(9)..Offset(10),
            is_whole: is_complete,
            configuration: Configuration {
                voters: vec![member(2), member(1), member(3)],
                before: vec![member(4), member(5)],
                learners: vec![member(6)],
                epoch: 11,
                is_final: !is_complete,
            },
        })))
    };
    let list = SegmentPiece::List {
        segments: vec![segment()],
        aside: vec![Offset(8), Offset(9)],
    };
    let data = SegmentPiece::Data(Bytes::from_static(b"records"));
    vec![
        ("answer/remains", remaining_replica(true)),
        ("answer/remains/incomplete", remaining_replica(false)),
        (
            "answer/remains/none",
            PeerResponse::RemainingReplica(Ok(None)),
        ),
        (
            "answer/remains/error",
            PeerResponse::RemainingReplica(Err(FAILED)),
        ),
        ("answer/segment/list", PeerResponse::Segment(Ok(list))),
        ("answer/segment/data", PeerResponse::Segment(Ok(data))),
        ("answer/segment/error", PeerResponse::Segment(Err(FAILED))),
    ]
}

fn of_transactions/*>transaction_replies*/() -> Named<transactions::Reply> {
    let results = vec![Ok(()), Err(corelog_coordinator::Error::NotInTransaction)];
    vec![
        ("answer/transaction/done", transactions::Reply::Done),
        (
            "answer/transaction/each",
            transactions::Reply::Partitions(results),
        ),
    ]
}

fn of_share_groups/*>share_replies*/() -> Named<shares::Reply> {
    use shares::Reply::{Acquired, Done, Next, Position, Unknown};
    let acquired = shares::Acquired {
        first: Offset(3),
        last: Offset(5),
        count: 2,
    };
    let position = shares::Position {
        start: Offset(3),
        done: 1,
    };
    vec![
        ("answer/share/done", Done),
        ("answer/share/unknown", Unknown),
        ("answer/share/next", Next(Some(Offset(3)))),
        ("answer/share/next/none", Next(None)),
        ("answer/share/acquired", Acquired(vec![acquired])),
        ("answer/share/position", Position(position)),
    ]
}
