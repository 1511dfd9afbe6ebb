//! Tests which routes a client keeps when nodes disagree.

use corelog_base::{CoreId, LeaderEpoch, NodeId, PartitionIndex, TopicId};

use super::*;

/// A partition's index, leader and epoch. -1 is no leader.
type PartitionRow = (i32, i32, i32);

/// Returns a report of all partitions of topic "t". The topic id is derived from `generation`.
fn complete(generation: u8, rows: &[PartitionRow]) -> TopicMetadata {
    let mut topic = Topic::from_response("t", [generation; 16], 0, &[]);
    let partitions = rows.iter().map(|(index, leader, epoch)| Partition {
        index: PartitionIndex(*index),
        leader: Some(NodeId(*leader)).filter(|node| node.0 >= 0),
        epoch: LeaderEpoch(*epoch),
        core: CoreId(0),
    });
    topic.partitions = partitions.collect();

    TopicMetadata { topic, generation: generation.into(), is_complete: true }
}

/// Returns a report of only the changed partitions.
fn partial(generation: u8, rows: &[PartitionRow]) -> TopicMetadata {
    TopicMetadata { is_complete: false, ..complete(generation, rows) }
}

/// Returns a table that watches the topic and has received `first` as a push.
fn pushed_routes(first: &TopicMetadata) -> (RouteTable, watch::Receiver<Topic>) {
    let mut routes = RouteTable::default();
    let topic = routes.watch_topic(first);
    routes.apply_push(first, Instant::now());
    (routes, topic)
}

/// Checks the routes after a push, starting from leader 1 in epoch 5. `expected` is `None` if the
/// handles must not be notified.
#[track_caller]
fn check(metadata: &TopicMetadata, expected: Option<TopicMetadata>) {
    let (mut routes, topic) = pushed_routes(&complete(2, &[(0, 1, 5)]));
    routes.apply_push(metadata, Instant::now());
    let current = topic.has_changed().unwrap().then(|| topic.borrow().clone());
    assert_eq!(current, expected.map(|metadata| metadata.topic));
}

#[test]
fn only_a_newer_leader_replaces_a_leader() {
    check(&partial(2, &[(0, 2, 6)]), Some(complete(2, &[(0, 2, 6)])));
    check(&partial(2, &[(0, 1, 5)]), None);
    check(&partial(2, &[(0, 2, 4)]), None);
    check(&partial(2, &[(0, -1, 9)]), None);
}

#[test]
fn partitions_are_added_without_gaps() {
    let both = complete(2, &[(0, 1, 5), (1, -1, -1)]);
    check(&partial(2, &[(1, -1, -1)]), Some(both));
    check(&partial(2, &[(-1, 1, 1), (i32::MAX, 1, 1)]), None);
}

#[test]
fn a_topic_never_gives_way_to_an_older_one() {
    check(&complete(3, &[(0, 2, 1)]), Some(complete(3, &[(0, 2, 1)])));
    check(&complete(1, &[(0, 2, 9)]), None);
    check(&partial(3, &[(0, 2, 1)]), None);
    check(&complete(3, &[]), None);

    let (mut routes, topic) = pushed_routes(&complete(2, &[(0, 1, 5)]));
    routes.mark_unpushed();
    routes.apply_response(&complete(1, &[(0, 2, 9)]));
    assert_eq!(topic.borrow().id, TopicId([2; 16]));

    routes.reset_for_new_cluster();
    routes.apply_response(&complete(1, &[(0, 2, 9)]));
    assert_eq!(topic.borrow().id, TopicId([1; 16]));
}

#[test]
fn epochs_may_start_again_once_all_nodes_were_gone() {
    let (mut routes, topic) = pushed_routes(&complete(2, &[(0, 1, 5)]));
    routes.mark_unpushed();
    let restored = complete(2, &[(0, 2, 3)]);
    routes.apply_response(&restored);
    assert_eq!(*topic.borrow(), restored.topic);
}

#[test]
fn a_restored_cluster_may_push_before_it_has_elected() {
    let (mut routes, topic) = pushed_routes(&complete(2, &[(0, 1, 5)]));
    routes.mark_unpushed();
    routes.apply_push(&complete(2, &[(0, -1, 2)]), Instant::now());
    assert_eq!(topic.borrow().partitions[0].leader, Some(NodeId(1)));
    routes.apply_push(&partial(2, &[(0, 2, 3)]), Instant::now());
    assert_eq!(*topic.borrow(), complete(2, &[(0, 2, 3)]).topic);
}

#[test]
fn a_restored_cluster_may_give_a_generation_again() {
    let again = TopicMetadata { generation: 2, ..complete(7, &[(0, 2, 1)]) };
    check(&again, Some(again.clone()));
}

#[test]
fn no_metadata_is_requested_while_pushes_may_come() {
    let first = complete(2, &[(0, 1, 5)]);
    let (mut routes, _topic) = pushed_routes(&first);
    let now = Instant::now();

    let times_ms = [0, 999, 1000, 1001, 2000];
    let refreshes = times_ms.map(|ms| routes.should_refresh("t", now + Duration::from_millis(ms)));
    assert_eq!(refreshes, [false, false, true, false, true]);

    let gone = TopicMetadata { topic: Topic::from_response("t", [0; 16], 3, &[]), ..first };
    routes.apply_push(&gone, now);
    assert!(routes.should_refresh("t", now));

    routes.mark_unpushed();
    assert!(routes.should_refresh("t", now));

    routes.remove_handle("t");
    assert_eq!((routes.topic_names().len(), routes.revision()), (0, 2));
}
