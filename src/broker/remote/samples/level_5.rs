//! Samples of the frames that nodes send from feature level 5 on.

use bytes::Bytes;
use corelog_base::{
    CoreId, GroupId, LeaderEpoch, NodeId, Offset, PartitionIndex, Term, TimestampMs,
};
use corelog_cluster::{
    Acl, AclOperation, Credential, FileReport, Kind, PatternType, Permission, PolicyRequest,
    QuotaChange, QuotaEntity, QuotaKind, QuotaName, ReplicaSize, ResourceType, ScramMechanism,
    SecurityEntry, UserChange,
};
use corelog_log::LogEnd;
use corelog_record::{BatchBuilder, Codec};

use super::errors::refusal;
use super::parts::{GROUP, Named, answer, ask, ask_controller, framed, quorum};
use crate::api::admin::AdminRequest;
use crate::api::{Inspected, Inspection, Leadership, OffsetQuery, Told};
use crate::remote::{Forwarded, Frame, PeerRequest, PeerResponse};
use crate::status::findings::{Severity, Summary};
use crate::status::report::{DiskReport, Led, Link, Report};
use crate::status::witness::{LedThere, Testimony};
use crate::{Behind, Error};

/// Returns the sample frames that feature level 5 added.
pub(in crate::remote) fn frames() -> Named<Frame> {
    let report = |report| answer(PeerResponse::Health(Box::new(report)));
    let unreachable_nodes = vec![NodeId(2), NodeId(1)];
    let metrics = PeerResponse::Status(Bytes::from_static(b"figures"));
    let mut frames = vec![
        ("health/ask", ask(PeerRequest::Health)),
        ("health/report", report(health())),
        ("health/report/empty", report(Report::default())),
        ("disk", disk()),
        ("witness/ask", ask(PeerRequest::Witness(unreachable_nodes))),
        ("witness/testimony", testimony()),
        ("bulletin/ask", ask(PeerRequest::Status)),
        ("bulletin/tell", answer(metrics)),
        ("admin/report-file", ask_controller(file_report())),
    ];
    frames.extend(framed(policy(), |request| {
        ask_controller(AdminRequest::Policy(request))
    }));
    frames.extend(framed(inspections(), |request| {
        ask(PeerRequest::Inspect(GROUP, request))
    }));
    frames.extend(framed(forwarded(), |request| {
        ask(PeerRequest::Forwarded(request))
    }));
    frames.extend(framed(answers(), answer));
    frames.extend(framed(refused_changes(), refusal));
    frames
}

fn health/*>health_report*/() -> Report {
    let problem = Summary {
        node: Some(NodeId(2)),
        kind: "kind".into(),
        severity: Severity::Problem,
        partitions: vec![("orders".into(), PartitionIndex(3))],
        partition_count: 4,
        why: "the reason".into(),
        command: Some("the command".into()),
    };
    let warning = Summary {
        node: None,
        severity: Severity::Warning,
        command: None,
        ..problem.clone()
    };
    let led = |group, epoch| Led {
        group: GroupId(group),
        epoch: LeaderEpoch(epoch),
        out_of_sync: Vec::new(),
        lagging: Vec::new(),
        is_changing: false,
    };
    let degraded = Led {
        out_of_sync: vec![Behind {
            node: NodeId(9),
            since: TimestampMs(10),
            has_forgotten: true,
        }],
        lagging: vec![NodeId(11)],
        ..led(7, 8)
    };
    let changing = Led {
        is_changing: true,
        ..led(12, 13)
    };
    Report {
        findings: vec![problem, warning],
        led: vec![led(5, 6), degraded, changing],
        unfit: vec![GroupId(14)],
        is_unfit: true,
        broken: vec![Link {
            from: CoreId(15),
            node: NodeId(16),
            core: CoreId(17),
        }],
    }
}

fn disk/*>disk_frame*/() -> Frame {
    let replica = |group, bytes, is_complete| ReplicaSize {
        group: GroupId(group),
        bytes,
        is_complete,
    };
    Frame::Disk(DiskReport {
        free_bytes: 1 << 40,
        replicas: vec![replica(2, 3, true), replica(4, 5, false)],
    })
}

fn testimony/*>witness_frame*/() -> Frame {
    let led = |group, leader, epoch, out_of_sync| LedThere {
        group: GroupId(group),
        leadership: Leadership {
            leader,
            epoch: LeaderEpoch(epoch),
        },
        out_of_sync,
    };
    let report = Testimony {
        reached: vec![NodeId(2), NodeId(1)],
        led: vec![
            led(3, Some(NodeId(4)), 5, vec![NodeId(6)]),
            led(7, None, 8, Vec::new()),
        ],
        metadata_end: 9,
    };
    answer(PeerResponse::Witness(report))
}

fn file_report() -> AdminRequest {
    AdminRequest::ReportFile(FileReport {
        node: NodeId(2),
        incarnation: 77,
        values: [("log.retention.ms".into(), "-1".into())].into(),
    })
}

pub(super) fn credential(mechanism: ScramMechanism) -> Credential {
    Credential::new(mechanism, 4096, b"salt", b"stored key", b"server key")
}

/// Returns ACLs that cover each operation, resource type, pattern type and permission.
fn acls() -> Vec<Acl> {
    use AclOperation::*;
    use PatternType::{Literal, Prefixed};
    use Permission::{Allow, Deny};
    use ResourceType::{Cluster, DelegationToken, Group, Topic, TransactionalId, User};
    let rows = [
        (User, Prefixed, All, Allow),
        (Group, Prefixed, Read, Deny),
        (Topic, Literal, Write, Allow),
        (Topic, Literal, Create, Allow),
        (Topic, Literal, Delete, Allow),
        (Topic, Literal, Alter, Allow),
        (Topic, Literal, Describe, Allow),
        (Cluster, Literal, ClusterAction, Deny),
        (Topic, Literal, DescribeConfigs, Allow),
        (Topic, Literal, AlterConfigs, Allow),
        (Cluster, Literal, IdempotentWrite, Allow),
        (User, Literal, CreateTokens, Allow),
        (DelegationToken, Literal, DescribeTokens, Allow),
        (TransactionalId, Literal, TwoPhaseCommit, Allow),
    ];
    let acl = |(resource_type, pattern_type, operation, permission)| Acl {
        resource_type,
        pattern_type,
        name: "name".into(),
        principal: "User:ann".into(),
        host: "*".into(),
        operation,
        permission,
    };
    rows.map(acl).to_vec()
}

fn policy/*>policy_requests*/() -> Named<PolicyRequest> {
    let change = UserChange {
        name: "ann".into(),
        set: vec![credential(ScramMechanism::Sha256)],
        delete: vec![ScramMechanism::Sha512],
    };
    let first_user = PolicyRequest::FirstUser {
        name: "admin".into(),
        credentials: vec![credential(ScramMechanism::Sha512)],
        acls: acls()[..1].to_vec(),
    };
    let entry = |key: &str, value| SecurityEntry {
        key: key.into(),
        value,
    };
    let set_entry = PolicyRequest::SetEntry {
        expected: entry("expected", None),
        new: entry("new", Some(b"value".to_vec())),
    };
    let quotas = |user, client_id, validate_only| PolicyRequest::AlterQuotas {
        changes: vec![QuotaChange {
            entity: QuotaEntity {
                user,
                client_id,
                ip: None,
            },
            values: vec![
                (QuotaKind::Produce, Some(1.5)),
                (QuotaKind::Fetch, Some(2.5)),
                (QuotaKind::Request, Some(3.5)),
                (QuotaKind::Mutation, None),
            ],
        }],
        validate_only,
    };
    let named = |name: &str| Some(QuotaName::Named(name.into()));
    let default = Some(QuotaName::Default);
    vec![
        (
            "policy/alter-users",
            PolicyRequest::AlterUsers(vec![change]),
        ),
        ("policy/first-user", first_user),
        ("policy/create-acls", PolicyRequest::CreateAcls(acls())),
        (
            "policy/delete-acls",
            PolicyRequest::DeleteAcls(acls()[..2].to_vec()),
        ),
        ("policy/quotas", quotas(named("ann"), named("app"), false)),
        ("policy/quotas/validate", quotas(default, None, true)),
        ("policy/set-entry", set_entry),
    ]
}

fn inspections() -> Named<Inspection> {
    let end = LogEnd {
        offset: Offset(2),
        term: Term(3),
    };
    vec![
        ("ask/inspect/state", Inspection::State),
        ("ask/inspect/read", Inspection::Read),
        ("ask/inspect/holds", Inspection::Holds(end)),
    ]
}

fn forwarded/*>forwarded_requests*/() -> Named<Forwarded> {
    let mut batch = BatchBuilder::new(Codec::None);
    batch.push(TimestampMs(1), None, Some(b"v"), &[]).unwrap();
    let batch = batch.finish();
    let header = corelog_record::verify(&batch).unwrap();
    let offset = |query| Forwarded::Offset(GROUP, query);
    vec![
        ("ask/read", Forwarded::Read(GROUP, Offset(3))),
        ("ask/append", Forwarded::Append(GROUP, header, batch)),
        (
            "ask/offset/time",
            offset(OffsetQuery::AtTime(TimestampMs(5))),
        ),
        ("ask/offset/latest", offset(OffsetQuery::Latest)),
        ("ask/offset/earliest", offset(OffsetQuery::Earliest)),
        ("ask/offset/max-time", offset(OffsetQuery::MaxTimestamp)),
        ("ask/offset/local", offset(OffsetQuery::EarliestLocal)),
        ("ask/offset/tiered", offset(OffsetQuery::LatestTiered)),
    ]
}

fn answers/*>responses*/() -> Named<PeerResponse> {
    let with_only_flag = |flag: u8| {
        PeerResponse::Inspected(Some(Inspected {
            has_state: flag == 0,
            is_corrupt: flag == 1,
            is_read: flag == 2,
            holds: flag == 3,
        }))
    };
    // Release 23bcccd sends one clock, which stands for both.
    let time = TimestampMs(1_700_000_000_123);
    let clock = Told {
        steady: time,
        wall: time,
    };
    let batches = Bytes::from_static(b"batches");
    vec![
        ("answer/inspected/has-state", with_only_flag(0)),
        ("answer/inspected/is-corrupt", with_only_flag(1)),
        ("answer/inspected/is-read", with_only_flag(2)),
        ("answer/inspected/holds", with_only_flag(3)),
        ("answer/inspected/not-yet", PeerResponse::Inspected(None)),
        ("answer/records", PeerResponse::Records(Ok(batches))),
        (
            "answer/records/error",
            PeerResponse::Records(Err(Error::TimedOut)),
        ),
        (
            "answer/quorum/clock",
            PeerResponse::Quorum(Ok(quorum()), Some(clock)),
        ),
    ]
}

fn refused_changes/*>controller_error_kinds*/() -> Named<Kind> {
    vec![
        ("refusal/level-too-low", Kind::LevelTooLow),
        ("refusal/bad-credential", Kind::UnacceptableCredential),
        ("refusal/unknown-credential", Kind::UnknownCredential),
        ("refusal/conflict", Kind::Conflict),
    ]
}
