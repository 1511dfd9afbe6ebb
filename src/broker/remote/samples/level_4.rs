//! Samples of the requests and notifications that nodes of feature level 4 send.

use bytes::{BufMut, BytesMut};
use corelog_base::{
    GroupId, LeaderEpoch, NodeId, Offset, PartitionIndex, ProducerEpoch, ProducerId, TimestampMs,
    TopicId,
};
use corelog_cluster::{
    Admission, ConfigChange, ConfigOperation, ConfigResource, Endpoint, ListenerAddress,
    NewPartitions, Node, NodeState, Reassignment, Survivor,
};
use corelog_consensus::PeerMessage;
use corelog_coordinator::transactions::{Add, Protocol, Verify};
use corelog_coordinator::{Producer, shares, transactions};

use super::parts::{
    CLUSTER, GROUP, Named, TOPIC, ask, ask_controller, framed, member, segment, topic_spec,
};
use crate::Behind;
use crate::api::admin::AdminRequest;
use crate::api::items::MarkerItem;
use crate::api::{EndMarker, Leadership, MarkerEpoch};
use crate::remote::{Frame, PeerRequest, SegmentPart};
use crate::status::leaders::LeaderNews;

/// Returns the sample requests and notifications of feature level 4.
pub(in crate::remote) fn frames() -> Named<Frame> {
    let mut frames = vec![
        ("raft", Frame::Raft(heartbeat())),
        ("leaders", leaders()),
        ("isr", isr()),
        ("ask/quorum", ask(PeerRequest::Quorum)),
        ("ask/markers", ask(markers())),
        ("ask/end", ask(PeerRequest::EndOffset(GROUP))),
        ("ask/remains", ask(PeerRequest::RemainingReplica(GROUP))),
    ];
    for requests in [topics(), configs(), nodes(), replicas()] {
        frames.extend(framed(requests, ask_controller));
    }
    frames.extend(framed(transactions(), |request| {
        ask(PeerRequest::Transaction(GROUP, request))
    }));
    for requests in [share_positions(), share_deliveries()] {
        frames.extend(framed(requests, |request| {
            ask(PeerRequest::Share(GROUP, request))
        }));
    }
    frames.extend(framed(segment_parts(), |part| {
        ask(PeerRequest::Segment(GROUP, part))
    }));
    frames
}

/// Returns a Raft heartbeat, decoded from bytes. Only `corelog-consensus` can build a message from
/// its fields, and that crate has samples of all kinds.
fn heartbeat() -> PeerMessage {
    // Version 2, kind 6, no flags and no entries.
    let mut bytes = BytesMut::from(&[2, 6, 0, 0, 0, 0, 0, 0][..]);
    (1..=12).for_each(|word| bytes.put_u64_le(word));
    // No priority and no context.
    bytes.put_bytes(0, 16);
    PeerMessage::decode(bytes.freeze()).unwrap()
}

fn leaders/*>leaders_frame*/() -> Frame {
    let announcement = |group, leader, epoch| LeaderNews {
        group: GroupId(group),
        leadership: Leadership {
            leader,
            epoch: LeaderEpoch(epoch),
        },
    };
    Frame::Leaders(vec![announcement(1, Some(NodeId(2)), 3), announcement(4, None, 5)])
}

fn isr/*>isr_frame*/() -> Frame {
    let replica = |node, since, has_lost_state| Behind {
        node: NodeId(node),
        since: TimestampMs(since),
        has_forgotten: has_lost_state,
    };
    let out_of_sync = vec![replica(2, 3, true), replica(4, 5, false)];
    Frame::Isr(vec![(GroupId(1), out_of_sync), (GroupId(6), Vec::new())])
}

fn markers/*>markers_request*/() -> PeerRequest {
    let marker = |committed, rule| MarkerItem {
        group: GROUP,
        producer: ProducerId(2),
        epoch: ProducerEpoch(3),
        marker: EndMarker {
            committed,
            coordinator_epoch: 4,
        },
        rule,
    };
    PeerRequest::Markers(vec![
        marker(true, MarkerEpoch::AtLeast),
        marker(false, MarkerEpoch::Above),
    ])
}

fn topics/*>topic_requests*/() -> Named<AdminRequest> {
    let create = |validate_only| AdminRequest::CreateTopics {
        topics: vec![topic_spec()],
        validate_only,
    };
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

fn configs/*>config_requests*/() -> Named<AdminRequest> {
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
    let finalize = |validate_only| AdminRequest::Finalize {
        level: 4,
        validate_only,
    };
    vec![
        ("admin/alter-configs", alter),
        ("admin/alter-configs/validate", validate),
        ("admin/finalize", finalize(false)),
        ("admin/finalize/validate", finalize(true)),
    ]
}

/// Returns a node with all optional fields set.
fn node() -> Node {
    let endpoint = |host: &str, port| Endpoint {
        host: host.into(),
        port,
    };
    Node {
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
        versions: 3..=4,
        state: NodeState::Active,
    }
}

fn nodes/*>node_requests*/() -> Named<AdminRequest> {
    let register = |node| AdminRequest::RegisterNode {
        cluster: CLUSTER,
        node,
    };
    let bare = |state| Node {
        listeners: Vec::new(),
        rack: None,
        peers: None,
        native: None,
        state,
        ..node()
    };
    let set_state = |state| AdminRequest::SetNodeState {
        node: NodeId(7),
        state,
    };
    let admit = |node| {
        AdminRequest::Admit(Admission {
            name: "new.example:9292".into(),
            incarnation: 77,
            node,
        })
    };
    vec![
        ("admin/register", register(node())),
        (
            "admin/register/draining",
            register(bare(NodeState::Draining)),
        ),
        ("admin/register/leaving", register(bare(NodeState::Leaving))),
        ("admin/node-state/active", set_state(NodeState::Active)),
        ("admin/node-state/draining", set_state(NodeState::Draining)),
        ("admin/node-state/leaving", set_state(NodeState::Leaving)),
        ("admin/admit", admit(Some(NodeId(4)))),
        ("admin/admit/any-id", admit(None)),
    ]
}

fn replicas/*>placement_requests*/() -> Named<AdminRequest> {
    let partition = PartitionIndex(3);
    let reassign = |nodes, keeps_count| AdminRequest::Reassign {
        partitions: vec![Reassignment {
            topic: "orders".into(),
            partition,
            nodes,
        }],
        keeps_count,
    };
    let nodes = vec![NodeId(2), NodeId(1)];
    let moved = AdminRequest::Moved {
        topic: TOPIC,
        partition,
        replicas: vec![member(2), member(1)],
        epoch: 8,
    };
    let force = AdminRequest::Force(Survivor {
        topic: TOPIC,
        partition,
        replica: member(4),
    });
    let factor = AdminRequest::SetCopies(vec![("orders".into(), 3)]);
    vec![
        ("admin/reassign", reassign(Some(nodes), true)),
        ("admin/reassign/cancel", reassign(None, false)),
        ("admin/replication-factor", factor),
        ("admin/moved", moved),
        ("admin/force", force),
    ]
}

fn transactions/*>transaction_requests*/() -> Named<transactions::Request> {
    let producer = Producer {
        id: ProducerId(2),
        epoch: ProducerEpoch(3),
    };
    let add = |protocol| {
        transactions::Request::Add(Add {
            id: "transfer".into(),
            producer,
            protocol,
            partitions: [("a".into(), [4, 5].into()), ("b".into(), [6].into())].into(),
        })
    };
    let verify = transactions::Request::Verify(Verify {
        id: "transfer".into(),
        producer,
        partitions: vec![("b".into(), 4), ("a".into(), 5)],
    });
    vec![
        ("ask/transaction/verify", verify),
        ("ask/transaction/add-classic", add(Protocol::Classic)),
        ("ask/transaction/add-epochs", add(Protocol::Epochs)),
    ]
}

fn share_key() -> shares::Key {
    shares::Key {
        group: "workers".into(),
        topic: TOPIC,
        partition: 3,
    }
}

fn share_positions/*>share_position_requests*/() -> Named<shares::Request> {
    use shares::Request::{Begin, Cut, Delete, Next, Read, Set};
    let key = share_key;
    let start = Offset(4);
    let next = shares::Next {
        key: key(),
        log_start: Offset(5),
    };
    let cut = Cut {
        key: key(),
        read: Offset(7),
        end: Offset(6),
    };
    vec![
        ("ask/share/begin", Begin { key: key(), start }),
        ("ask/share/next", Next(next)),
        ("ask/share/cut", cut),
        ("ask/share/read", Read(key())),
        ("ask/share/set", Set { key: key(), start }),
        ("ask/share/delete", Delete(key())),
    ]
}

fn share_deliveries/*>share_delivery_requests*/() -> Named<shares::Request> {
    let connection = shares::ConnectionId(4);
    let batch = |first, last, control| shares::Batch {
        first: Offset(first),
        last: Offset(last),
        control,
    };
    let acquire = |mode| {
        shares::Request::Acquire(shares::Acquire {
            key: share_key(),
            member: "member".into(),
            connection,
            from: Offset(5),
            batches: vec![batch(6, 7, true), batch(8, 9, false)],
            records_max: 10,
            mode,
        })
    };
    let acknowledge = shares::Request::Acknowledge(shares::Acknowledge {
        key: share_key(),
        member: "member".into(),
        batches: vec![shares::Verdicts {
            first: Offset(5),
            last: Offset(6),
            types: vec![2, 1],
        }],
    });
    let release = |connection| shares::Request::Release {
        key: share_key(),
        member: "member".into(),
        connection,
    };
    vec![
        ("ask/share/acquire-batches", acquire(shares::Mode::Batches)),
        ("ask/share/acquire-records", acquire(shares::Mode::Records)),
        ("ask/share/acknowledge", acknowledge),
        ("ask/share/release", release(None)),
        ("ask/share/release/connection", release(Some(connection))),
    ]
}

fn segment_parts/*>segment_requests*/() -> Named<SegmentPart> {
    let records = SegmentPart::Records {
        from: Offset(1),
        skip: 2,
        bytes: 3,
    };
    vec![
        ("ask/segment/list", SegmentPart::List),
        ("ask/segment/map", SegmentPart::Map(segment())),
        ("ask/segment/bytes", SegmentPart::Bytes(segment(), 1 << 33)),
        ("ask/segment/aside", SegmentPart::Aside(Offset(8))),
        ("ask/segment/records", records),
    ]
}
