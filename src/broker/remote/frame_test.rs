//! Compares frames with those that releases wrote, and checks that each variant has a sample.

use corelog_base::{MirrorRole, Random};
use corelog_cluster::{
    AclOperation, ConfigOperation, ConfigResource, ErrorKind, MirrorRequest, NodeState,
    PatternType, Permission, PolicyRequest, QuotaKind, ResourceType, ScramMechanism,
};
use corelog_fuzz::{FrameSample, assert_each_variant, check_recorded};
use corelog_metrics::Severity;

use super::*;
use crate::Error;
use crate::api::MarkerEpochRule;
use crate::remote::calls::KINDS;
use crate::remote::samples::parts::NamedSamples;
use crate::remote::samples::{
    errors, level_4, level_4_responses, level_5, level_6, level_7, level_8, level_9, level_10,
};

/// Collects a part of each value that matches a pattern.
macro_rules! pick {
    ($values:expr, $pattern:pat => $part:expr) => {{
        let mut parts = Vec::new();
        for value in $values {
            if let $pattern = value {
                parts.push($part);
            }
        }
        parts
    }};
}

fn named_frames() -> NamedSamples<Frame> {
    let levels = [
        level_4::frames(),
        level_4_responses::frames(),
        errors::frames(),
        level_5::frames(),
        level_6::frames(),
        level_7::frames(),
        level_8::frames(),
        level_9::frames(),
        level_10::frames(),
    ];
    levels.into_iter().flatten().collect()
}

fn frames() -> Vec<Frame> {
    named_frames().into_iter().map(|(_, frame)| frame).collect()
}

fn peer_requests() -> Vec<PeerRequest> {
    pick!(frames(), Frame::Request { request, .. } => request)
}

fn admin_requests() -> Vec<AdminRequest> {
    pick!(peer_requests(), PeerRequest::Admin(request) => request)
}

fn peer_responses() -> Vec<PeerResponse> {
    pick!(frames(), Frame::Response { response, .. } => response)
}

fn encode(frame: &Frame) -> Vec<u8> {
    frame.encode().concat()
}

fn decode(bytes: &[u8]) -> Option<Frame> {
    Frame::decode(Bytes::copy_from_slice(bytes)).ok()
}

#[test]
fn frames_are_as_recorded() {
    let sample = |(name, frame)| FrameSample::new(name, frame, encode, decode);
    let samples: Vec<_> = named_frames().into_iter().map(sample).collect();
    check_recorded("broker.txt", &samples);
}

#[test]
fn each_kind_has_a_sample() {
    assert_contains_all(frames().iter().map(|frame| encode(frame)[1]), KINDS);
}

#[test]
fn each_frame_has_a_sample() {
    assert_each_variant!(
        frames(),
        [
            Frame::Raft(_),
            Frame::RaftBundle(_),
            Frame::Request { .. },
            Frame::Response { .. },
            Frame::Leaders(_),
            Frame::Isr(_),
            Frame::Disk(_),
            Frame::EarlyDrop(_),
            Frame::ElectPreferred(_),
        ]
    );

    let findings =
        pick!(peer_responses(), PeerResponse::Health(report) => report.findings).concat();
    let severities = findings.iter().map(|finding| finding.severity);
    assert_each_variant!(severities, [Severity::Problem, Severity::Warning]);
}

#[test]
fn each_request_has_a_sample() {
    assert_each_variant!(
        peer_requests(),
        [
            PeerRequest::Admin(_),
            PeerRequest::Quorum,
            PeerRequest::Markers(_),
            PeerRequest::Transaction(..),
            PeerRequest::Share(..),
            PeerRequest::EndOffset(_),
            PeerRequest::RemainingReplica(_),
            PeerRequest::Inspect(_, ReplicaInspection::State),
            PeerRequest::Inspect(_, ReplicaInspection::Scrub),
            PeerRequest::Inspect(_, ReplicaInspection::HoldsLog(_)),
            PeerRequest::Forwarded(ForwardedRequest::Read(..)),
            PeerRequest::Forwarded(ForwardedRequest::Append(..)),
            PeerRequest::Forwarded(ForwardedRequest::Offset(..)),
            PeerRequest::Forwarded(ForwardedRequest::AppendIfUnchanged(_)),
            PeerRequest::Segment(_, SegmentRequest::List),
            PeerRequest::Segment(_, SegmentRequest::Map(_)),
            PeerRequest::Segment(_, SegmentRequest::Bytes(..)),
            PeerRequest::Segment(_, SegmentRequest::SpillFile(_)),
            PeerRequest::Segment(_, SegmentRequest::Records { .. }),
            PeerRequest::Health,
            PeerRequest::Witness(_),
            PeerRequest::ProbeObject(_),
            PeerRequest::Status,
            PeerRequest::Lookup(crate::LookupService::StatusPage, _),
            PeerRequest::Lookup(crate::LookupService::Registry, _),
        ]
    );

    let queries =
        pick!(peer_requests(), PeerRequest::Forwarded(ForwardedRequest::Offset(_, query)) => query);
    assert_each_variant!(
        queries,
        [
            OffsetQuery::Latest,
            OffsetQuery::Earliest,
            OffsetQuery::AtTime(_),
            OffsetQuery::MaxTimestamp,
            OffsetQuery::EarliestLocal,
            OffsetQuery::LatestTiered,
        ],
        never_sent: OffsetQuery::EarliestPendingUpload
    );

    let markers = pick!(peer_requests(), PeerRequest::Markers(markers) => markers).concat();
    let rules = markers.iter().map(|marker| marker.epoch_rule);
    assert_each_variant!(rules, [MarkerEpochRule::AtLeast, MarkerEpochRule::Above]);
}

#[test]
fn each_coordinator_request_has_a_sample() {
    use shares::AcquireLimitMode;
    use transactions::TxnProtocol;
    use transactions::TxnRequest::{
        AddPartitions, Describe, End, InitProducer, List, Resolve, Verify,
    };

    let requests = pick!(peer_requests(), PeerRequest::Transaction(_, request) => request);
    assert_each_variant!(&requests, [AddPartitions(_), Verify(_), Resolve(_)], never_sent: InitProducer(_) | End(_) | List(_) | Describe(_));

    let protocols = pick!(requests, AddPartitions(add) => add.protocol);
    assert_each_variant!(protocols, [TxnProtocol::Classic, TxnProtocol::EpochPerTransaction]);

    let requests = pick!(peer_requests(), PeerRequest::Share(_, request) => request);
    assert_each_variant!(
        &requests,
        [
            shares::ShareStateRequest::Initialize { .. },
            shares::ShareStateRequest::NextOffset(_),
            shares::ShareStateRequest::Truncate { .. },
            shares::ShareStateRequest::Acquire(_),
            shares::ShareStateRequest::Acknowledge(_),
            shares::ShareStateRequest::Release { .. },
            shares::ShareStateRequest::Read(_),
            shares::ShareStateRequest::Reset { .. },
            shares::ShareStateRequest::Delete(_),
        ]
    );

    let modes = pick!(requests, shares::ShareStateRequest::Acquire(acquire) => acquire.mode);
    assert_each_variant!(modes, [AcquireLimitMode::Batches, AcquireLimitMode::Records]);
}

#[test]
fn each_admin_request_has_a_sample() {
    use AdminRequest::*;

    assert_each_variant!(
        admin_requests(),
        [
            CreateTopics { .. },
            DeleteTopics(_),
            AddPartitions { .. },
            AlterConfigs { .. },
            RegisterNode { .. },
            ReportConfigFile(_),
            ReserveProducerIds,
            Reassign { .. },
            SetReplicationFactor(_),
            SetNodeState { .. },
            CompleteReassignment { .. },
            ForceReconfigure(_),
            AdmitNode(_),
            FinalizeFeatureLevel { .. },
            Policy(_),
            Mirror(_),
            Tier(_),
            Envelope(..),
        ]
    );

    let states = pick!(admin_requests(), SetNodeState { state, .. } => state);
    assert_each_variant!(states, [NodeState::Active, NodeState::Draining, NodeState::Leaving]);

    let resources = pick!(admin_requests(), AlterConfigs { resources, .. } => resources).concat();
    assert_each_variant!(
        resources.iter().map(|(resource, _)| resource),
        [
            ConfigResource::Topic(_),
            ConfigResource::Brokers,
            ConfigResource::Broker(_),
            ConfigResource::Group(_),
        ]
    );

    let changes = resources.iter().flat_map(|(_, changes)| changes);
    assert_each_variant!(
        changes.map(|change| change.operation),
        [
            ConfigOperation::Set,
            ConfigOperation::Delete,
            ConfigOperation::Append,
            ConfigOperation::Subtract,
        ]
    );
}

#[test]
fn each_mirror_request_has_a_sample() {
    let mirrors = pick!(admin_requests(), AdminRequest::Mirror(requests) => requests).concat();
    assert_each_variant!(
        &mirrors,
        [MirrorRequest::Create(..), MirrorRequest::Set(..), MirrorRequest::Pair(_)]
    );

    let roles = mirrors.iter().filter_map(|request| match request {
        MirrorRequest::Create(_, target) | MirrorRequest::Set(_, target) => Some(target.role),
        MirrorRequest::Pair(_) => None,
    });
    assert_each_variant!(
        roles,
        [MirrorRole::Writable, MirrorRole::Fenced, MirrorRole::Mirror, MirrorRole::Promoting]
    );
}

fn assert_contains_all<T: PartialEq + std::fmt::Debug>(
    sampled: impl Iterator<Item = T>,
    expected: &[T],
) {
    let sampled: Vec<T> = sampled.collect();
    let missing: Vec<_> = expected.iter().filter(|value| !sampled.contains(value)).collect();
    assert!(missing.is_empty(), "no sample of {missing:?}");
}

#[test]
fn each_policy_request_has_a_sample() {
    use PolicyRequest::*;

    let requests = pick!(admin_requests(), AdminRequest::Policy(request) => request);
    assert_each_variant!(
        &requests,
        [
            AlterUsers(_),
            FirstUser { .. },
            CreateAcls(_),
            DeleteAcls(_),
            AlterQuotas { .. },
            SetEntry { .. },
        ]
    );

    let acls = pick!(&requests, CreateAcls(acls) => acls.clone()).concat();
    assert_contains_all(acls.iter().map(|acl| acl.resource_type), ResourceType::ALL);
    assert_contains_all(acls.iter().map(|acl| acl.pattern_type), PatternType::ALL);
    assert_contains_all(acls.iter().map(|acl| acl.operation), AclOperation::ALL);
    assert_contains_all(acls.iter().map(|acl| acl.permission), Permission::ALL);

    let quotas = pick!(&requests, AlterQuotas { changes, .. } => changes.clone()).concat();
    let values = quotas.iter().flat_map(|change| &change.values);
    assert_contains_all(values.map(|(kind, _)| *kind), &QuotaKind::ALL);

    let users = pick!(requests, AlterUsers(changes) => changes).concat();
    let set = users.iter().flat_map(|user| &user.set);
    let deleted = users.iter().flat_map(|user| user.delete.iter().copied());
    let mechanisms = set.map(corelog_cluster::UserCredential::mechanism).chain(deleted);
    assert_each_variant!(mechanisms, [ScramMechanism::Sha256, ScramMechanism::Sha512]);
}

#[test]
fn each_response_has_a_sample() {
    use transactions::TxnReply::{Described, Done, Listed, Partitions, Producer, Resolved};

    assert_each_variant!(
        peer_responses(),
        [
            PeerResponse::Admin { reply: Ok(_), .. },
            PeerResponse::Admin { reply: Err(_), .. },
            PeerResponse::Quorum(Ok(_), _),
            PeerResponse::Quorum(Err(_), _),
            PeerResponse::Produced(_),
            PeerResponse::Transaction(Ok(_)),
            PeerResponse::Transaction(Err(_)),
            PeerResponse::Share(shares::ShareStateReply::Done),
            PeerResponse::Share(shares::ShareStateReply::Unknown),
            PeerResponse::Share(shares::ShareStateReply::NextOffset(_)),
            PeerResponse::Share(shares::ShareStateReply::Acquired(_)),
            PeerResponse::Share(shares::ShareStateReply::Position(_)),
            PeerResponse::Offset(Ok(_)),
            PeerResponse::Offset(Err(_)),
            PeerResponse::RemainingReplica(Ok(_)),
            PeerResponse::RemainingReplica(Err(_)),
            PeerResponse::Inspected(_),
            PeerResponse::Records(Ok(_)),
            PeerResponse::Records(Err(_)),
            PeerResponse::Segment(Ok(SegmentResponse::List { .. })),
            PeerResponse::Segment(Ok(SegmentResponse::Data(_))),
            PeerResponse::Segment(Err(_)),
            PeerResponse::Health(_),
            PeerResponse::Witness(_),
            PeerResponse::ObjectProbed { .. },
            PeerResponse::Status(_),
        ]
    );

    let replies = pick!(peer_responses(), PeerResponse::Admin { reply: Ok(reply), .. } => reply);
    assert_each_variant!(
        replies,
        [
            AdminReply::Created(_),
            AdminReply::Done(_),
            AdminReply::ProducerIds(_),
            AdminReply::Admitted { .. },
        ]
    );

    let replies = pick!(peer_responses(), PeerResponse::Transaction(Ok(reply)) => reply);
    assert_each_variant!(replies, [Done, Partitions(_), Resolved(_)], never_sent: Producer(_) | Listed(_) | Described(_));
}

fn broker_errors() -> Vec<Error> {
    pick!(peer_responses(), PeerResponse::Admin { reply: Err(error), .. } => error)
}

#[test]
fn each_error_has_a_sample() {
    assert_each_variant!(
        broker_errors(),
        [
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
            Error::NotLeader { .. },
            Error::OffsetOutOfRange { .. },
            Error::InvalidBatch(_),
            Error::Storage(_),
            Error::ReadOnly(_),
            Error::NotController { .. },
            Error::Cluster(_),
        ],
        // These errors only go to the node's own clients.
        never_sent: Error::TopicForbidden | Error::Mirror(_) | Error::ReadFailed(_)
    );

    let errors = pick!(peer_responses(), PeerResponse::Transaction(Err(error)) => error);
    assert_contains_all(errors.into_iter(), corelog_coordinator::Error::ALL);
}

#[test]
fn each_refusal_of_the_controller_has_a_sample() {
    use ResourceType::{Cluster, DelegationToken, Group, Topic, TransactionalId, User};

    assert_each_variant!(
        pick!(broker_errors(), Error::Cluster(refusal) => refusal.kind),
        [
            ErrorKind::InvalidTopic,
            ErrorKind::TopicExists,
            ErrorKind::UnknownTopic,
            ErrorKind::UnknownTopicId,
            ErrorKind::InvalidPartitions,
            ErrorKind::InvalidReplicationFactor,
            ErrorKind::InvalidReplicaAssignment,
            ErrorKind::InvalidConfig,
            ErrorKind::InvalidRequest,
            ErrorKind::PolicyViolation,
            ErrorKind::DeletionDisabled,
            ErrorKind::Malformed,
            ErrorKind::NoReassignmentInProgress,
            ErrorKind::FeatureLevelTooLow,
            ErrorKind::UnacceptableCredential,
            ErrorKind::UnknownCredential,
            ErrorKind::Conflict,
            ErrorKind::Forbidden(Topic),
            ErrorKind::Forbidden(Group),
            ErrorKind::Forbidden(Cluster),
        ],
        never_sent: ErrorKind::Forbidden(TransactionalId | DelegationToken | User)
    );
}

/// Truncated and mutated frames either decode or are refused. They never cause a panic.
#[test]
fn no_bytes_end_the_process() {
    let mut random = Random::new(3);
    for bytes in frames().iter().map(encode) {
        for length in 0..bytes.len() {
            drop(decode(&bytes[..length]));
        }

        for _ in 0..200 {
            let mut mutant = bytes.clone();
            for _ in 0..1 + random.next_u64() % 4 {
                let position = random.next_u64() as usize % mutant.len();
                mutant[position] = random.next_u64() as u8;
            }
            drop(decode(&mutant));
        }
    }
}

#[test]
fn a_bundle_that_is_cut_too_long_or_has_an_append_is_refused() {
    const HEADER_BYTES: usize = 16;
    let single = encode(&Frame::RaftBundle(vec![level_4::heartbeat(1)]));
    let (header, message) = single.split_at(HEADER_BYTES);
    for length in HEADER_BYTES + 1..single.len() {
        assert_eq!(decode(&single[..length]), None);
    }

    let repeated = |count| [header, &message.repeat(count)].concat();
    assert!(decode(&repeated(256)).is_some());
    assert_eq!(decode(&repeated(257)), None);

    // The message's type follows its length and its version.
    let mut append = single.clone();
    append[HEADER_BYTES + 5] = 0;
    assert_eq!(decode(&append), None);
}
