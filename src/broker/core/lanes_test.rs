//! The lanes between two cores.

use std::time::Duration;

use corelog_base::{CoreId, LogIndex};
use corelog_rt::timeout;

use super::core::LANE_CREDITS;
use super::testing::check;
use crate::step::message::{Reply, Request};

/// These wait for metadata that never comes, as others wait for a partition that can't commit.
#[test]
fn requests_that_wait_at_another_core_leave_the_lane_to_others() {
    check(3, |bench| async move {
        let asked = bench.on_second_core(async |here| {
            let second = Duration::from_secs(1);
            let mut waiting = Vec::new();
            let until = here.rt.now() + 60 * second;
            for _ in 0..3 * LANE_CREDITS {
                let asked = here.ask(CoreId(0), Request::Follow(LogIndex(1_000), until));
                waiting.push(
                    timeout(&here.rt, second, asked)
                        .await
                        .expect("the lane has room"),
                );
            }
            let sizes = here.ask_within(CoreId(0), Request::Sizes, second).await;
            assert!(matches!(sizes, Ok(Reply::Sizes(_))));
            let mut answered = 0;
            for receiver in waiting {
                answered += u64::from(matches!(receiver.await, Some(Reply::Followed(false))));
            }
            (answered, here.lane_credits[0].free())
        });
        assert_eq!(asked.await, (3 * LANE_CREDITS, LANE_CREDITS));
    });
}
