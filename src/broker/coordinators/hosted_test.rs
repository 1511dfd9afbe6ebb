use corelog_base::{CoreId, GroupId, LeaderEpoch, NodeId, Offset, TimestampMs};
use corelog_cluster::Image;
use corelog_coordinator::groups::{self, Commit, CommitPartition, CommitTopic, Membership};
use corelog_coordinator::{At, Kind};

use super::*;
use crate::coordinators::{Coordinators, ImageTopics, settings};
use crate::status::leaders::Leaders;
use crate::step::effects::Effects;

fn commit/*>offset_commit_request*/() -> Request {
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

/// Runs `test` with a context whose clock stands still, and returns the effects.
fn with_cx(test: impl FnOnce(&mut Cx<'_>)) -> Effects {
    let image = Image::default();
    let mut effects = Effects::default();
    test(&mut Cx {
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
        fx: &mut effects,
    });
    effects
}

/// Otherwise the first coordinators could starve the others when they have much work.
#[test]
fn coordinators_take_turns() {
    let mut coordinators = Coordinators::default();
    let busy = |coordinators: &Coordinators| {
        let busy = coordinators.busy(Monotonic(1), false).into_iter();
        busy.map(|id| id.0).collect::<Vec<u64>>()
    };
    with_cx(|cx| {
        for id in 1..=3 {
            let machine = Kind::Groups.coordinator(1);
            coordinators.host(GroupId(id), "p".into(), machine, Vec::new());
            coordinators.get_mut(GroupId(id)).unwrap().loaded(cx);
        }
    });
    assert!(busy(&coordinators).is_empty());
    let topic = TopicId([1; 16]);
    coordinators.note(&Change::TopicCreated { topic });
    assert_eq!(busy(&coordinators), [1, 2, 3]);
    coordinators.served(GroupId(2));
    assert_eq!(busy(&coordinators), [3, 1, 2]);
    coordinators.served(GroupId(3));
    assert_eq!(busy(&coordinators), [1, 2, 3]);
}

/// Each core of each node numbers its slots independently.
#[test]
fn askers_on_two_nodes_are_both_answered_though_their_slots_are_the_same/*>requesters_on_two_nodes_with_the_same_slot_both_get_a_reply*/() {
    let local = ReplyTo::here(CoreId(0), 5);
    let remote = ReplyTo {
        node: Some(NodeId(2)),
        ..local
    };
    let effects = with_cx(|cx| {
        let mut hosted = Hosted::new(1, "p".into(), Kind::Groups.coordinator(1), Vec::new());
        hosted.loaded(cx);
        for requester in [local, remote] {
            hosted.ask(commit(), requester, Ok(()), cx);
        }
        for _ in 0..cx.appends.len() {
            hosted.committed();
        }
        hosted.answer(cx);
    });
    let recipients: Vec<ReplyTo> = effects.replies.iter().map(|(to, _)| *to).collect();
    assert_eq!(recipients, [local, remote]);
}

/// The followers' acknowledgements of the first commit may have waited in a socket while another node was elected.
#[test]
fn without_a_lease_only_a_later_commit_lets_an_answer_go() {
    let requester = |slot| ReplyTo::here(CoreId(0), slot);
    let list = Request::Group(groups::Request::List(Default::default()));
    with_cx(|cx| {
        cx.lease_end = None;
        let mut hosted = Hosted::new(1, "p".into(), Kind::Groups.coordinator(1), Vec::new());
        hosted.loaded(cx);
        hosted.ask(commit(), requester(1), Ok(()), cx);
        hosted.ask(list, requester(2), Ok(()), cx);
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
        hosted.ask(commit(), requester(3), Ok(()), cx);
        assert_eq!(commit_all(&mut hosted, cx), [2, 3]);
    });
}
