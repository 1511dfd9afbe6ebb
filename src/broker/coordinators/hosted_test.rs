use corelog_base::{CoreId, GroupId, LeaderEpoch, NodeId, Offset, TimestampMs};
use corelog_cluster::Image;
use corelog_coordinator::groups::{self, Commit, CommitPartition, CommitTopic, Membership};
use corelog_coordinator::{At, Kind};

use super::*;
use crate::coordinators::{Coordinators, ImageTopics, settings};
use crate::status::leaders::Leaders;
use crate::step::effects::Effects;

fn commit() -> Request {
    let partition = CommitPartition {
        partition: 0,
        offset: Offset(3),
        leader_epoch: LeaderEpoch::UNKNOWN,
        metadata: String::new(),
    };
    Request::Group(groups::Request::Commit(Commit {
        group: "group".into(),
        membership: Membership {
            generation: -1,
            member: String::new(),
            instance: None,
        },
        retention_ms: None,
        topics: vec![CommitTopic {
            name: "t".into(),
            id: TopicId::ZERO,
            partitions: vec![partition],
        }],
    }))
}

/// A clock in whose time nothing happens.
fn with_cx(look: impl FnOnce(&mut Cx<'_>)) -> Effects {
    let image = Image::default();
    let mut fx = Effects::default();
    look(&mut Cx {
        at: At {
            now: Monotonic(1),
            wall: TimestampMs(1),
            steady: TimestampMs(1),
            permitted: TimestampMs(1),
            topics: &ImageTopics(&image, &Leaders::default()),
            settings: &settings(&image),
        },
        group: GroupId(7),
        epoch: LeaderEpoch(1),
        lease_end: Some(Monotonic(1)),
        appends: Vec::new(),
        fx: &mut fx,
    });
    fx
}

/// Else the first ones, which have much to do, would keep the others from theirs.
#[test]
fn coordinators_take_turns() {
    let mut all = Coordinators::default();
    let busy = |all: &Coordinators| {
        let busy = all.busy(Monotonic(1), false).into_iter();
        busy.map(|id| id.0).collect::<Vec<u64>>()
    };
    with_cx(|cx| {
        for id in 1..=3 {
            let machine = Kind::Groups.coordinator(1);
            all.host(GroupId(id), "p".into(), machine, Vec::new());
            all.get_mut(GroupId(id)).unwrap().loaded(cx);
        }
    });
    assert!(busy(&all).is_empty());
    let topic = TopicId([1; 16]);
    all.note(&Change::TopicCreated { topic });
    assert_eq!(busy(&all), [1, 2, 3]);
    all.served(GroupId(2));
    assert_eq!(busy(&all), [3, 1, 2]);
    all.served(GroupId(3));
    assert_eq!(busy(&all), [1, 2, 3]);
}

/// Each core of each node numbers its slots by itself.
#[test]
fn askers_on_two_nodes_are_both_answered_though_their_slots_are_the_same() {
    let here = ReplyTo::here(CoreId(0), 5);
    let there = ReplyTo {
        node: Some(NodeId(2)),
        ..here
    };
    let fx = with_cx(|cx| {
        let mut hosted = Hosted::new(1, "p".into(), Kind::Groups.coordinator(1), Vec::new());
        hosted.loaded(cx);
        for asker in [here, there] {
            hosted.ask(commit(), asker, Ok(()), cx);
        }
        for _ in 0..cx.appends.len() {
            hosted.committed();
        }
        hosted.answer(cx);
    });
    let told: Vec<ReplyTo> = fx.replies.iter().map(|(to, _)| *to).collect();
    assert_eq!(told, [here, there]);
}

/// The followers' acknowledgements of the first commit may have waited in a socket while another node was elected.
#[test]
fn without_a_lease_only_a_later_commit_lets_an_answer_go() {
    let asker = |slot| ReplyTo::here(CoreId(0), slot);
    let list = Request::Group(groups::Request::List(Default::default()));
    with_cx(|cx| {
        cx.lease_end = None;
        let mut hosted = Hosted::new(1, "p".into(), Kind::Groups.coordinator(1), Vec::new());
        hosted.loaded(cx);
        hosted.ask(commit(), asker(1), Ok(()), cx);
        hosted.ask(list, asker(2), Ok(()), cx);
        let commit_all = |hosted: &mut Hosted, cx: &mut Cx<'_>| {
            cx.appends.drain(..).for_each(|_| hosted.committed());
            hosted.answer(cx);
            cx.fx
                .replies
                .drain(..)
                .map(|(to, _)| to.slot)
                .collect::<Vec<u64>>()
        };
        assert_eq!(commit_all(&mut hosted, cx), [1]);
        assert!(hosted.is_busy(cx.at.now, false));
        hosted.ask(commit(), asker(3), Ok(()), cx);
        assert_eq!(commit_all(&mut hosted, cx), [2, 3]);
    });
}
