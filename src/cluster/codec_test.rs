//! Tests that records survive a round trip, that old formats stay readable, and that invalid bytes
//! are rejected.

use corelog_base::{GroupId, Member, NodeId, PartitionIndex, TopicId};
use corelog_fuzz::{Counting, Fuzz, Seed};

use super::*;
use crate::ClusterId;
use crate::policy::{
    Acl, AclOperation, Credential, PatternType, Permission, Policy, PolicyChange, QuotaEntity,
    QuotaKind, QuotaName, ResourceType, ScramMechanism, SecurityEntry,
};
use crate::record::{
    Admitted, ConfigScope, ConfigsChanged, Endpoint, ListenerAddress, MoveReason, Moving, Node,
    NodeFile, NodeState, Partition, Snapshot, TopicCreated,
};

#[global_allocator]
static ALLOCATOR: Counting = Counting;

fn partition(index: i32) -> Partition {
    Partition {
        index: PartitionIndex(index),
        group: GroupId(100 + u64::from(index.unsigned_abs())),
        replicas: vec![Member {
            id: 7,
            node: NodeId(1),
        }],
        moving: None,
    }
}

fn moving() -> Moving {
    let member = |id, node| Member {
        id,
        node: NodeId(node),
    };
    Moving {
        target: vec![member(9, 3), member(7, 1)],
        others: vec![member(8, 2)],
        reason: MoveReason::Drain,
        epoch: 6,
    }
}

/// Returns a snapshot that uses nothing from feature level 3 or above.
fn snapshot_2/*>level_2_snapshot*/() -> Snapshot {
    match samples().pop() {
        Some(Record::Snapshot(image)) => *image,
        other => panic!("{other:?}"),
    }
}

fn node() -> Node {
    Node {
        id: NodeId(1),
        host: "a.example".into(),
        port: 9092,
        listeners: vec![ListenerAddress {
            name: "OUTSIDE".into(),
            host: "a.example.org".into(),
            port: 19092,
        }],
        cores: 4,
        rack: Some("left".into()),
        peers: Some(Endpoint {
            host: "a.internal".into(),
            port: 9292,
        }),
        native: None,
        incarnation: u64::MAX - 1,
        versions: 2..=3,
        state: NodeState::Leaving,
    }
}

/// Returns a record of each kind.
fn samples() -> Vec<Record> {
    let node = node();
    let topic = TopicCreated {
        id: TopicId([9; 16]),
        name: "orders".into(),
        partitions: (0..3).map(partition).collect(),
        configs: [("retention.ms".into(), "1".into())].into(),
    };
    let changed = ConfigsChanged {
        scope: ConfigScope::Broker(NodeId(1)),
        changes: [("a".into(), None), ("b".into(), Some("2".into()))].into(),
    };
    let snapshot = Snapshot {
        cluster: Some(ClusterId([3; 16])),
        nodes: vec![node.clone()],
        voters: partition(0).replicas,
        learners: Vec::new(),
        admitted: Vec::new(),
        members_most: 3,
        topics: vec![topic.clone()],
        pinned: Vec::new(),
        mirrors: Vec::new(),
        pairs: Vec::new(),
        brokers: [("c".into(), "3".into())].into(),
        broker: [(NodeId(1), [("d".into(), "4".into())].into())].into(),
        groups: [("billing".into(), [("e".into(), "5".into())].into())].into(),
        files: Vec::new(),
        cluster_settings: None,
        features: [("metadata".into(), 1)].into(),
        next_group: GroupId(200),
        next_replica: 8,
        next_node: 0,
        changes: 0,
        members_epoch: 0,
        next_producer: 1000,
        policy: Policy::default(),
    };
    let mut records = samples_of_level_3(&topic, snapshot.clone());
    records.extend(samples_of_level_5(snapshot.clone()));
    records.extend([
        Record::Cluster(ClusterId([3; 16])),
        Record::Node(node),
        Record::Voters(partition(0).replicas),
        Record::PartitionsAdded {
            topic: topic.id,
            partitions: vec![partition(3)],
        },
        Record::TopicDeleted(topic.id),
        Record::TopicCreated(topic),
        Record::ConfigsChanged(ConfigsChanged {
            scope: ConfigScope::Group("billing".into()),
            ..changed.clone()
        }),
        Record::ConfigsChanged(changed),
        Record::ProducerIds { next: 5 },
        Record::Feature {
            name: "metadata".into(),
            level: 1,
        },
        Record::Snapshot(Box::new(snapshot)),
    ]);
    records
}

/// Returns the records of feature level 5 and above.
fn samples_of_level_5(mut snapshot: Snapshot) -> Vec<Record> {
    let file = NodeFile {
        node: NodeId(1),
        incarnation: 77,
        values: [("f".into(), "6".into())].into(),
        proposes: ["f".into()].into(),
    };
    let settings = snapshot.brokers.clone();
    snapshot.features = [(LEVEL_FEATURE.into(), 5)].into();
    (snapshot.files, snapshot.cluster_settings) = (vec![file.clone()], Some(settings.clone()));
    let topic = snapshot.topics[0].id;
    snapshot.pinned = vec![topic];
    let is_pinned = true;
    snapshot.policy = Policy::restore(&policy_changes(), [9, 8, 7, 6]);
    let mut records = vec![
        Record::TopicPinned { topic, is_pinned },
        Record::NodeFile(file),
        Record::ClusterSettings(settings),
        Record::Snapshot(Box::new(snapshot.clone())),
    ];
    records.extend(samples_of_level_7(snapshot.clone()));
    records.extend(samples_of_level_6(snapshot));
    records.extend(policy_changes().into_iter().map(Record::Policy));
    records
}

fn samples_of_level_6(mut snapshot: Snapshot) -> [Record; 2] {
    let target = corelog_base::MirrorTarget {
        revision: 3,
        role: corelog_base::Role::Fenced,
        generation: 2,
        source: TopicId([4; 16]),
        reverse: true,
        note: "note".into(),
    };
    let topic = snapshot.topics[0].id;
    snapshot.features = [(LEVEL_FEATURE.into(), 6)].into();
    snapshot.mirrors = vec![(topic, target.clone())];
    [
        Record::Mirror(topic, target),
        Record::Snapshot(Box::new(snapshot)),
    ]
}

fn samples_of_level_7(mut snapshot: Snapshot) -> [Record; 2] {
    let exclusion = corelog_base::Exclusion::PromotedDeleted(TopicId([4; 16]));
    let change = corelog_base::PairChange::Exclude("orders".into(), exclusion);
    snapshot.features = [(LEVEL_FEATURE.into(), 7)].into();
    snapshot.pairs = vec![change.clone()];
    [Record::Pair(change), Record::Snapshot(Box::new(snapshot))]
}

fn policy_changes() -> Vec<PolicyChange> {
    let credential = Credential::new(ScramMechanism::Sha256, 4096, b"salt", &[1; 32], &[2; 32]);
    let acl = |permission| Acl {
        resource_type: ResourceType::Group,
        pattern_type: PatternType::Prefixed,
        name: "billing-".into(),
        principal: "User:ann".into(),
        host: "192.0.2.0/24".into(),
        operation: AclOperation::Read,
        permission,
    };
    let entity = QuotaEntity {
        user: Some(QuotaName::Named("ann".into())),
        client_id: Some(QuotaName::Default),
        ip: None,
    };
    let key = "stage".into();
    let value = Some(vec![3]);
    vec![
        PolicyChange::User("ann".into(), vec![credential]),
        PolicyChange::AclCreated(acl(Permission::Allow)),
        PolicyChange::AclDeleted(acl(Permission::Deny)),
        PolicyChange::Quotas(entity, [(QuotaKind::Request, 12.5)].into()),
        PolicyChange::Entry(SecurityEntry { key, value }),
    ]
}

/// Returns the records for membership changes, which feature level 3 added.
fn samples_of_level_3(topic: &TopicCreated, mut snapshot: Snapshot) -> Vec<Record> {
    let admitted = Admitted {
        node: NodeId(4),
        name: "d.internal:9292".into(),
        incarnation: 77,
    };
    snapshot.features = [(LEVEL_FEATURE.into(), 3)].into();
    snapshot.learners = moving().others;
    snapshot.admitted = vec![admitted.clone()];
    snapshot.next_node = 5;
    (snapshot.changes, snapshot.members_epoch) = (9, 4);
    let mut other = topic.clone();
    other.id = TopicId([8; 16]);
    other.partitions[1].moving = Some(Box::new(moving()));
    other.partitions[2].moving = Some(Box::new(moving()));
    snapshot.topics.push(other);
    vec![
        Record::Learners(moving().others),
        Record::Admitted(admitted),
        Record::NodeRemoved(NodeId(4)),
        Record::Moving {
            topic: topic.id,
            partition: PartitionIndex(2),
            moving: moving(),
        },
        Record::Moved {
            topic: topic.id,
            partition: PartitionIndex(2),
            replicas: moving().target,
        },
        Record::Snapshot(Box::new(snapshot)),
    ]
}

#[test]
fn every_kind_is_read_as_it_was_written() {
    let records = samples();
    for record in &records {
        let single = std::slice::from_ref(record);
        assert_eq!(decode(&encode(single)).expect("the encoding is valid"), single);
    }
    assert_eq!(decode(&encode(&records)).expect("the encoding is valid"), records);
    assert_eq!(decode(&encode(&[])).expect("the encoding is valid"), []);
}

#[test]
fn what_is_cut_or_longer_is_refused() {
    let bytes = encode(&samples());
    for end in 0..bytes.len() {
        assert!(decode(&bytes[..end]).is_err(), "{end}");
    }
    assert!(decode(&[&bytes[..], &[0]].concat()).is_err());
}

#[test]
fn mutations() {
    let fuzz = Fuzz::from_env(1);
    let seeds: Vec<Seed> = samples()
        .into_iter()
        .map(|record| Seed {
            label: format!("{record:?}"),
            bytes: encode(&[record]).to_vec(),
        })
        .collect();
    let mut accepted = 0;
    fuzz.run("metadata records", &seeds, |bytes| {
        accepted += u64::from(decode(bytes).is_ok());
    });
    assert!(accepted > seeds.len() as u64, "no mutant is valid");
}

/// An entry with a node record, as the first release wrote it.
const NODE_V1: &str = "01000100000000000200010028000000612e6578616d706c650000000100000089000000f0ffffff842304\
    00010000006c656674ffffffff";
/// An entry with a snapshot, as the first release wrote it.
const SNAPSHOT_V1: &str = "\
    01000100000000000900010078010000612e6578616d706c650000000100000089000000f0ffffff84230400\
    010000006c656674ffffffff0100000000000000070000000000000001000000000000000700000000000000\
    0100000000000000070000000000000000000000000000006400000000000000c0ffffff0100000001000000\
    000000006500000000000000b8ffffff0100000002000000000000006600000000000000b0ffffff01000000\
    726574656e74696f6e2e6d738c000000f4ffffff31ffffffffffffff09090909090909090909090909090909\
    6f7264657273ffff84ffffff03000000d0ffffff0100000063ffffffffffffff33ffffffffffffff64ffffff\
    ffffffff34ffffffffffffff01000000ecffffff010000006d65746164617461010000000000000001030303\
    03030303030303030303030303000000d8feffff0100000080ffffff01000000a0ffffff01000000b8ffffff\
    01000000bcffffff0100000000000000c8000000000000000800000000000000e803000000000000";

/// An entry with a snapshot, as it is written at feature level 2.
const SNAPSHOT_V2: &str = "\
    01000100000000000900020020020000612e6578616d706c65612e6578616d706c652e6f726700004f555453\
    494445ff8d000000e9ffffff944a0000612e696e7465726e616c00000100000089000000c4ffffff84230000\
    d0ffffff0100000004000000010000006c656674ffffffff010000008a000000c8ffffff4c24000000000000\
    000000000000000000000000feffffffffffffff020003000300000001000000000000000700000000000000\
    0100000000000000070000000000000001000000000000000700000000000000010000000000000007000000\
    0000000000000000000000006400000000000000c0ffffff0100000001000000000000006500000000000000\
    b8ffffff0100000002000000000000006600000000000000b0ffffff01000000726574656e74696f6e2e6d73\
    8c000000f4ffffff31ffffffffffffff090909090909090909090909090909096f7264657273ffff84ffffff\
    03000000d0ffffff0100000063ffffffffffffff33ffffffffffffff64ffffffffffffff34ffffffffffffff\
    01000000ecffffff0100000065ffffffffffffff35ffffffffffffff62696c6c696e67ffe8ffffff01000000\
    6d65746164617461010000000000000001030303030303030303030303030303030000006cfeffff01000000\
    bcfeffff010000000300000054ffffff0100000074ffffff010000008cffffff01000000a0ffffff01000000\
    a8ffffff01000000c8000000000000000800000000000000e803000000000000";

fn unhex(text: &str) -> Vec<u8> {
    let digits = text.as_bytes().chunks(2);
    let byte = |pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
    digits.map(byte).collect()
}

#[test]
fn what_the_first_release_wrote_is_read() {
    let node = Node {
        id: NodeId(1),
        host: "a.example".into(),
        port: 9092,
        cores: 4,
        rack: Some("left".into()),
        versions: 1..=1,
        ..Node::default()
    };
    assert_eq!(
        decode(&unhex(NODE_V1)),
        Ok(vec![Record::Node(node.clone())])
    );
    let mut expected = snapshot_2();
    expected.nodes = vec![node];
    expected.voters = Vec::new();
    expected.groups.clear();
    expected.members_most = 1;
    assert_eq!(
        decode(&unhex(SNAPSHOT_V1)),
        Ok(vec![Record::Snapshot(Box::new(expected))])
    );
}

#[test]
fn a_cluster_of_level_2_gets_snapshots_that_its_nodes_can_read() {
    let snapshot = [Record::Snapshot(Box::new(snapshot_2()))];
    assert_eq!(encode(&snapshot), unhex(SNAPSHOT_V2));
    assert_eq!(decode(&unhex(SNAPSHOT_V2)).unwrap(), snapshot);
}

#[test]
fn what_a_newer_version_wrote_is_refused_with_what_to_do() {
    let refused = |bytes: &[u8]| decode(bytes).unwrap_err().message;
    for record in samples() {
        let mut bytes = encode(&[record]).to_vec();
        bytes[10] = 99;
        let message = refused(&bytes);
        assert!(message.contains("newer version of corelog"), "{message}");
        assert!(message.contains("start the newer one"), "{message}");
    }
    let level = Record::Feature {
        name: LEVEL_FEATURE.into(),
        level: LEVEL + 1,
    };
    let snapshot = Record::Snapshot(Box::new(Snapshot {
        features: [(LEVEL_FEATURE.into(), LEVEL + 1)].into(),
        ..Snapshot::default()
    }));
    for record in [level, snapshot] {
        let message = refused(&encode(&[record]));
        assert!(message.contains(&format!("level {}", LEVEL + 1)), "{message}");
        assert!(message.contains(&format!("up to {LEVEL}")), "{message}");
    }
}
