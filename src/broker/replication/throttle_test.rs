use corelog_base::{Member, Monotonic};
use corelog_cluster::{ConfigScope, ConfigsChanged, Record};
use corelog_consensus::{Consensus, In, Restored, Spec, StateLoss};
use corelog_rt::Shared;

use super::super::bucket::Bucket;

use super::*;
use crate::core::testing::{TOPIC, check, grows};
use crate::metadata::Fresh;

/// Sends pieces of 1 MB as early as it may, and gives how many that were. Half of each is given back.
fn pieces(rate: u64, seconds: u64, expected: std::ops::Range<u64>) {
    let mut bucket = Bucket::default();
    let mut pieces = 0;
    let mut now = Monotonic(7_000_000_000);
    let end = now + Duration::from_secs(seconds);
    loop {
        let place = bucket.take(now, 2_000_000);
        now = now + bucket.wait(now, rate, place);
        if now > end {
            break;
        }
        bucket.settle(Usage {
            taken_bytes: 2_000_000,
            sent_bytes: 1_000_000,
        });
        pieces += 1;
    }
    assert!(expected.contains(&pieces), "{pieces} at {rate} bytes/s");
}

/// They wait for each other, and not all for the same moment.
#[test]
fn many_that_come_at_a_time_are_let_through_one_by_one() {
    let mut bucket = Bucket::default();
    let rate = 10_000_000;
    let now = Monotonic(7_000_000_000);
    let places: Vec<u64> = (0..100).map(|_| bucket.take(now, 1_000_000)).collect();
    let waits = places.iter().map(|place| bucket.wait(now, rate, *place));
    let waits: Vec<Duration> = waits.collect();
    assert_eq!(waits.iter().filter(|wait| wait.is_zero()).count(), 2);
    assert!(waits.is_sorted() && waits[99] > Duration::from_secs(9));
}

#[test]
fn as_much_is_sent_as_the_rate_says() {
    pieces(10_000_000, 10, 100..104);
    pieces(1_000_000_000, 2, 2_000..2_120);
    pieces(100_000, 60, 6..9);
    pieces(part(0, 1), 10, 1..2);
}

/// Of six that vote, four keep up. But nothing commits without one of the two that are late.
#[test]
fn nobody_is_limited_without_whom_producers_would_wait() {
    let voters = |nodes: std::ops::Range<i32>| {
        let member = |node| Member {
            node: NodeId(node),
            id: 1,
        };
        nodes.map(member).collect()
    };
    let configuration = Configuration {
        voters: voters(4..7),
        before: voters(1..4),
        ..Configuration::default()
    };
    let check = |late: &[i32], expected| {
        let late: Vec<NodeId> = late.iter().copied().map(NodeId).collect();
        assert_eq!(are_needed(&configuration, &late), expected, "{late:?}");
    };
    check(&[5, 6], true);
    check(&[1, 3], true);
    check(&[3, 6], false);
    check(&[], false);
}

/// It gets all records again, however short its leader has led.
#[test]
fn a_copy_that_has_lost_its_log_catches_up() {
    check(3, |bench| async move {
        let (_, spec) = bench.create_replicated("t");
        let here = &bench.here;
        let group = spec.group;
        let peer = |node: i32, forgot| {
            let mut peer = Consensus::new(2, NodeId(node));
            let restored = Restored {
                forgot,
                ..Restored::default()
            };
            let me = node.unsigned_abs().into();
            let spec = Spec { me, ..spec.clone() };
            let create = In::Create { spec, restored };
            peer.step(here.rt.now(), create, &mut Vec::new());
            peer
        };
        let mut second = peer(2, StateLoss::Nothing);
        let mut third = peer(3, StateLoss::Everything);
        for _ in 0..3_000 {
            bench.answer_as_all([(NodeId(2), &mut second), (NodeId(3), &mut third)]);
            here.rt.sleep(Duration::from_millis(1)).await;
        }
        let late = here.view(|view| catching_up(view, group));
        assert_eq!(late.map(|(_, nodes)| nodes), Some(vec![NodeId(3)]));
        let may_wait = |node| here.view(|view| may_wait(view, group, NodeId(node)));
        assert!(
            may_wait(3) && !may_wait(2),
            "one that keeps up is not held back with it"
        );
        let node = NodeId(2);
        here.run(|_, fx| fx.inputs.push(In::Unreachable { node }));
        assert!(!may_wait(3), "no majority does without it now");
    });
}

/// Each of the two cores has half of the rate.
#[test]
fn copies_that_catch_up_get_no_more_than_the_rate_says() {
    check(3, |bench| async move {
        let (_, Spec { group, .. }) = bench.create_lone("t");
        let here = &bench.here;
        let wait = async || {
            turn(here, group, 1_000).await.used(1_000);
            let before = here.rt.now();
            drop(turn(here, group, 1_000).await);
            here.rt.now().since(before)
        };
        let limit = ConfigsChanged {
            scope: ConfigScope::Brokers,
            changes: [(
                "leader.replication.throttled.rate".into(),
                Some("2000".into()),
            )]
            .into(),
        };
        bench.hear([Fresh::Records(vec![Record::ConfigsChanged(limit)])]);
        here.rt.sleep(Duration::from_secs(1)).await;
        assert_eq!(wait().await, Duration::ZERO, "nobody catches up");
        bench.hear([Fresh::Records(vec![grows()])]);
        here.rt.sleep(Duration::from_secs(1)).await;
        let took = wait().await;
        assert!(took > Duration::from_millis(800) && took < Duration::from_secs(2));
    });
}

/// Two nodes get replicas from one core. Only that of node 3 has a limit.
#[test]
fn a_node_is_sent_no_more_for_its_copies_than_it_takes() {
    check(3, |bench| async move {
        let (_, Spec { group, .. }) = bench.create_lone("t");
        let here = &bench.here;
        bench.hear([Fresh::Records(vec![grows()])]);
        here.rt.sleep(Duration::from_secs(2)).await;
        let wait = async || {
            turn(here, group, 1_000).await.used(1_000);
            let before = here.rt.now();
            drop(turn(here, group, 1_000).await);
            here.rt.now().since(before)
        };
        assert_eq!(wait().await, Duration::ZERO, "nothing limits it");
        let set = |scope, name: &str, value: &str| {
            let changes = [(name.to_owned(), Some(value.to_owned()))].into();
            Record::ConfigsChanged(ConfigsChanged { scope, changes })
        };
        let rate = "follower.replication.throttled.rate";
        let limit = set(ConfigScope::Broker(NodeId(3)), rate, "1000");
        bench.hear([Fresh::Records(vec![limit])]);
        let took = wait().await;
        assert!(took > Duration::from_millis(800) && took < Duration::from_secs(2));
        let none = set(ConfigScope::Broker(NodeId(3)), rate, "0");
        bench.hear([Fresh::Records(vec![none])]);
        let took = wait().await;
        assert!(took < Duration::from_secs(2), "it goes on");
        let replicas = "follower.replication.throttled.replicas";
        let others = set(ConfigScope::Topic(TOPIC), replicas, "0:2");
        bench.hear([Fresh::Records(vec![others])]);
        assert_eq!(wait().await, Duration::ZERO, "another replica is named");
    });
}

/// Each read asks for 256 KiB and brings one batch of 1 MB.
#[test]
fn batches_larger_than_a_turn_do_not_raise_the_rate() {
    for senders in [1, 3, 40] {
        check(3, move |bench| async move {
            let (_, Spec { group, .. }) = bench.create_lone("t");
            let here = &bench.here;
            let limit = ConfigsChanged {
                scope: ConfigScope::Broker(NodeId(3)),
                changes: [(
                    "follower.replication.throttled.rate".into(),
                    Some("1000000".into()),
                )]
                .into(),
            };
            bench.hear([Fresh::Records(vec![Record::ConfigsChanged(limit), grows()])]);
            here.rt.sleep(Duration::from_secs(2)).await;
            let batches = Shared::new(0);
            for _ in 0..senders {
                let core = here.clone();
                let batches = batches.clone();
                here.rt.spawn(async move {
                    while batches.with(|count| *count < 100) {
                        turn(&core, group, 256 << 10).await.used(1_000_000);
                        batches.with(|count| *count += 1);
                    }
                });
            }
            here.rt.sleep(Duration::from_secs(20)).await;
            let sent = batches.with(|count| *count);
            assert!(
                (19..=22).contains(&sent),
                "{senders} senders: {sent} MB in 20 s"
            );
        });
    }
}
