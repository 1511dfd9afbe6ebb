use std::collections::BTreeMap;

use corelog_base::{
    LeaderEpoch, Member, NodeId, Offset, PartitionIndex, ProducerEpoch, ProducerId, Random, Term,
    TimestampMs, TopicId,
};
use corelog_cluster::{
    Admission, ClusterId, ConfigChange, ConfigOperation, ConfigResource, FileReport, Kind,
    MetadataReplica, NewPartitions, Node, NodeState, PolicyRequest, Reassignment, Survivor,
    TopicSpec,
};

use corelog_consensus::Configuration;
use corelog_coordinator::transactions::{Add, Protocol, Reply, Request, Verify};
use corelog_log::{Position, SegmentFile};

use super::*;
use crate::Error;
use crate::admin::CreatedTopic;
use crate::api::{EndMarker, MarkerEpoch};

const MEMBER: Member = Member {
    node: NodeId(4),
    id: 12,
};

fn sent(frame: &Frame) -> Frame {
    let bytes = Bytes::from(frame.encode().concat());
    for cut in 0..bytes.len() {
        // What is cut short is refused, or ends at a border between two fields of a Raft message.
        drop(Frame::decode(bytes.slice(..cut)));
    }
    Frame::decode(bytes).expect("what was encoded is decoded")
}

fn check_question(question: Question) {
    let shown = format!("{question:?}");
    match sent(&Frame::Question {
        core: CoreId(3),
        slot: 7,
        question,
    }) {
        Frame::Question {
            core: CoreId(3),
            slot: 7,
            question,
        } => assert_eq!(format!("{question:?}"), shown),
        other => panic!("{other:?}"),
    }
}

fn check_answer(answer: Answer) {
    let frame = Frame::Answer {
        slot: u64::MAX,
        answer: answer.clone(),
    };
    match sent(&frame) {
        Frame::Answer { slot, answer: came } => assert_eq!((slot, came), (u64::MAX, answer)),
        other => panic!("{other:?}"),
    }
}

fn changes_of_every_kind() -> Vec<AdminRequest> {
    let change = |operation, value: Option<&str>| ConfigChange {
        name: "retention.ms".into(),
        operation,
        value: value.map(str::to_owned),
    };
    vec![
        AdminRequest::CreateTopics {
            topics: vec![TopicSpec {
                name: "orders".into(),
                partitions: -1,
                replication: 3,
                assignments: vec![(PartitionIndex(0), vec![NodeId(3), NodeId(1)])],
                configs: vec![("a".into(), Some("b".into())), ("c".into(), None)],
            }],
            validate_only: true,
        },
        AdminRequest::DeleteTopics(vec![TopicId([7; 16]), TopicId([9; 16])]),
        AdminRequest::AddPartitions {
            topics: vec![NewPartitions {
                topic: "orders".into(),
                total: 12,
                assignments: vec![vec![NodeId(1)], vec![NodeId(2)]],
            }],
            validate_only: false,
        },
        AdminRequest::AlterConfigs {
            resources: vec![
                (
                    ConfigResource::Topic("orders".into()),
                    vec![
                        change(ConfigOperation::Set, Some("1")),
                        change(ConfigOperation::Delete, None),
                        change(ConfigOperation::Append, Some("x")),
                        change(ConfigOperation::Subtract, Some("y")),
                    ],
                ),
                (ConfigResource::Brokers, Vec::new()),
                (ConfigResource::Broker(NodeId(4)), Vec::new()),
                (ConfigResource::Group("billing".into()), Vec::new()),
            ],
            replace: true,
            validate_only: false,
        },
        AdminRequest::RegisterNode {
            cluster: ClusterId([5; 16]),
            node: Node {
                id: NodeId(2),
                host: "b".into(),
                port: 9092,
                cores: 8,
                rack: Some("r2".into()),
                ..Node::default()
            },
        },
        AdminRequest::ReserveProducerIds,
    ]
}

fn changes_of_members() -> Vec<AdminRequest> {
    vec![
        AdminRequest::Reassign {
            partitions: [None, Some(vec![NodeId(2), NodeId(1)])]
                .map(|nodes| Reassignment {
                    topic: "orders".into(),
                    partition: PartitionIndex(3),
                    nodes,
                })
                .to_vec(),
            keeps_count: true,
        },
        AdminRequest::SetCopies(vec![("orders".into(), 3)]),
        AdminRequest::SetNodeState {
            node: NodeId(3),
            state: NodeState::Leaving,
        },
        AdminRequest::Moved {
            topic: TopicId([7; 16]),
            partition: PartitionIndex(3),
            replicas: vec![MEMBER],
            epoch: 8,
        },
        AdminRequest::Admit(Admission {
            name: "d:9292".into(),
            incarnation: u64::MAX,
            node: Some(NodeId(4)),
        }),
        AdminRequest::Force(Survivor {
            topic: TopicId([7; 16]),
            partition: PartitionIndex(3),
            replica: MEMBER,
        }),
        AdminRequest::ReportFile(FileReport {
            node: NodeId(2),
            incarnation: 77,
            values: [("log.retention.ms".into(), "-1".into())].into(),
        }),
        AdminRequest::Policy(PolicyRequest::set_entry("stage", None, Some(vec![1]))),
        AdminRequest::Finalize {
            level: 4,
            validate_only: true,
        },
    ]
}

fn of_share_groups() -> Vec<shares::Request> {
    let key = shares::Key {
        group: "g".into(),
        topic: TopicId([7; 16]),
        partition: 3,
    };
    let member = "m".to_owned();
    let mode = |mode| {
        shares::Request::Acquire(shares::Acquire {
            key: key.clone(),
            member: member.clone(),
            connection: shares::ConnectionId(u64::MAX),
            from: Offset(4),
            batches: vec![shares::Batch {
                first: Offset(4),
                last: Offset(6),
                control: true,
            }],
            records_max: 9,
            mode,
        })
    };
    let release = |connection| shares::Request::Release {
        key: key.clone(),
        member: member.clone(),
        connection,
    };
    vec![
        shares::Request::Begin {
            key: key.clone(),
            start: Offset(1),
        },
        shares::Request::Next(shares::Next {
            key: key.clone(),
            log_start: Offset(2),
        }),
        shares::Request::Cut {
            key: key.clone(),
            read: Offset(3),
            end: Offset(2),
        },
        mode(shares::Mode::Batches),
        mode(shares::Mode::Records),
        shares::Request::Acknowledge(shares::Acknowledge {
            key: key.clone(),
            member: member.clone(),
            batches: vec![shares::Verdicts {
                first: Offset(5),
                last: Offset(6),
                types: vec![1, -1],
            }],
        }),
        release(None),
        release(Some(shares::ConnectionId(8))),
        shares::Request::Read(key.clone()),
        shares::Request::Set {
            key: key.clone(),
            start: Offset(7),
        },
        shares::Request::Delete(key.clone()),
    ]
}

#[test]
fn questions_arrive_as_they_were_asked() {
    let all = changes_of_every_kind().into_iter();
    for question in all.chain(changes_of_members()) {
        check_question(Question::Admin(question));
    }
    check_question(Question::Quorum);
    check_question(Question::End(GroupId(8)));
    for request in of_share_groups() {
        check_question(Question::Share(GroupId(8), request));
    }
    let (group, producer, epoch) = (GroupId(8), ProducerId(1 << 40), ProducerEpoch(3));
    let by = corelog_coordinator::Producer {
        id: producer,
        epoch,
    };
    let partitions = BTreeMap::from([("a".into(), [1, 7].into()), ("b".into(), [0].into())]);
    for protocol in [Protocol::Classic, Protocol::Epochs] {
        let add = Request::Add(Add {
            id: "t".into(),
            producer: by,
            protocol,
            partitions: partitions.clone(),
        });
        check_question(Question::Transaction(group, add));
    }
    let verify = Request::Verify(Verify {
        id: "t".into(),
        producer: by,
        partitions: vec![("b".into(), 3), ("a".into(), 1)],
    });
    check_question(Question::Transaction(group, verify));
    let item = |rule| MarkerItem {
        group,
        producer,
        epoch,
        marker: EndMarker {
            committed: true,
            coordinator_epoch: 12,
        },
        rule,
    };
    let rules = [MarkerEpoch::AtLeast, MarkerEpoch::Above];
    check_question(Question::Markers(rules.map(item).to_vec()));
}

#[test]
fn answers_about_share_groups_arrive() {
    check_answer(Answer::End(Ok(Offset(9))));
    let acquired = shares::Acquired {
        first: Offset(3),
        last: Offset(5),
        count: 2,
    };
    let position = shares::Position {
        start: Offset(3),
        done: 1,
    };
    for reply in [
        shares::Reply::Done,
        shares::Reply::Unknown,
        shares::Reply::Next(None),
        shares::Reply::Next(Some(Offset(3))),
        shares::Reply::Acquired(vec![acquired]),
        shares::Reply::Position(position),
    ] {
        check_answer(Answer::Share(reply));
    }
}

#[test]
fn answers_arrive_with_every_error() {
    let error = |text: &str| text.to_owned();
    let errors = [
        Error::UnknownPartition,
        Error::Stopping,
        Error::TimedOut,
        Error::NotLeader {
            leader: Some(NodeId(3)),
            epoch: LeaderEpoch(-1),
        },
        Error::OffsetOutOfRange {
            start: Offset(5),
            end: Offset(i64::MAX),
        },
        Error::InvalidBatch(error("a")),
        Error::Storage(error("b")),
        Error::ReadOnly(error("c")),
        Error::NotController { leader: None },
        Error::Cluster(corelog_cluster::Error {
            kind: Kind::Malformed,
            message: error("d"),
        }),
    ];
    let done = errors.iter().cloned().map(Err).chain([Ok(())]).collect();
    let applied = LogIndex(77);
    check_answer(Answer::Admin {
        applied,
        reply: Ok(AdminReply::Done(done)),
    });
    for error in errors {
        check_answer(Answer::End(Err(error.clone())));
        let reply = Err(error.clone());
        check_answer(Answer::Admin { applied, reply });
        check_answer(Answer::Quorum(Err(error), None));
    }
}

#[test]
fn answers_of_each_kind_arrive() {
    let applied = LogIndex(77);

    let reply = Ok(AdminReply::ProducerIds(1_000..2_000));
    check_answer(Answer::Admin { applied, reply });
    let created = CreatedTopic {
        id: TopicId([1; 16]),
        partitions: PartitionIndex(12),
        replication: 3,
        configs: BTreeMap::from([("a".into(), "b".into())]),
    };
    check_answer(Answer::Admin {
        applied,
        reply: Ok(AdminReply::Created(vec![Ok(created)])),
    });
    let quorum = Quorum {
        leader: NodeId(1),
        epoch: LeaderEpoch(4),
        high_watermark: 90,
        log_end: 91,
        voters: vec![NodeId(1), NodeId(2)],
    };
    let clock = crate::api::Told {
        steady: TimestampMs(1_700_000_000_123),
        wall: TimestampMs(1_800_000_000_456),
    };
    check_answer(Answer::Quorum(Ok(quorum), Some(clock)));
    check_answer(Answer::Produced(vec![Ok(Produced {
        base: Offset(9),
        log_start: Offset(1),
        append_time: TimestampMs(-1),
    })]));
    let each = corelog_coordinator::Error::ALL.iter().copied();
    let each = each.map(Err).chain([Ok(())]).collect();
    check_answer(Answer::Transaction(Ok(Reply::Partitions(each))));
    check_answer(Answer::Transaction(Ok(Reply::Done)));
    let refused = corelog_coordinator::Error::Loading;
    check_answer(Answer::Transaction(Err(refused)));
}

#[test]
fn files_of_a_partition_arrive() {
    let segment = SegmentFile {
        base_offset: Offset(1),
        last: Position {
            index: LogIndex(2),
            term: Term(3),
            next_offset: Offset(4),
        },
        bytes: 5,
        generation: 6,
        begun: TimestampMs(7),
    };
    let parts = [
        SegmentPart::List,
        SegmentPart::Map(segment),
        SegmentPart::Bytes(segment, 1 << 33),
        SegmentPart::Aside(Offset(12)),
        SegmentPart::Records {
            from: Offset(12),
            skip: 1 << 33,
            bytes: 1 << 20,
        },
    ];
    for part in parts {
        check_question(Question::Segment(GroupId(8), part));
    }
    let list = SegmentPiece::List {
        segments: vec![segment; 2],
        aside: vec![Offset(3), Offset(9)],
    };
    let data = SegmentPiece::Data(Bytes::from_static(b"records"));
    for told in [Ok(list), Ok(data), Err(Error::Stopping)] {
        check_answer(Answer::Segment(told));
    }
}

#[test]
fn a_node_is_told_that_it_may_join() {
    let applied = LogIndex(77);
    check_answer(Answer::Admin {
        applied,
        reply: Ok(AdminReply::Admitted {
            replica: MEMBER,
            cluster: ClusterId([5; 16]),
            members: vec![MetadataReplica {
                replica: MEMBER,
                name: "d:9292".into(),
                incarnation: 7,
            }],
        }),
    });
}

#[test]
fn a_node_says_what_it_has_of_a_partition() {
    check_question(Question::Remains(GroupId(8)));
    let copy = RemainingReplica {
        replica: MEMBER,
        last: (Term(3), LogIndex(1 << 40)),
        offsets: Offset(5)..Offset(9),
        is_whole: true,
        configuration: Configuration {
            voters: vec![MEMBER],
            epoch: 7,
            ..Configuration::default()
        },
    };
    check_answer(Answer::Remains(Ok(None)));
    check_answer(Answer::Remains(Ok(Some(copy))));
    check_answer(Answer::Remains(Err(Error::TimedOut)));
}

#[test]
fn leaders_are_told() {
    let news = vec![LeaderNews {
        group: GroupId(12),
        leadership: Leadership {
            leader: Some(NodeId(3)),
            epoch: LeaderEpoch(9),
        },
    }];
    match sent(&Frame::Leaders(news.clone())) {
        Frame::Leaders(came) => assert_eq!(came, news),
        other => panic!("{other:?}"),
    }
}

#[test]
fn copies_that_are_behind_are_told() {
    let behind = crate::Behind {
        node: NodeId(2),
        since: TimestampMs(77),
        has_forgotten: true,
    };
    let news = vec![(GroupId(12), vec![behind]), (GroupId(13), Vec::new())];
    match sent(&Frame::Isr(news.clone())) {
        Frame::Isr(came) => assert_eq!(came, news),
        other => panic!("{other:?}"),
    }
}

/// A stranger's bytes are refused or mean something; they never end the process.
#[test]
fn no_bytes_end_the_process() {
    let mut random = Random::new(3);
    let frame = Frame::Question {
        core: CoreId(0),
        slot: 1,
        question: Question::Admin(AdminRequest::DeleteTopics(vec![TopicId([7; 16]); 3])),
    };
    let bytes = frame.encode().concat();
    for _ in 0..20_000 {
        let mut mutant = bytes.clone();
        for _ in 0..1 + random.next_u64() % 4 {
            let at = random.next_u64() as usize % mutant.len();
            mutant[at] = random.next_u64() as u8;
        }
        drop(Frame::decode(Bytes::from(mutant)));
    }
}
