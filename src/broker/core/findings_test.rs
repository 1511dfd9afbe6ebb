//! States that don't end by themselves: health names each, and says what ends it.

use std::time::Duration;

use corelog_rt::Runtime;

use super::testing::{Bench, check};
use crate::findings::{Reported, Severity};
use crate::replica::Permit;
use crate::shard::timers::{end_quorum_read, start_quorum_read};

const SECOND: Duration = Duration::from_secs(1);

fn finding(bench: &Bench, kind: &str) -> Option<Reported> {
    let all = bench.here.shard.with(|shard| shard.report());
    all.into_iter().find(|found| found.kind == kind)
}

#[test]
fn minutes_without_a_permit_to_delete_are_named_until_one_comes() {
    check(3, |bench| async move {
        bench.create_lone("t");
        let here = &bench.here;
        here.rt.sleep(110 * SECOND).await;
        assert_eq!(finding(&bench, "no_permit_to_delete"), None);
        here.rt.sleep(20 * SECOND).await;
        let found = finding(&bench, "no_permit_to_delete").expect("no other node answers");
        assert!(found.why.contains("no controller quorum"), "{found:?}");
        assert_eq!(found.severity, Severity::Warning);
        here.run(|shard, fx| {
            start_quorum_read(shard, 1);
            let time = shard.clock();
            end_quorum_read(shard, Some(Permit { time }), Vec::new(), fx);
        });
        here.rt.sleep(2 * SECOND).await;
        assert_eq!(finding(&bench, "no_permit_to_delete"), None);
    });
}

#[test]
fn a_node_that_is_alone_needs_no_other_for_a_permit() {
    check(1, |bench| async move {
        bench.create_lone("t");
        bench.here.rt.sleep(130 * SECOND).await;
        assert_eq!(finding(&bench, "no_permit_to_delete"), None);
    });
}
