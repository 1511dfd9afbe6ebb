//! Tests which routes a client keeps when nodes disagree.

use corelog_base::{CoreId, LeaderEpoch, NodeId, PartitionIndex, TopicId};

use super::*;

/// A partition's index, leader and epoch. -1 is no leader.
type Row/*>PartitionRow*/ = (i32, i32, i32);

/// Returns a report of all partitions of topic "t". The topic id is derived from `generation`.
fn whole/*>complete*/(generation: u8, rows: &[Row]) -> Told {
    let mut topic = Topic::of("t", [generation; 16], 0, &[]);
    let partitions = rows.iter().map(|(index, leader, epoch)| Partition {
        index: PartitionIndex(*index),
        leader: Some(NodeId(*leader)).filter(|node| node.0 >= 0),
        epoch: LeaderEpoch(*epoch),
        core: CoreId(0),
    });
    topic.partitions = partitions.collect();
    Told {
        topic,
        generation: Some(generation.into()),
        is_whole: true,
    }
}

/// Returns a report of only the changed partitions.
fn part/*>partial*/(generation: u8, rows: &[Row]) -> Told {
    Told {
        is_whole: false,
        ..whole(generation, rows)
    }
}

/// Returns a table that watches the topic and has received `first` as a push.
fn pushed/*>pushed_routes*/(first: &Told) -> (Routes, watch::Receiver<Topic>) {
    let mut routes = Routes::default();
    let topic = routes.follow(first);
    routes.hear_push(first, Instant::now());
    (routes, topic)
}

/// Checks the routes after a push, starting from leader 1 in epoch 5. `expected` is `None` if the
/// handles must not be notified.
#[track_caller]
fn check(metadata: &Told, expected: Option<Told>) {
    let (mut routes, topic) = pushed(&whole(2, &[(0, 1, 5)]));
    routes.hear_push(metadata, Instant::now());
    let current = topic.has_changed().unwrap().then(|| topic.borrow().clone());
    assert_eq!(current, expected.map(|metadata| metadata.topic));
}

#[test]
fn only_a_newer_leader_replaces_a_leader() {
    check(&part(2, &[(0, 2, 6)]), Some(whole(2, &[(0, 2, 6)])));
    check(&part(2, &[(0, 1, 5)]), None);
    check(&part(2, &[(0, 2, 4)]), None);
    check(&part(2, &[(0, -1, 9)]), None);
}

#[test]
fn partitions_are_added_without_gaps() {
    let both = whole(2, &[(0, 1, 5), (1, -1, -1)]);
    check(&part(2, &[(1, -1, -1)]), Some(both));
    check(&part(2, &[(-1, 1, 1), (i32::MAX, 1, 1)]), None);
}

#[test]
fn a_topic_never_gives_way_to_an_older_one() {
    check(&whole(3, &[(0, 2, 1)]), Some(whole(3, &[(0, 2, 1)])));
    check(&whole(1, &[(0, 2, 9)]), None);
    check(&part(3, &[(0, 2, 1)]), None);
    check(&whole(3, &[]), None);
    let (mut routes, topic) = pushed(&whole(2, &[(0, 1, 5)]));
    routes.lose_pushes();
    routes.hear_answer(&whole(1, &[(0, 2, 9)]));
    assert_eq!(topic.borrow().id, TopicId([2; 16]));
    routes.change_cluster();
    routes.hear_answer(&whole(1, &[(0, 2, 9)]));
    assert_eq!(topic.borrow().id, TopicId([1; 16]));
}

#[test]
fn epochs_may_start_again_once_all_nodes_were_gone() {
    let (mut routes, topic) = pushed(&whole(2, &[(0, 1, 5)]));
    routes.lose_pushes();
    let restored = whole(2, &[(0, 2, 3)]);
    routes.hear_answer(&restored);
    assert_eq!(*topic.borrow(), restored.topic);
}

#[test]
fn a_restored_cluster_may_push_before_it_has_elected() {
    let (mut routes, topic) = pushed(&whole(2, &[(0, 1, 5)]));
    routes.lose_pushes();
    routes.hear_push(&whole(2, &[(0, -1, 2)]), Instant::now());
    assert_eq!(topic.borrow().partitions[0].leader, Some(NodeId(1)));
    routes.hear_push(&part(2, &[(0, 2, 3)]), Instant::now());
    assert_eq!(*topic.borrow(), whole(2, &[(0, 2, 3)]).topic);
}

#[test]
fn a_restored_cluster_may_give_a_generation_again() {
    let again = Told {
        generation: Some(2),
        ..whole(7, &[(0, 2, 1)])
    };
    check(&again, Some(again.clone()));
}

#[test]
fn nobody_is_asked_while_pushes_may_come/*>no_metadata_is_requested_while_pushes_may_come*/() {
    let first = whole(2, &[(0, 1, 5)]);
    let (mut routes, _topic) = pushed(&first);
    let now = Instant::now();
    let times_ms = [0, 999, 1000, 1001, 2000];
    let refreshes = times_ms.map(|ms| routes.must_ask("t", now + Duration::from_millis(ms)));
    assert_eq!(refreshes, [false, false, true, false, true]);
    let gone = Told {
        topic: Topic::of("t", [0; 16], 3, &[]),
        ..first
    };
    routes.hear_push(&gone, now);
    assert!(routes.must_ask("t", now));
    routes.lose_pushes();
    assert!(routes.must_ask("t", now));
    routes.unfollow("t");
    assert_eq!((routes.names().len(), routes.revision()), (0, 2));
}
