//! Samples of the frames that nodes send from feature level 6 on.

use bytes::Bytes;
use corelog_base::{MirrorRole, MirrorTarget, Principal, TimestampMs, TopicId};
use corelog_cluster::{
    CallerIdentity, ErrorKind, MirrorRequest, PolicyRequest, QuotaChange, QuotaEntity, QuotaKind,
    QuotaName, ResourceType, ScramMechanism, StoredLogin,
};

use super::errors::refusal_frame;
use super::level_5::credential;
use super::parts::{
    NamedSamples, TOPIC, admin_request_frame, framed, quorum, request_frame, response_frame,
    topic_spec,
};
use crate::api::ClockReport;
use crate::api::admin::AdminRequest;
use crate::remote::{Frame, PeerRequest, PeerResponse};

/// Returns the sample frames that feature level 6 added.
pub(in crate::remote) fn frames() -> NamedSamples<Frame> {
    let lookup =
        PeerRequest::Lookup(crate::LookupService::StatusPage, Bytes::from_static(b"lookup"));
    let clocks = ClockReport {
        steady: TimestampMs(1_700_000_000_123),
        wall: TimestampMs(1_800_000_000_456),
    };
    let quorum = PeerResponse::Quorum(Ok(quorum()), Some(clocks));

    let mut frames = vec![
        ("bulletin/lookup", request_frame(lookup)),
        ("answer/quorum/two-clocks", response_frame(quorum)),
    ];
    frames.extend(framed(requests(), admin_request_frame));
    frames.extend(framed(envelopes(), admin_request_frame));

    let forbidden = vec![
        ("refusal/forbidden/topic", ResourceType::Topic),
        ("refusal/forbidden/group", ResourceType::Group),
        ("refusal/forbidden/cluster", ResourceType::Cluster),
    ];
    frames.extend(framed(forbidden, |resource_type| {
        refusal_frame(ErrorKind::Forbidden(resource_type))
    }));
    frames
}

/// Returns a request that sets the connection quota of an IP address.
fn address_quota(address: QuotaName) -> AdminRequest {
    AdminRequest::Policy(PolicyRequest::AlterQuotas {
        changes: vec![QuotaChange {
            entity: QuotaEntity { ip: Some(address), ..QuotaEntity::default() },
            values: vec![(QuotaKind::Connection, Some(1.5))],
        }],
        validate_only: false,
    })
}

/// Returns sample requests about mirrored topics and connection quotas.
fn requests() -> NamedSamples<AdminRequest> {
    let target = |role| MirrorTarget {
        revision: 5,
        role,
        generation: 6,
        source: TopicId(*b"id of the source"),
        reverse: role == MirrorRole::Writable,
        note: Bytes::from_static(b"note"),
    };

    let create = MirrorRequest::Create(topic_spec(), target(MirrorRole::Mirror));
    let set = |role| AdminRequest::Mirror(vec![MirrorRequest::Set(TOPIC, target(role))]);
    let address = QuotaName::Named("192.0.2.1".into());

    vec![
        ("admin/mirror/create", AdminRequest::Mirror(vec![create])),
        ("admin/mirror/writable", set(MirrorRole::Writable)),
        ("admin/mirror/fenced", set(MirrorRole::Fenced)),
        ("admin/mirror/promoting", set(MirrorRole::Promoting)),
        ("policy/quotas/address", address_quota(address)),
        ("policy/quotas/any-address", address_quota(QuotaName::Default)),
    ]
}

/// Returns one sample envelope per kind of caller.
fn envelopes() -> NamedSamples<AdminRequest> {
    let super_user = CallerIdentity {
        principal: Principal::user("ann"),
        address: "192.0.2.1".parse().unwrap(),
        bypasses_acls: true,
        login: None,
    };
    let stored_user = |is_cleartext| CallerIdentity {
        principal: Principal::user("bob"),
        address: "2001:db8::1".parse().unwrap(),
        bypasses_acls: false,
        login: Some(StoredLogin { credential: credential(ScramMechanism::Sha256), is_cleartext }),
    };

    let delete = || AdminRequest::DeleteTopics(vec![TOPIC]);
    let quota = address_quota(QuotaName::Default);

    vec![
        ("envelope/super-user", delete().on_behalf_of(Some(super_user))),
        ("envelope/cleartext", delete().on_behalf_of(Some(stored_user(true)))),
        ("envelope/scram", quota.on_behalf_of(Some(stored_user(false)))),
    ]
}
