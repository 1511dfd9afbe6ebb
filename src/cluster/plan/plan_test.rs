//! Tests the rules for requests about topics, configurations and nodes.

use std::sync::Arc;

use corelog_base::{NodeId, PartitionIndex, TimestampMs, TopicId};

use super::*;
use crate::testing::{apply, cluster, create, id, node, set, spec, voter};
use crate::{
    ClusterId, ConfigScope, ErrorKind, MetadataImage, MetadataRecord, ShareOffsetReset,
    StaticBrokerConfig,
};

/// Plans a topic while all nodes are reachable.
fn plan_create_topic(image: &MetadataImage, spec: &TopicSpec, id: TopicId) -> PlanResult {
    super::plan_create_topic(image, &crate::ObservedState::default(), spec, id)
}

fn plan_add_partitions(image: &MetadataImage, request: &NewPartitions) -> PlanResult {
    super::plan_add_partitions(image, &crate::ObservedState::default(), request)
}

type PlanResult = Result<Vec<MetadataRecord>, crate::Error>;

/// Asserts that the plan has failed with this kind, and a message that contains `fragment`.
#[track_caller]
fn assert_refused<T: std::fmt::Debug>(
    plan: Result<T, crate::Error>,
    kind: ErrorKind,
    fragment: &str,
) {
    let error = plan.unwrap_err();
    assert_eq!(error.kind, kind, "{error}");
    assert!(error.message.contains(fragment), "{error}");
}

fn nodes(ids: &[i32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

/// Returns the index and the nodes of each partition that the records create.
fn placed(records: &[MetadataRecord]) -> Vec<(i32, Vec<i32>)> {
    let partitions = match records {
        [MetadataRecord::TopicCreated(created), ..] => &created.partitions,
        [MetadataRecord::PartitionsAdded { partitions, .. }, ..] => partitions,
        other => panic!("{other:?}"),
    };
    let describe = |p: &crate::PartitionRegistration| {
        (p.index.0, p.replicas.iter().map(|r| r.node.0).collect())
    };
    partitions.iter().map(describe).collect()
}

/// Returns the image of a node with these values in its configuration file.
fn with_file(pairs: &[(&str, &str)]) -> MetadataImage {
    let mut local = StaticBrokerConfig::new(NodeId(0));
    for (name, value) in pairs {
        local.set(name, value).unwrap();
    }
    let mut image = MetadataImage::new(Arc::new(local));
    let _ = apply(&mut image, &[MetadataRecord::Node(node(0))]);
    image
}

#[test]
fn a_topic_takes_the_brokers_defaults() {
    for (image, count) in [(cluster(1), 1), (with_file(&[("num.partitions", "3")]), 3)] {
        let records = plan_create_topic(&image, &spec("t", -1), id(1)).unwrap();
        assert_eq!(placed(&records).len(), count);
    }
}

#[test]
fn names_that_are_illegal_taken_or_collide_are_refused() {
    let mut image = cluster(1);
    let _ = create(&mut image, id(1), &spec("a.b", 1));

    for (name, kind, fragment) in [
        ("", ErrorKind::InvalidTopic, "empty"),
        ("a b", ErrorKind::InvalidTopic, "' '"),
        ("a.b", ErrorKind::TopicExists, "a.b"),
        ("a_b", ErrorKind::InvalidTopic, "collides with the existing topic a.b"),
    ] {
        assert_refused(plan_create_topic(&image, &spec(name, 1), id(2)), kind, fragment);
    }
}

#[test]
fn counts_are_positive_and_bounded() {
    let image = cluster(2);
    for count in [0, -2, i32::MIN, 50_001, i32::MAX] {
        let plan = plan_create_topic(&image, &spec("t", count), id(1));
        assert_refused(plan, ErrorKind::InvalidPartitions, "partitions");
    }

    let most = plan_create_topic(&image, &spec("t", 50_000), id(1)).unwrap();
    assert_eq!(placed(&most).len(), 50_000);

    for (replication, fragment) in [(0, "positive"), (-2, "positive"), (3, "there are 2")] {
        let mut new_topic = spec("t", 1);
        new_topic.replication = replication;
        let plan = plan_create_topic(&image, &new_topic, id(1));
        assert_refused(plan, ErrorKind::InvalidReplicationFactor, fragment);
    }
}

#[test]
fn the_cluster_has_a_bound_too() {
    let mut image = cluster(1);
    for n in 0..10 {
        let _ = create(&mut image, id(n), &spec(&format!("t{n}"), 50_000));
    }
    assert_eq!(image.partition_count(), PARTITIONS_MAX);

    let plan = plan_create_topic(&image, &spec("one", 1), id(99));
    assert_refused(plan, ErrorKind::PolicyViolation, "500000");

    let _ = image.apply(&MetadataRecord::TopicDeleted(id(0)));
    let request = NewPartitions { topic: "t1".into(), total: 50_001, assignments: Vec::new() };
    assert_refused(plan_add_partitions(&image, &request), ErrorKind::InvalidPartitions, "50000");

    let _ = create(&mut image, id(99), &spec("one", 50_000));
}

#[test]
fn assignments_are_taken_as_they_are_or_refused() {
    let image = cluster(3);
    let plan = |partitions, replication, assignments: &[(i32, &[i32])]| {
        let new_topic = TopicSpec {
            name: "t".into(),
            partitions,
            replication,
            assignments: assignments
                .iter()
                .map(|(index, ids)| (PartitionIndex(*index), nodes(ids)))
                .collect(),
            configs: Vec::new(),
        };
        plan_create_topic(&image, &new_topic, id(1))
    };

    let records = plan(-1, -1, &[(1, &[2, 0]), (0, &[1, 2])]).unwrap();
    assert_eq!(placed(&records), [(0, vec![1, 2]), (1, vec![2, 0])]);

    assert_refused(plan(1, -1, &[(0, &[0])]), ErrorKind::InvalidRequest, "-1");
    assert_refused(plan(-1, 1, &[(0, &[0])]), ErrorKind::InvalidRequest, "-1");

    type Assigned<'a> = &'a [(i32, &'a [i32])];
    let bad: [(Assigned<'_>, &str); 6] = [
        (&[(1, &[0])], "without a gap"),
        (&[(0, &[0]), (0, &[1])], "without a gap"),
        (&[(0, &[])], "no replicas"),
        (&[(0, &[0, 1]), (1, &[0])], "2 replicas are expected, not 1"),
        (&[(0, &[7])], "broker 7 is not registered"),
        (&[(0, &[1, 1])], "twice"),
    ];
    for (assignments, fragment) in bad {
        assert_refused(plan(-1, -1, assignments), ErrorKind::InvalidReplicaAssignment, fragment);
    }
}

#[test]
fn configurations_of_a_new_topic_are_checked() {
    let image = cluster(1);
    let plan = |configs: &[(&str, Option<&str>)]| {
        let mut new_topic = spec("t", 1);
        let owned =
            |(name, value): &(&str, Option<&str>)| ((*name).to_owned(), value.map(str::to_owned));
        new_topic.configs = configs.iter().map(owned).collect();
        plan_create_topic(&image, &new_topic, id(1))
    };

    let good = plan(&[("cleanup.policy", Some(" compact , delete "))]).unwrap();
    let [MetadataRecord::TopicCreated(created)] = &good[..] else {
        panic!("{good:?}");
    };
    assert_eq!(created.configs["cleanup.policy"], "compact,delete");

    for (configs, kind, fragment) in [
        (
            &[("retention.mss", Some("1"))][..],
            ErrorKind::InvalidConfig,
            "did you mean retention.ms?",
        ),
        (&[("retention.ms", None)], ErrorKind::InvalidConfig, "has no value"),
        (&[("retention.ms", Some("soon"))], ErrorKind::InvalidConfig, "whole number"),
        (
            &[("retention.ms", Some("1")), ("retention.ms", Some("2"))],
            ErrorKind::InvalidRequest,
            "twice",
        ),
    ] {
        assert_refused(plan(configs), kind, fragment);
    }
}

#[test]
fn partitions_are_added_where_the_topic_ends() {
    let mut image = cluster(3);
    let mut new_topic = spec("t", 2);
    new_topic.replication = 2;
    let _ = create(&mut image, id(1), &new_topic);

    let plan = |topic: &str, total, assignments: &[&[i32]]| {
        let request = NewPartitions {
            topic: topic.into(),
            total,
            assignments: assignments.iter().map(|ids| nodes(ids)).collect(),
        };
        plan_add_partitions(&image, &request)
    };

    let added = placed(&plan("t", 5, &[]).unwrap());
    let indexes: Vec<i32> = added.iter().map(|(index, _)| *index).collect();
    assert_eq!(indexes, [2, 3, 4]);
    assert!(added.iter().all(|(_, replicas)| replicas.len() == 2));

    let given = plan("t", 3, &[&[2, 1]]).unwrap();
    assert_eq!(placed(&given), [(2, vec![2, 1])]);
    // An explicit assignment pins the topic.
    assert!(
        matches!(given[..], [_, MetadataRecord::TopicPinned { is_pinned: true, .. }]),
        "{given:?}"
    );

    assert_refused(plan("none", 5, &[]), ErrorKind::UnknownTopic, "none");
    for total in [2, 1, 0, -1] {
        assert_refused(plan("t", total, &[]), ErrorKind::InvalidPartitions, "no increase");
    }
    assert_refused(
        plan("t", 4, &[&[0, 1]]),
        ErrorKind::InvalidReplicaAssignment,
        "2 new partitions",
    );
    assert_refused(plan("t", 3, &[&[0]]), ErrorKind::InvalidReplicaAssignment, "2 replicas");
}

#[test]
fn the_brokers_own_topics_keep_their_partitions() {
    let mut image = cluster(1);
    let names = ["__consumer_offsets", "__transaction_state", "__share_group_state"];
    for (name, n) in names.into_iter().zip(1..) {
        let _ = create(&mut image, id(n), &spec(name, 50));
        let request = NewPartitions { topic: name.into(), total: 51, assignments: Vec::new() };
        assert_refused(plan_add_partitions(&image, &request), ErrorKind::InvalidTopic, name);
    }
}

#[test]
fn deletion_needs_the_topic_and_the_permission() {
    let mut image = cluster(1);
    let _ = create(&mut image, id(1), &spec("t", 1));

    assert_refused(plan_delete_topic(&image, id(2)), ErrorKind::UnknownTopicId, "no topic");
    assert_eq!(plan_delete_topic(&image, id(1)), Ok(vec![MetadataRecord::TopicDeleted(id(1))]));

    let mut image = with_file(&[("delete.topic.enable", "false")]);
    let _ = create(&mut image, id(1), &spec("t", 1));
    assert_refused(
        plan_delete_topic(&image, id(1)),
        ErrorKind::DeletionDisabled,
        "delete.topic.enable",
    );
}

fn change(name: &str, operation: ConfigOperation, value: Option<&str>) -> ConfigChange {
    ConfigChange { name: name.into(), operation, value: value.map(str::to_owned) }
}

/// Returns the changed values of the only record, or nothing if there is no record.
fn changed(records: &[MetadataRecord]) -> Vec<(String, Option<String>)> {
    match records {
        [] => Vec::new(),
        [MetadataRecord::ConfigsChanged(changed)] => changed.changes.clone().into_iter().collect(),
        other => panic!("{other:?}"),
    }
}

/// Many clients resend all keys that they know when they change one.
#[test]
fn replacing_all_configs_keeps_the_balance_setting() {
    use ConfigOperation::Set;
    let mut image = cluster(1);
    let mut new_topic = spec("t", 1);
    let balance = "corelog.balance.enable";
    new_topic.configs.push((balance.into(), Some("false".into())));
    let _ = create(&mut image, id(1), &new_topic);

    let topic = ConfigResource::Topic("t".into());
    let plan = |name: &str, value: &str| {
        let changes = [change(name, Set, Some(value))];
        changed(&plan_configs(&image, &topic, &changes, true).unwrap())
    };
    let some = |name: &str, value: &str| [(name.to_owned(), Some(value.to_owned()))];

    assert_eq!(plan("retention.ms", "5"), some("retention.ms", "5"));
    assert_eq!(plan(balance, "true"), some(balance, "true"));
}

#[test]
fn configurations_change_and_only_what_differs_is_written() {
    use ConfigOperation::{Append, Delete, Set, Subtract};

    let mut image = cluster(1);
    let mut new_topic = spec("t", 1);
    new_topic.configs.push(("retention.ms".into(), Some("5".into())));
    let _ = create(&mut image, id(1), &new_topic);

    let topic = ConfigResource::Topic("t".into());
    let plan = |changes: &[ConfigChange], replace| {
        changed(&plan_configs(&image, &topic, changes, replace).unwrap())
    };
    let some = |name: &str, value: &str| (name.to_owned(), Some(value.to_owned()));
    let none = |name: &str| (name.to_owned(), None);

    assert_eq!(plan(&[change("retention.ms", Set, Some("5"))], false), []);
    assert_eq!(
        plan(&[change("retention.ms", Set, Some(" 6 "))], false),
        [some("retention.ms", "6")]
    );
    assert_eq!(plan(&[change("retention.ms", Delete, None)], false), [none("retention.ms")]);

    // Deleting an unset key changes nothing, and a list starts from its default.
    assert_eq!(plan(&[change("segment.ms", Delete, None)], false), []);
    assert_eq!(
        plan(&[change("cleanup.policy", Append, Some("compact"))], false),
        [some("cleanup.policy", "delete,compact")]
    );
    assert_eq!(
        plan(&[change("cleanup.policy", Subtract, Some("delete"))], false),
        [some("cleanup.policy", "")]
    );

    // Tools delete keys that only another cluster has.
    assert_eq!(plan(&[change("no.such.name", Delete, None)], false), []);

    // With `replace`, all other keys are removed.
    assert_eq!(
        plan(&[change("segment.ms", Set, Some("9"))], true),
        [none("retention.ms"), some("segment.ms", "9")]
    );

    let refuse = |changes: &[ConfigChange], kind, fragment| {
        assert_refused(plan_configs(&image, &topic, changes, false), kind, fragment);
    };
    let wrong = [set("cleanup.policy", "remove")];
    refuse(&wrong, ErrorKind::InvalidConfig, "cleanup.policy");
    let no_list = [change("retention.ms", Append, Some("5"))];
    refuse(&no_list, ErrorKind::InvalidConfig, "not a list");
    let twice = [set("retention.ms", "1"), set("retention.ms", "2")];
    refuse(&twice, ErrorKind::InvalidRequest, "twice");
    let no_value = [change("retention.ms", Set, None)];
    refuse(&no_value, ErrorKind::InvalidConfig, "no value");
}

#[test]
fn configurations_of_groups_stay_within_what_brokers_permit() {
    let mut image = cluster(1);
    let group = ConfigResource::Group("billing".into());
    let plan = |image: &MetadataImage, changes: &[ConfigChange]| {
        plan_configs(image, &group, changes, false)
    };

    let start = plan(&image, &[set("share.auto.offset.reset", "earliest")]).unwrap();
    let _ = image.apply(&start[0]);
    assert_eq!(image.group_settings("billing").share.offset_reset, ShareOffsetReset::Earliest);
    assert_eq!(image.group_settings("other").share.offset_reset, ShareOffsetReset::Latest);
    assert_eq!(image.configured_groups().collect::<Vec<_>>(), ["billing"]);

    let short = plan(&image, &[set("consumer.session.timeout.ms", "10000")]);
    assert_refused(short, ErrorKind::InvalidConfig, "group.consumer.min.session.timeout.ms");
    let unknown = plan(&image, &[set("retention.ms", "1")]);
    assert_refused(unknown, ErrorKind::InvalidConfig, "no group configuration");

    let gone =
        plan(&image, &[change("share.auto.offset.reset", ConfigOperation::Delete, None)]).unwrap();
    let _ = image.apply(&gone[0]);
    assert_eq!(image.configured_groups().count(), 0);
}

#[test]
fn a_refused_broker_config_explains_how_to_change_it() {
    let image = cluster(1);
    let broker = ConfigResource::Broker(NodeId(0));
    let plan = |resource: &ConfigResource, name: &str, value: &str| {
        plan_configs(&image, resource, &[set(name, value)], false)
    };

    let records = plan(&broker, "log.retention.ms", "5").unwrap();
    let [MetadataRecord::ConfigsChanged(changed)] = &records[..] else {
        panic!("{records:?}");
    };
    assert_eq!(changed.scope, ConfigScope::Broker(NodeId(0)));

    // The section is that of the configuration file.
    assert_refused(
        plan(&broker, "socket.request.max.bytes", "5000000"),
        ErrorKind::InvalidRequest,
        "under [broker]",
    );
    assert_refused(plan(&broker, "log.dirs", "/x"), ErrorKind::InvalidRequest, "--data");
    assert_refused(
        plan(&broker, "log.retention.mss", "5"),
        ErrorKind::InvalidConfig,
        "did you mean log.retention.ms?",
    );
    assert_refused(
        plan(&ConfigResource::Broker(NodeId(9)), "log.retention.ms", "5"),
        ErrorKind::InvalidRequest,
        "broker 9",
    );
    assert_refused(
        plan(&ConfigResource::Topic("t".into()), "retention.ms", "5"),
        ErrorKind::UnknownTopic,
        "t",
    );
}

#[test]
fn configurations_that_contradict_each_other_are_refused() {
    let mut image = cluster(1);
    let heartbeat = "group.consumer.heartbeat.interval.ms";
    let session = "group.consumer.session.timeout.ms";
    for resource in [ConfigResource::Brokers, ConfigResource::Broker(NodeId(0))] {
        let plan = |changes: &[ConfigChange]| plan_configs(&image, &resource, changes, false);
        assert_refused(plan(&[set(heartbeat, "45000")]), ErrorKind::InvalidConfig, session);
        assert_refused(plan(&[set(session, "5000")]), ErrorKind::InvalidConfig, heartbeat);
        assert!(plan(&[set(heartbeat, "50000"), set(session, "50001")]).is_ok());
        assert_refused(
            plan(&[set("log.retention.ms", "0")]),
            ErrorKind::InvalidConfig,
            "at least 1, or -1",
        );
    }

    let least = "min.compaction.lag.ms";
    let most = "max.compaction.lag.ms";
    let mut new_topic = spec("t", 1);
    new_topic.configs = [(least, "10"), (most, "9")]
        .map(|(name, value)| (name.to_owned(), Some(value.to_owned())))
        .to_vec();
    let plan = plan_create_topic(&image, &new_topic, id(1));
    assert_refused(plan, ErrorKind::InvalidConfig, most);

    new_topic.configs[1].1 = Some("10".into());
    let _ = create(&mut image, id(1), &new_topic);
    let topic = ConfigResource::Topic("t".into());
    let plan = plan_configs(&image, &topic, &[set(most, "9")], false);
    assert_refused(plan, ErrorKind::InvalidConfig, least);
}

#[test]
fn a_cluster_begins_once_and_nodes_are_written_when_they_differ() {
    let mut image = MetadataImage::default();
    let voters = [voter(1), voter(2)];

    let records = plan_bootstrap(&image, ClusterId([5; 16]), &voters);
    assert_eq!(records[0], MetadataRecord::Cluster(ClusterId([5; 16])));
    let _ = apply(&mut image, &records);
    assert_eq!(image.voters(), voters);
    assert_eq!(plan_bootstrap(&image, ClusterId([6; 16]), &[voter(3)]), []);

    let records = plan_register_node(&image, &node(1)).unwrap();
    let _ = apply(&mut image, &records);
    assert_eq!(plan_register_node(&image, &node(1)), Ok(Vec::new()));

    let mut moved = node(1);
    moved.port = 1;
    assert_eq!(plan_register_node(&image, &moved), Ok(vec![MetadataRecord::Node(moved.clone())]));

    let bad = [
        ("id", crate::NodeRegistration { id: NodeId(-1), ..node(1) }),
        ("cores", crate::NodeRegistration { cores: 0, ..node(1) }),
        ("host", crate::NodeRegistration { host: String::new(), ..node(1) }),
        ("port", crate::NodeRegistration { port: 0, ..node(1) }),
    ];
    for (field, node) in bad {
        let plan = plan_register_node(&image, &node);
        assert_refused(plan, ErrorKind::InvalidRequest, field);
    }
}

#[test]
fn a_cluster_of_the_first_release_gets_what_it_lacks() {
    let mut image = MetadataImage::default();
    let old = crate::NodeRegistration { supported_levels: 1..=1, ..node(1) };
    let level_record = |level| MetadataRecord::Feature { name: crate::LEVEL_FEATURE.into(), level };
    let first =
        [MetadataRecord::Cluster(ClusterId([5; 16])), level_record(1), MetadataRecord::Node(old)];
    let _ = apply(&mut image, &first);

    let records = plan_bootstrap(&image, ClusterId([5; 16]), &[voter(1)]);
    assert_eq!(
        records,
        [MetadataRecord::Voters(vec![voter(1)]), level_record(crate::FEATURE_LEVEL_MIN)]
    );

    let new = crate::NodeRegistration { incarnation: 7, ..node(1) };
    let records = plan_register_node(&image, &new).unwrap();
    assert_eq!(records, [MetadataRecord::Node(new.clone())]);
    let _ = apply(&mut image, &records);

    let emptied = crate::NodeRegistration { incarnation: 8, ..new };
    let plan = plan_register_node(&image, &emptied);
    assert_refused(plan, ErrorKind::InvalidRequest, "another data directory");
}

#[test]
fn a_data_directory_takes_the_place_of_a_lost_one_and_not_the_other_way_round() {
    let lost = crate::NodeRegistration { incarnation: 7, ..node(1) };
    let new =
        crate::NodeRegistration { incarnation: corelog_base::next_incarnation(7, 1), ..node(1) };
    let mut image = MetadataImage::default();
    let _ = apply(&mut image, &[MetadataRecord::Node(lost.clone())]);

    let records = plan_register_node(&image, &new).unwrap();
    assert_eq!(records, [MetadataRecord::Node(new)]);
    let _ = apply(&mut image, &records);

    let plan = plan_register_node(&image, &lost);
    assert_refused(plan, ErrorKind::InvalidRequest, "another data directory");
}

#[test]
fn topics_have_three_replicas_once_there_were_three_members() {
    let factors = |image: &MetadataImage| {
        let broker = image.broker_settings();
        let internal = (broker.groups.offsets_replication, broker.transactions.state_replication);
        (broker.replication_default, internal.0, internal.1)
    };

    assert_eq!(factors(&cluster(2)), (1, 1, 1));
    let mut image = cluster(3);
    assert_eq!(factors(&image), (3, 3, 3));
    let records = plan_create_topic(&image, &spec("t", 2), id(1)).unwrap();
    assert!(placed(&records).iter().all(|(_, nodes)| nodes.len() == 3));

    // DescribeConfigs reports the default under Kafka's name.
    let described = image.describe_broker(NodeId(0)).into_iter();
    let mut named = described.filter(|c| c.name == "default.replication.factor");
    assert_eq!(named.next().unwrap().value.as_deref(), Some("3"));

    // The default stays after the cluster has shrunk, because a snapshot keeps it.
    let MetadataRecord::Snapshot(mut snapshot) = image.snapshot() else {
        panic!("a snapshot");
    };
    snapshot.nodes.truncate(1);
    let _ = image.apply(&MetadataRecord::Snapshot(snapshot));
    assert_eq!(factors(&image), (3, 3, 3));

    // New topics get as many as there are nodes.
    let records = plan_create_topic(&image, &spec("u", 2), id(2)).unwrap();
    assert!(placed(&records).iter().all(|(_, nodes)| nodes.len() == 1));

    // Initial members count although they have not registered yet.
    let mut image = MetadataImage::default();
    let _ = image.apply(&MetadataRecord::Voters(vec![voter(1), voter(2), voter(3)]));
    assert_eq!(factors(&image), (3, 3, 3));
    assert_eq!((image.replicas_max(), cluster(2).replicas_max()), (3, 2));

    // A configured value wins.
    let mut image = with_file(&[
        ("default.replication.factor", "2"),
        ("offsets.topic.replication.factor", "1"),
        ("transaction.state.log.replication.factor", "4"),
    ]);
    let _ = apply(&mut image, &[1, 2].map(|n| MetadataRecord::Node(node(n))));
    assert_eq!(factors(&image), (2, 1, 4));
}

/// Only a configured replication factor can make the creation fail.
#[test]
fn a_cluster_that_was_made_smaller_makes_topics_with_fewer_replicas() {
    let check = |mut image: MetadataImage, expected: Option<usize>| {
        let _ = image.apply(&MetadataRecord::Voters(vec![voter(0)]));
        for node in [1, 2].map(NodeId) {
            let _ = image.apply(&MetadataRecord::NodeRemoved(node));
        }

        let planned = plan_create_topic(&image, &spec("t", 1), id(1));
        let factors = planned.map(|records| placed(&records)[0].1.len());
        assert_eq!(factors.ok(), expected);
    };

    check(cluster(3), Some(1));

    let mut image = with_file(&[("default.replication.factor", "3")]);
    let _ = apply(&mut image, &[0, 1, 2].map(|n| MetadataRecord::Node(node(n))));
    check(image, None);
}

#[test]
fn producer_ids_come_in_blocks_that_do_not_overlap() {
    let mut image = cluster(1);
    let mut end = 0;
    for _ in 0..3 {
        let (ids, records) = plan_producer_ids(&image, TimestampMs(0), 0);
        assert_eq!(ids, end..end + PRODUCER_IDS_PER_BLOCK);
        let _ = apply(&mut image, &records);
        end = ids.end;
    }
}

#[test]
fn a_block_of_producer_ids_follows_the_clock_and_skips_a_bounded_step() {
    let mut image = cluster(1);
    let first_id = |image: &MetadataImage, now_ms, random| {
        plan_producer_ids(image, TimestampMs(now_ms), random).0.start
    };
    assert_eq!(first_id(&image, 1_800_000_000_000, 7), 1_800_000_000_000_007);
    assert_eq!(first_id(&image, i64::MIN, u64::MAX), (1 << 32) - 1);
    assert_eq!(first_id(&image, i64::MAX, 0), 1 << 52);

    // A wrong clock has left the counter ahead.
    let _ = image.apply(&MetadataRecord::ProducerIds { next: 1 << 52 });
    assert_eq!(first_id(&image, 1_800_000_000_000, 7), (1 << 52) + 7);

    let _ = image.apply(&MetadataRecord::ProducerIds { next: 1 << 61 });
    assert_eq!(first_id(&image, 1_800_000_000_000, 7), 1 << 61);
}

#[test]
fn duplicate_names_are_found() {
    let duplicates = find_duplicates(["a", "b", "a", "c", "c"].into_iter());
    assert_eq!(duplicates.into_iter().collect::<Vec<_>>(), ["a", "c"]);
}
