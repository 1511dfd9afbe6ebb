//! Tests a coordinator that another node may have replaced.

use std::time::Duration;

use corelog_base::{NodeId, ProducerId};
use corelog_consensus::{Consensus, In, Restored};
use corelog_coordinator::groups::{self, Abilities, Join};
use corelog_coordinator::transactions::{End, Init, Protocol, Reply, Request};
use corelog_coordinator::{Error, Kind, Reply as CoordinatorReply, Request as CoordinatorRequest};
use corelog_rt::oneshot;

use super::testing::check;
use crate::Broker;

const STEP: Duration = Duration::from_millis(10);

/// The next coordinator may have given the producer a new epoch, or have opened a transaction for it.
#[test]
fn a_coordinator_that_nobody_follows_refuses_no_producer_from_memory() {
    check(3, |bench| async move {
        let (key, spec) = bench.create_replicated(Kind::Transactions.topic());
        let rt = &bench.here.rt;
        let restored = Restored::default();
        let mut peer = Consensus::new(2, NodeId(2));
        peer.step(rt.now(), In::Create { spec, restored }, &mut Vec::new());
        let mut follow = async |steps| {
            for _ in 0..steps {
                bench.answer_as(&mut peer);
                rt.sleep(STEP).await;
            }
        };
        let send = |request| {
            let broker = Broker(bench.here.clone());
            let (tx, rx) = oneshot();
            rt.spawn(async move {
                let call = broker.coordinate_at(key, CoordinatorRequest::Transaction(request), 200 * STEP);
                assert!(tx.send(call.await).is_ok());
            });
            rx
        };
        follow(1_000).await;
        let reply = send(Request::Init(Init {
            id: "t".into(),
            timeout_ms: 1_000,
            current: None,
            fresh: ProducerId(1),
        }));
        follow(20).await;
        let Some(Ok(CoordinatorReply::Transaction(Reply::Producer(mut producer)))) = reply.await else {
            panic!("a coordinator that is followed gives out the id");
        };
        producer.epoch.0 += 1;
        let end = Request::End(End {
            id: "t".into(),
            producer,
            protocol: Protocol::Classic,
            committed: true,
            fresh: None,
        });
        assert_eq!(send(end.clone()).await, Some(Err(Error::ProducerFenced)));
        rt.sleep(Duration::from_millis(450)).await;
        let leader = Broker(bench.here.clone()).leadership(key).leader;
        assert_eq!(leader, Some(NodeId(1)));
        assert_eq!(send(end).await, Some(Err(Error::NotCoordinator)));
    });
}

/// A member that is refused never uses the id that it was given, and the next rebalance would wait for it.
#[test]
fn a_join_while_the_followers_stand_still_is_answered_once_they_go_on() {
    check(3, |bench| async move {
        let (key, spec) = bench.create_replicated(Kind::Groups.topic());
        let rt = &bench.here.rt;
        let restored = Restored::default();
        let mut peer = Consensus::new(2, NodeId(2));
        peer.step(rt.now(), In::Create { spec, restored }, &mut Vec::new());
        let mut follow = async |steps| {
            for _ in 0..steps {
                bench.answer_as(&mut peer);
                rt.sleep(STEP).await;
            }
        };
        follow(1_000).await;
        rt.sleep(42 * STEP).await;
        let join = groups::Request::Join(Join {
            group: "g".into(),
            client: Default::default(),
            member: String::new(),
            instance: None,
            session_ms: 45_000,
            rebalance_ms: 45_000,
            protocol_type: "any".into(),
            protocols: vec![("p".into(), Default::default())],
            abilities: Abilities {
                takes_id: true,
                skips_assignment: false,
            },
        });
        let broker = Broker(bench.here.clone());
        let (tx, rx) = oneshot();
        rt.spawn(async move {
            let reply = broker
                .coordinate_at(key, CoordinatorRequest::Group(join), 200 * STEP)
                .await;
            assert!(tx.send((reply, broker.runtime().now())).is_ok());
        });
        rt.sleep(2 * STEP).await;
        let resumed = rt.now();
        follow(50).await;
        let (reply, replied_at) = rx.await.unwrap();
        assert!(
            matches!(reply, Ok(CoordinatorReply::Group(groups::Reply::JoinAs(_)))),
            "{reply:?}"
        );
        assert!(replied_at >= resumed);
    });
}
