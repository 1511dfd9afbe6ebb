//! Tests that leases and flush times follow a clock that advances within a turn.

use std::time::Duration;

use corelog_base::NodeId;
use corelog_consensus::{Consensus, ConsensusInput, RestoredRaftState};
use corelog_sim::Simulated;
use futures_lite::future::{poll_once, yield_now};

use crate::core::testing::check;

const MILLISECOND: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_leader_lease_expires_within_a_turn() {
    check(3, |bench| async move {
        let (_, spec) = bench.create_replicated("t");
        let (rt, group) = (&bench.core.rt, spec.group);
        let restored = RestoredRaftState::default();
        let mut peer = Consensus::new(2, NodeId(2));
        peer.step(rt.now(), ConsensusInput::Create { spec, restored }, &mut Vec::new());

        let has_lease = || bench.core.shard.with(|shard| shard.has_leader_lease(group));
        let deadline = rt.now() + 10 * SECOND;
        while !has_lease() {
            assert!(rt.now() < deadline, "the replica has got no lease");
            bench.step_peer(&mut peer);
            rt.sleep(10 * MILLISECOND).await;
        }

        rt.sim().spend(SECOND);
        assert!(!has_lease());
    });
}

/// This task works in each round, at random before or after the journal's writer. It uses the
/// simulator's time, because a reading of the core's clock would renew the turn time.
#[test]
fn a_flush_begins_and_ends_at_the_real_time() {
    check(1, |bench| async move {
        let (rt, log) = (&bench.core.rt, &bench.core.log);
        for _ in 0..20 {
            rt.sleep(SECOND).await;
            log.take_flush_times();
            assert!(poll_once(log.flush()).await.is_none());

            let mut seen_waiting_at = rt.sim().now();
            let mut seen_running = None;
            let duration = loop {
                rt.sim().spend(MILLISECOND);
                let times = log.take_flush_times();
                if let Some(duration) = times.durations.first() {
                    break *duration;
                }

                match times.running_since {
                    Some(began) => seen_running = Some((began, rt.sim().now())),
                    None => seen_waiting_at = rt.sim().now(),
                }
                yield_now().await;
            };

            let (began, seen_running_at) = seen_running.expect("a flush outlasts a round");
            assert!(began >= seen_waiting_at);
            assert!(began + duration >= seen_running_at);
        }
    });
}
