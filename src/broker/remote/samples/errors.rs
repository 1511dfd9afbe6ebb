//! Samples of the errors that nodes of feature level 4 send.

use corelog_base::{LeaderEpoch, NodeId, Offset};
use corelog_cluster::Kind;

use super::parts::{Named, answer, framed, reply};
use crate::Error;
use crate::remote::{Frame, PeerResponse};

/// Returns one response frame per error of feature level 4.
pub(in crate::remote) fn frames() -> Named<Frame> {
    let mut frames = framed(without_content(), |error| reply(Err(error)));
    frames.extend(framed(with_content(), |error| reply(Err(error))));
    frames.extend(framed(refused_changes(), refusal));
    frames.extend(framed(of_coordinators(), |error| {
        answer(PeerResponse::Transaction(Err(error)))
    }));
    frames
}

/// Returns the frame with which the controller refuses a change.
pub(super) fn refusal/*>refusal_frame*/(kind: Kind) -> Frame {
    let message = "the reason".into();
    reply(Err(Error::Cluster(corelog_cluster::Error {
        kind,
        message,
    })))
}

fn without_content/*>errors_without_payload*/() -> Named<Error> {
    vec![
        ("error/unknown-partition", Error::UnknownPartition),
        ("error/unknown-topic-id", Error::UnknownTopicId),
        ("error/epoch-fenced", Error::EpochFenced),
        ("error/epoch-unknown", Error::EpochUnknown),
        ("error/offset-not-available", Error::OffsetNotAvailable),
        ("error/not-enough-replicas", Error::NotEnoughReplicas),
        (
            "error/not-enough-replicas-after-append",
            Error::NotEnoughReplicasAfterAppend,
        ),
        ("error/timed-out", Error::TimedOut),
        ("error/producer-fenced", Error::ProducerFenced),
        ("error/sequence-gap", Error::SequenceGap),
        ("error/sequence-forgotten", Error::SequenceForgotten),
        ("error/not-in-transaction", Error::NotInTransaction),
        ("error/outside-transaction", Error::OutsideTransaction),
        ("error/transactions-full", Error::TransactionsFull),
        ("error/coordinator-fenced", Error::CoordinatorFenced),
        ("error/too-large", Error::TooLarge),
        ("error/disk-full", Error::DiskFull),
        ("error/stalled", Error::Stalled),
        ("error/stopping", Error::Stopping),
    ]
}

fn with_content/*>errors_with_payload*/() -> Named<Error> {
    let leader = Some(NodeId(1));
    let epoch = LeaderEpoch(2);
    let start = Offset(3);
    let end = Offset(4);
    let no_leader = Error::NotLeader {
        leader: None,
        epoch: LeaderEpoch(-1),
    };
    vec![
        ("error/not-leader", Error::NotLeader { leader, epoch }),
        ("error/not-leader/none-known", no_leader),
        ("error/out-of-range", Error::OffsetOutOfRange { start, end }),
        ("error/invalid-batch", Error::InvalidBatch("batch".into())),
        (
            "error/storage",
            Error::Storage("the disk has failed".into()),
        ),
        ("error/read-only", Error::ReadOnly("fenced".into())),
        ("error/not-controller", Error::NotController { leader }),
        (
            "error/not-controller/none-known",
            Error::NotController { leader: None },
        ),
    ]
}

fn refused_changes/*>controller_error_kinds*/() -> Named<Kind> {
    vec![
        ("refusal/invalid-topic", Kind::InvalidTopic),
        ("refusal/topic-exists", Kind::TopicExists),
        ("refusal/unknown-topic", Kind::UnknownTopic),
        ("refusal/unknown-topic-id", Kind::UnknownTopicId),
        ("refusal/invalid-partitions", Kind::InvalidPartitions),
        (
            "refusal/invalid-replication-factor",
            Kind::InvalidReplicationFactor,
        ),
        (
            "refusal/invalid-replica-assignment",
            Kind::InvalidReplicaAssignment,
        ),
        ("refusal/invalid-config", Kind::InvalidConfig),
        ("refusal/invalid-request", Kind::InvalidRequest),
        ("refusal/policy-violation", Kind::PolicyViolation),
        ("refusal/deletion-disabled", Kind::DeletionDisabled),
        ("refusal/malformed", Kind::Malformed),
        ("refusal/nothing-moves", Kind::NothingMoves),
    ]
}

fn of_coordinators/*>coordinator_errors*/() -> Named<corelog_coordinator::Error> {
    use corelog_coordinator::Error::*;
    vec![
        ("coordinator/loading", Loading),
        ("coordinator/not-coordinator", NotCoordinator),
        ("coordinator/unavailable", Unavailable),
        ("coordinator/timed-out", TimedOut),
        ("coordinator/invalid-request", InvalidRequest),
        ("coordinator/invalid-group-id", InvalidGroupId),
        ("coordinator/unknown-member", UnknownMember),
        ("coordinator/illegal-generation", IllegalGeneration),
        ("coordinator/rebalance-in-progress", RebalanceInProgress),
        ("coordinator/inconsistent-protocol", InconsistentProtocol),
        ("coordinator/invalid-session-timeout", InvalidSessionTimeout),
        ("coordinator/group-full", GroupFull),
        ("coordinator/fenced-instance", FencedInstance),
        (
            "coordinator/offset-metadata-too-large",
            OffsetMetadataTooLarge,
        ),
        ("coordinator/group-not-found", GroupNotFound),
        ("coordinator/non-empty-group", NonEmptyGroup),
        ("coordinator/subscribed-topic", SubscribedTopic),
        ("coordinator/unstable-offset", UnstableOffset),
        ("coordinator/fenced-member-epoch", FencedMemberEpoch),
        ("coordinator/stale-member-epoch", StaleMemberEpoch),
        ("coordinator/unreleased-instance", UnreleasedInstance),
        ("coordinator/unsupported-assignor", UnsupportedAssignor),
        (
            "coordinator/invalid-regular-expression",
            InvalidRegularExpression,
        ),
        ("coordinator/invalid-record-state", InvalidRecordState),
        ("coordinator/unknown-producer", UnknownProducer),
        (
            "coordinator/transactional-id-not-found",
            TransactionalIdNotFound,
        ),
        (
            "coordinator/invalid-transaction-timeout",
            InvalidTransactionTimeout,
        ),
        (
            "coordinator/invalid-transaction-state",
            InvalidTransactionState,
        ),
        (
            "coordinator/concurrent-transactions",
            ConcurrentTransactions,
        ),
        ("coordinator/not-in-transaction", NotInTransaction),
        ("coordinator/producer-fenced", ProducerFenced),
        ("coordinator/other-topology", OtherTopology),
    ]
}
