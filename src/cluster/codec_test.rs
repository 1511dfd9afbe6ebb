//! Tests that records survive a round trip, that old formats stay readable, and that invalid bytes
//! are rejected.

use corelog_base::{GroupId, NodeId, PartitionIndex, RaftMember, TopicId};
use corelog_fuzz::{CountingAllocator, Fuzz, Seed};

use super::*;
use crate::ClusterId;
use crate::policy::{
    Acl, AclOperation, PatternType, Permission, PolicyChange, QuotaEntity, QuotaKind, QuotaName,
    ResourceType, ScramMechanism, SecurityEntry, SecurityPolicy, UserCredential,
};
use crate::record::{
    AdmittedNode, ConfigScope, ConfigsChanged, ListenerAddress, MetadataSnapshot, MoveReason,
    NodeConfigFile, NodeEndpoint, NodeRegistration, NodeState, PartitionMove,
    PartitionRegistration, TopicCreated,
};

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn partition(index: i32) -> PartitionRegistration {
    PartitionRegistration {
        index: PartitionIndex(index),
        group: GroupId(100 + u64::from(index.unsigned_abs())),
        replicas: vec![RaftMember { id: 7, node: NodeId(1) }],
        moving: None,
    }
}

fn moving() -> PartitionMove {
    let member = |id, node| RaftMember { id, node: NodeId(node) };
    PartitionMove {
        target: vec![member(9, 3), member(7, 1)],
        leftover_members: vec![member(8, 2)],
        reason: MoveReason::Drain,
        epoch: 6,
    }
}

/// Returns a snapshot that uses nothing from feature level 3 or above.
fn level_2_snapshot() -> MetadataSnapshot {
    match samples().pop() {
        Some(MetadataRecord::Snapshot(image)) => *image,
        other => panic!("{other:?}"),
    }
}

fn node() -> NodeRegistration {
    NodeRegistration {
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
        peers: Some(NodeEndpoint { host: "a.internal".into(), port: 9292 }),
        native: None,
        incarnation: u64::MAX - 1,
        supported_levels: 2..=3,
        state: NodeState::Leaving,
    }
}

/// Returns a record of each kind.
fn samples() -> Vec<MetadataRecord> {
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
    let snapshot = MetadataSnapshot {
        cluster_id: Some(ClusterId([3; 16])),
        nodes: vec![node.clone()],
        voters: partition(0).replicas,
        learners: Vec::new(),
        admitted: Vec::new(),
        peak_node_count: 3,
        topics: vec![topic.clone()],
        pinned: Vec::new(),
        mirrors: Vec::new(),
        pairs: Vec::new(),
        tier: crate::TierMetadata::default(),
        offset_floors: Vec::new(),
        broker_defaults: [("c".into(), "3".into())].into(),
        broker_configs: [(NodeId(1), [("d".into(), "4".into())].into())].into(),
        group_configs: [("billing".into(), [("e".into(), "5".into())].into())].into(),
        config_files: Vec::new(),
        cluster_settings: None,
        features: [("metadata".into(), 1)].into(),
        next_group: GroupId(200),
        next_replica: 8,
        next_node: 0,
        reconfiguration_count: 0,
        members_epoch: 0,
        next_producer: 1000,
        policy: SecurityPolicy::default(),
    };

    let mut records = samples_of_level_3(&topic, snapshot.clone());
    records.extend(samples_of_level_5(snapshot.clone()));

    records.extend([
        MetadataRecord::Cluster(ClusterId([3; 16])),
        MetadataRecord::Node(node),
        MetadataRecord::Voters(partition(0).replicas),
        MetadataRecord::PartitionsAdded { topic: topic.id, partitions: vec![partition(3)] },
        MetadataRecord::TopicDeleted(topic.id),
        MetadataRecord::TopicCreated(topic),
        MetadataRecord::ConfigsChanged(ConfigsChanged {
            scope: ConfigScope::Group("billing".into()),
            ..changed.clone()
        }),
        MetadataRecord::ConfigsChanged(changed),
        MetadataRecord::ProducerIds { next: 5 },
        MetadataRecord::Feature { name: "metadata".into(), level: 1 },
        MetadataRecord::Snapshot(Box::new(snapshot)),
    ]);
    records
}

/// Returns the records of feature level 5 and above.
fn samples_of_level_5(mut snapshot: MetadataSnapshot) -> Vec<MetadataRecord> {
    let file = NodeConfigFile {
        node: NodeId(1),
        incarnation: 77,
        values: [("f".into(), "6".into())].into(),
        pending_edits: ["f".into()].into(),
    };
    let settings = snapshot.broker_defaults.clone();
    snapshot.features = [(LEVEL_FEATURE.into(), 5)].into();
    (snapshot.config_files, snapshot.cluster_settings) =
        (vec![file.clone()], Some(settings.clone()));

    let topic = snapshot.topics[0].id;
    snapshot.pinned = vec![topic];
    let is_pinned = true;

    snapshot.policy = SecurityPolicy::restore(&policy_changes(), [9, 8, 7, 6]);

    let mut records = vec![
        MetadataRecord::TopicPinned { topic, is_pinned },
        MetadataRecord::NodeConfigFile(file),
        MetadataRecord::ClusterSettings(settings),
        MetadataRecord::Snapshot(Box::new(snapshot.clone())),
    ];
    records.extend(samples_of_level_8(snapshot.clone()));
    records.extend(samples_of_level_7(snapshot.clone()));
    records.extend(samples_of_level_6(snapshot));
    records.extend(policy_changes().into_iter().map(MetadataRecord::Policy));
    records
}

fn samples_of_level_6(mut snapshot: MetadataSnapshot) -> [MetadataRecord; 2] {
    let target = corelog_base::MirrorTarget {
        revision: 3,
        role: corelog_base::MirrorRole::Fenced,
        generation: 2,
        source: TopicId([4; 16]),
        reverse: true,
        note: "note".into(),
    };
    let topic = snapshot.topics[0].id;
    snapshot.features = [(LEVEL_FEATURE.into(), 6)].into();
    snapshot.mirrors = vec![(topic, target.clone())];
    [MetadataRecord::Mirror(topic, target), MetadataRecord::Snapshot(Box::new(snapshot))]
}

fn samples_of_level_7(mut snapshot: MetadataSnapshot) -> [MetadataRecord; 3] {
    let exclusion = corelog_base::MirrorExclusion::PromotedDeleted(TopicId([4; 16]));
    let change = corelog_base::PairChange::Exclude("orders".into(), exclusion);

    snapshot.features = [(LEVEL_FEATURE.into(), 7)].into();
    snapshot.pairs = vec![change.clone()];

    let token = crate::TierChange::AddOwnerToken(crate::OwnerToken(8));
    snapshot.tier.apply(&token);

    [
        MetadataRecord::Pair(change),
        MetadataRecord::Tier(token),
        MetadataRecord::Snapshot(Box::new(snapshot)),
    ]
}

fn samples_of_level_8(mut snapshot: MetadataSnapshot) -> [MetadataRecord; 2] {
    let floor = crate::OffsetFloor {
        topic: snapshot.topics[0].id,
        partition: PartitionIndex(1),
        offset: corelog_base::Offset(5),
    };
    snapshot.features = [(LEVEL_FEATURE.into(), 8)].into();
    snapshot.offset_floors = vec![floor];
    [MetadataRecord::OffsetFloor(floor), MetadataRecord::Snapshot(Box::new(snapshot))]
}

fn policy_changes() -> Vec<PolicyChange> {
    let credential = UserCredential::new(ScramMechanism::Sha256, 4096, b"salt", &[1; 32], &[2; 32]);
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
fn samples_of_level_3(topic: &TopicCreated, mut snapshot: MetadataSnapshot) -> Vec<MetadataRecord> {
    let admitted =
        AdmittedNode { node: NodeId(4), name: "d.internal:9292".into(), incarnation: 77 };
    snapshot.features = [(LEVEL_FEATURE.into(), 3)].into();
    snapshot.learners = moving().leftover_members;
    snapshot.admitted = vec![admitted.clone()];
    snapshot.next_node = 5;
    (snapshot.reconfiguration_count, snapshot.members_epoch) = (9, 4);

    let mut other = topic.clone();
    other.id = TopicId([8; 16]);
    other.partitions[1].moving = Some(Box::new(moving()));
    other.partitions[2].moving = Some(Box::new(moving()));
    snapshot.topics.push(other);

    vec![
        MetadataRecord::Learners(moving().leftover_members),
        MetadataRecord::NodeAdmitted(admitted),
        MetadataRecord::NodeRemoved(NodeId(4)),
        MetadataRecord::MoveStarted {
            topic: topic.id,
            partition: PartitionIndex(2),
            moving: moving(),
        },
        MetadataRecord::MoveCompleted {
            topic: topic.id,
            partition: PartitionIndex(2),
            replicas: moving().target,
        },
        MetadataRecord::Snapshot(Box::new(snapshot)),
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
        .map(|record| Seed { label: format!("{record:?}"), bytes: encode(&[record]).to_vec() })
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

/// An entry with a snapshot, as it was written at feature level 2.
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
    let node = NodeRegistration {
        id: NodeId(1),
        host: "a.example".into(),
        port: 9092,
        cores: 4,
        rack: Some("left".into()),
        supported_levels: 1..=1,
        ..NodeRegistration::default()
    };
    assert_eq!(decode(&unhex(NODE_V1)), Ok(vec![MetadataRecord::Node(node.clone())]));

    let mut expected = level_2_snapshot();
    expected.nodes = vec![node];
    expected.voters = Vec::new();
    expected.group_configs.clear();
    expected.peak_node_count = 1;
    assert_eq!(decode(&unhex(SNAPSHOT_V1)), Ok(vec![MetadataRecord::Snapshot(Box::new(expected))]));
}

#[test]
fn the_snapshots_of_earlier_feature_levels_are_read() {
    let snapshot = [MetadataRecord::Snapshot(Box::new(level_2_snapshot()))];
    assert_eq!(decode(&unhex(SNAPSHOT_V2)).unwrap(), snapshot);

    let mut versions = Vec::new();
    for record in samples() {
        let MetadataRecord::Snapshot(snapshot) = &record else {
            continue;
        };
        let (version, archive) = match snapshot.features.get(LEVEL_FEATURE) {
            Some(3) => (3, bytes!(&SnapshotV3::from(&**snapshot))),
            Some(5) => (5, bytes!(&SnapshotV5::from(&**snapshot))),
            Some(6) => (6, bytes!(&SnapshotV6::from(&**snapshot))),
            Some(7) => (7, bytes!(&SnapshotV7::from(&**snapshot))),
            _ => continue,
        };
        assert_eq!(decode_snapshot(version, &archive), Ok(record));
        versions.push(version);
    }
    assert_eq!(versions, [3, 5, 7, 6]);
}

#[test]
fn what_a_newer_version_wrote_is_refused_with_what_to_do() {
    let refused = |bytes: &[u8]| decode(bytes).unwrap_err().message;
    for record in samples() {
        let mut bytes = encode(&[record]).to_vec();
        // Byte 10 is the low byte of the first record's version.
        bytes[10] = 99;
        let message = refused(&bytes);
        assert!(message.contains("newer version of corelog"), "{message}");
        assert!(message.contains("start the newer one"), "{message}");
    }

    let level =
        MetadataRecord::Feature { name: LEVEL_FEATURE.into(), level: FEATURE_LEVEL_MAX + 1 };
    let snapshot = MetadataRecord::Snapshot(Box::new(MetadataSnapshot {
        features: [(LEVEL_FEATURE.into(), FEATURE_LEVEL_MAX + 1)].into(),
        ..MetadataSnapshot::default()
    }));
    for record in [level, snapshot] {
        let message = refused(&encode(&[record]));
        assert!(message.contains(&format!("level {}", FEATURE_LEVEL_MAX + 1)), "{message}");
        assert!(message.contains(&format!("up to {FEATURE_LEVEL_MAX}")), "{message}");
    }
}
