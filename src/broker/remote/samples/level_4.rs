//! Samples of the requests and notifications that nodes of feature level 4 send.

use bytes::{BufMut, BytesMut};
use corelog_base::{
    GroupId, LeaderEpoch, NodeId, Offset, PartitionIndex, ProducerEpoch, ProducerId, TimestampMs,
    TopicId,
};
use corelog_cluster::{
    AdmissionRequest, ConfigChange, ConfigOperation, ConfigResource, ListenerAddress,
    NewPartitions, NodeEndpoint, NodeRegistration, NodeState, Reassignment, SurvivingReplica,
};
use corelog_consensus::PeerMessage;
use corelog_coordinator::transactions::{AddPartitionsParams, TxnProtocol, VerifyPartitionsParams};
use corelog_coordinator::{ProducerIdAndEpoch, shares, transactions};

use super::parts::{
    CLUSTER, GROUP, NamedSamples, TOPIC, admin_request_frame, framed, member, request_frame,
    segment, topic_spec,
};
use crate::OutOfSyncReplica;
use crate::api::admin::AdminRequest;
use crate::api::items::MarkerItem;
use crate::api::{EndMarker, Leadership, MarkerEpochRule};
use crate::remote::{Frame, PeerRequest, SegmentRequest};
use crate::status::leaders::LeaderAnnouncement;

/// Returns the sample requests and notifications of feature level 4.
pub(in crate::remote) fn frames() -> NamedSamples<Frame> {
    let mut frames = vec![
        ("raft", Frame::Raft(heartbeat(1))),
        ("leaders", leaders_frame()),
        ("isr", isr_frame()),
        ("ask/quorum", request_frame(PeerRequest::Quorum)),
        ("ask/markers", request_frame(markers_request())),
        ("ask/end", request_frame(PeerRequest::EndOffset(GROUP))),
        ("ask/remains", request_frame(PeerRequest::RemainingReplica(GROUP))),
    ];

    for requests in [topic_requests(), config_requests(), node_requests(), placement_requests()] {
        frames.extend(framed(requests, admin_request_frame));
    }
    frames.extend(framed(transaction_requests(), |request| {
        request_frame(PeerRequest::Transaction(GROUP, request))
    }));

    for requests in [share_position_requests(), share_delivery_requests()] {
        frames
            .extend(framed(requests, |request| request_frame(PeerRequest::Share(GROUP, request))));
    }
    frames.extend(framed(segment_requests(), |part| {
        request_frame(PeerRequest::Segment(GROUP, part))
    }));

    frames
}

/// Returns a Raft heartbeat, decoded from bytes. Only `corelog-consensus` can build a message from
/// its fields, and that crate has samples of all kinds.
pub(in crate::remote) fn heartbeat(first_word: u64) -> PeerMessage {
    // Version 2, kind 6, no flags and no entries.
    let mut bytes = BytesMut::from(&[2, 6, 0, 0, 0, 0, 0, 0][..]);
    (first_word..first_word + 12).for_each(|word| bytes.put_u64_le(word));
    // No priority and no context.
    bytes.put_bytes(0, 16);
    PeerMessage::decode(bytes.freeze()).unwrap()
}

fn leaders_frame() -> Frame {
    let announcement = |group, leader, epoch| LeaderAnnouncement {
        group: GroupId(group),
        leadership: Leadership { leader, epoch: LeaderEpoch(epoch) },
    };
    Frame::Leaders(vec![announcement(1, Some(NodeId(2)), 3), announcement(4, None, 5)])
}

fn isr_frame() -> Frame {
    let replica = |node, since, has_lost_state| OutOfSyncReplica {
        node: NodeId(node),
        since: TimestampMs(since),
        has_lost_state,
    };
    let out_of_sync = vec![replica(2, 3, true), replica(4, 5, false)];
    Frame::Isr(vec![(GroupId(1), out_of_sync), (GroupId(6), Vec::new())])
}

fn markers_request() -> PeerRequest {
    let marker = |committed, rule| MarkerItem {
        group: GROUP,
        producer: ProducerId(2),
        epoch: ProducerEpoch(3),
        marker: EndMarker { committed, coordinator_epoch: 4 },
        epoch_rule: rule,
    };
    PeerRequest::Markers(vec![
        marker(true, MarkerEpochRule::AtLeast),
        marker(false, MarkerEpochRule::Above),
    ])
}

fn topic_requests() -> NamedSamples<AdminRequest> {
    let create =
        |validate_only| AdminRequest::CreateTopics { topics: vec![topic_spec()], validate_only };
    let add = |validate_only| AdminRequest::AddPartitions {
        topics: vec![NewPartitions {
            topic: "orders".into(),
            total: 12,
            assignments: vec![vec![NodeId(2), NodeId(1)], vec![NodeId(3)]],
        }],
        validate_only,
    };
    let delete = AdminRequest::DeleteTopics(vec![TOPIC, TopicId([9; 16])]);

    vec![
        ("admin/create-topics", create(false)),
        ("admin/create-topics/validate", create(true)),
        ("admin/add-partitions", add(false)),
        ("admin/add-partitions/validate", add(true)),
        ("admin/delete-topics", delete),
        ("admin/producer-ids", AdminRequest::ReserveProducerIds),
    ]
}

fn config_requests() -> NamedSamples<AdminRequest> {
    let change = |name: &str, operation, value: Option<&str>| ConfigChange {
        name: name.into(),
        operation,
        value: value.map(str::to_owned),
    };
    let changes = vec![
        change("retention.ms", ConfigOperation::Set, Some("1000")),
        change("a", ConfigOperation::Delete, None),
        change("b", ConfigOperation::Append, Some("c")),
        change("d", ConfigOperation::Subtract, Some("e")),
    ];

    let alter = AdminRequest::AlterConfigs {
        resources: vec![(ConfigResource::Topic("orders".into()), changes)],
        replace: true,
        validate_only: false,
    };
    let validate = AdminRequest::AlterConfigs {
        resources: vec![
            (ConfigResource::Brokers, Vec::new()),
            (ConfigResource::Broker(NodeId(4)), Vec::new()),
            (ConfigResource::Group("billing".into()), Vec::new()),
        ],
        replace: false,
        validate_only: true,
    };
    let finalize = |validate_only| AdminRequest::FinalizeFeatureLevel { level: 4, validate_only };

    vec![
        ("admin/alter-configs", alter),
        ("admin/alter-configs/validate", validate),
        ("admin/finalize", finalize(false)),
        ("admin/finalize/validate", finalize(true)),
    ]
}

/// Returns a node with all optional fields set.
fn node() -> NodeRegistration {
    let endpoint = |host: &str, port| NodeEndpoint { host: host.into(), port };

    NodeRegistration {
        id: NodeId(2),
        host: "kafka.example".into(),
        port: 9092,
        listeners: vec![ListenerAddress {
            name: "OUTSIDE".into(),
            host: "outside.example".into(),
            port: 9093,
        }],
        cores: 8,
        rack: Some("rack".into()),
        peers: Some(endpoint("peers.example", 9292)),
        native: Some(endpoint("native.example", 9192)),
        incarnation: 77,
        supported_levels: 3..=4,
        state: NodeState::Active,
    }
}

fn node_requests() -> NamedSamples<AdminRequest> {
    let register = |node| AdminRequest::RegisterNode { cluster: CLUSTER, node };
    let bare = |state| NodeRegistration {
        listeners: Vec::new(),
        rack: None,
        peers: None,
        native: None,
        state,
        ..node()
    };

    let set_state = |state| AdminRequest::SetNodeState { node: NodeId(7), state };
    let admit = |node| {
        AdminRequest::AdmitNode(AdmissionRequest {
            name: "new.example:9292".into(),
            incarnation: 77,
            node,
        })
    };

    vec![
        ("admin/register", register(node())),
        ("admin/register/draining", register(bare(NodeState::Draining))),
        ("admin/register/leaving", register(bare(NodeState::Leaving))),
        ("admin/node-state/active", set_state(NodeState::Active)),
        ("admin/node-state/draining", set_state(NodeState::Draining)),
        ("admin/node-state/leaving", set_state(NodeState::Leaving)),
        ("admin/admit", admit(Some(NodeId(4)))),
        ("admin/admit/any-id", admit(None)),
    ]
}

fn placement_requests() -> NamedSamples<AdminRequest> {
    let partition = PartitionIndex(3);
    let reassign = |nodes, keeps_count| AdminRequest::Reassign {
        partitions: vec![Reassignment { topic: "orders".into(), partition, nodes }],
        keeps_replication_factor: keeps_count,
    };
    let nodes = vec![NodeId(2), NodeId(1)];

    let moved = AdminRequest::CompleteReassignment {
        topic: TOPIC,
        partition,
        replicas: vec![member(2), member(1)],
        epoch: 8,
    };
    let force = AdminRequest::ForceReconfigure(SurvivingReplica {
        log_end: None,
        topic: TOPIC,
        partition,
        replica: member(4),
    });
    let factor = AdminRequest::SetReplicationFactor(vec![("orders".into(), 3)]);

    vec![
        ("admin/reassign", reassign(Some(nodes), true)),
        ("admin/reassign/cancel", reassign(None, false)),
        ("admin/replication-factor", factor),
        ("admin/moved", moved),
        ("admin/force", force),
    ]
}

fn transaction_requests() -> NamedSamples<transactions::TxnRequest> {
    let producer = ProducerIdAndEpoch { id: ProducerId(2), epoch: ProducerEpoch(3) };
    let add = |protocol| {
        transactions::TxnRequest::AddPartitions(AddPartitionsParams {
            transactional_id: "transfer".into(),
            producer,
            protocol,
            partitions: [("a".into(), [4, 5].into()), ("b".into(), [6].into())].into(),
        })
    };

    let verify = transactions::TxnRequest::Verify(VerifyPartitionsParams {
        transactional_id: "transfer".into(),
        producer,
        partitions: vec![("b".into(), 4), ("a".into(), 5)],
    });

    vec![
        ("ask/transaction/verify", verify),
        ("ask/transaction/add-classic", add(TxnProtocol::Classic)),
        ("ask/transaction/add-epochs", add(TxnProtocol::EpochPerTransaction)),
    ]
}

fn share_key() -> shares::SharePartitionKey {
    shares::SharePartitionKey { group: "workers".into(), topic: TOPIC, partition: 3 }
}

fn share_position_requests() -> NamedSamples<shares::ShareStateRequest> {
    use shares::ShareStateRequest::{Delete, Initialize, NextOffset, Read, Reset, Truncate};

    let key = share_key;
    let start = Offset(4);
    let next = shares::NextOffsetParams { key: key(), log_start: Offset(5) };
    let cut = Truncate { key: key(), read: Offset(7), end: Offset(6) };

    vec![
        ("ask/share/begin", Initialize { key: key(), start }),
        ("ask/share/next", NextOffset(next)),
        ("ask/share/cut", cut),
        ("ask/share/read", Read(key())),
        ("ask/share/set", Reset { key: key(), start }),
        ("ask/share/delete", Delete(key())),
    ]
}

fn share_delivery_requests() -> NamedSamples<shares::ShareStateRequest> {
    let connection = shares::ConnectionId(4);
    let batch = |first, last, control| shares::BatchOffsets {
        first: Offset(first),
        last: Offset(last),
        is_skipped: control,
    };
    let acquire = |mode| {
        shares::ShareStateRequest::Acquire(shares::AcquireParams {
            key: share_key(),
            member: "member".into(),
            connection,
            from: Offset(5),
            batches: vec![batch(6, 7, true), batch(8, 9, false)],
            records_max: 10,
            mode,
        })
    };

    let acknowledge = shares::ShareStateRequest::Acknowledge(shares::AcknowledgeParams {
        key: share_key(),
        member: "member".into(),
        batches: vec![shares::AcknowledgedRange {
            first: Offset(5),
            last: Offset(6),
            types: vec![2, 1],
        }],
    });
    let release = |connection| shares::ShareStateRequest::Release {
        key: share_key(),
        member: "member".into(),
        connection,
    };

    vec![
        ("ask/share/acquire-batches", acquire(shares::AcquireLimitMode::Batches)),
        ("ask/share/acquire-records", acquire(shares::AcquireLimitMode::Records)),
        ("ask/share/acknowledge", acknowledge),
        ("ask/share/release", release(None)),
        ("ask/share/release/connection", release(Some(connection))),
    ]
}

fn segment_requests() -> NamedSamples<SegmentRequest> {
    let records = SegmentRequest::Records { from: Offset(1), skip: 2, bytes: 3 };
    vec![
        ("ask/segment/list", SegmentRequest::List),
        ("ask/segment/map", SegmentRequest::Map(segment())),
        ("ask/segment/bytes", SegmentRequest::Bytes(segment(), 1 << 33)),
        ("ask/segment/aside", SegmentRequest::SpillFile(Offset(8))),
        ("ask/segment/records", records),
    ]
}
