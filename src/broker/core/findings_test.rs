//! States that don't end by themselves: health names each, and says what ends it.

use std::time::Duration;

use corelog_base::{GroupId, LogIndex, Offset, PartitionIndex, Term};
use corelog_cluster::{MoveReason, Moving, Record};
use corelog_log::{CorruptRange, Event};

use super::testing::{Bench, TOPIC, check, grows, lone_topic, member};
use crate::api::PartitionKey;
use crate::api::admin::AdminRequest;
use crate::metadata::{Fresh, empty_log};
use crate::replica::Permit;
use crate::replication::Driver;
use crate::shard::log_events;
use crate::shard::timers::{end_quorum_read, start_quorum_read};
use crate::status::findings::{Reported, Severity};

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

const GROUP: GroupId = GroupId(100);
const KEY: PartitionKey = PartitionKey {
    topic: TOPIC,
    partition: PartitionIndex(0),
};
const CANCEL: Option<&str> = Some("corelog cluster moves --cancel t:0");

/// The node starts with the only voter of a partition that is getting two more replicas, whose nodes are away. Its log is
/// settled up to index 5, and corrupt from index 2 to `last`.
fn start_corrupt(bench: &Bench, last: LogIndex) {
    let mut found = empty_log(GROUP, KEY, Term(1));
    (found.settled.index, found.settled.next_offset) = (LogIndex(5), Offset(4));
    found.corruption.push(CorruptRange {
        first: LogIndex(2),
        last,
        base_offset: Offset(0),
        next_offset: Offset(1),
    });
    let here = &bench.here;
    here.log
        .create_corrupt_group(GROUP, TOPIC, KEY.partition)
        .unwrap();
    here.shard.with(|shard| shard.boot_mut().stash(vec![found]));
    bench.hear([
        Fresh::Records(vec![lone_topic("t"), grows()]),
        Fresh::Complete,
    ]);
}

#[test]
fn the_move_of_a_read_only_replica_is_named_and_can_be_cancelled() {
    check(3, |bench| async move {
        start_corrupt(&bench, LogIndex(2));
        let here = &bench.here;
        assert!(
            here.view(|view| view.leads(GROUP)),
            "what is sound is served"
        );
        let found = finding(&bench, "reassignment_stuck").expect("it never ends by itself");
        assert_eq!(found.command.as_deref(), CANCEL);
        let reports = || here.replicate(|cx| cx.state.reassignment_reports(&cx.view));
        assert!(reports().is_empty());
        let cancelled = Record::Moving {
            topic: TOPIC,
            partition: KEY.partition,
            moving: Moving {
                target: vec![member(1)],
                others: vec![member(2), member(3)],
                reason: MoveReason::Asked,
                epoch: 0,
            },
        };
        bench.hear([Fresh::Records(vec![cancelled])]);
        let [
            AdminRequest::Moved {
                replicas, epoch, ..
            },
        ] = &reports()[..]
        else {
            panic!("the controller is told that the move is over");
        };
        let plan =
            |image| corelog_cluster::plan_moved(image, TOPIC, KEY.partition, replicas, *epoch);
        let image = here.shard.with(|shard| shard.image().clone());
        bench.hear([Fresh::Records(plan(&image))]);
        assert_eq!(here.view(|view| view.image.moves().count()), 0);
        assert_eq!(finding(&bench, "reassignment_stuck"), None);
        assert!(here.view(|view| view.leads(GROUP)));
        assert!(finding(&bench, "corrupt_only_replica").is_some());
    });
}

/// The lost end may have given the others a vote, so it must not be served.
#[test]
fn a_voter_whose_end_is_corrupt_waits_for_a_recovery_that_health_names() {
    check(3, |bench| async move {
        start_corrupt(&bench, LogIndex(u64::MAX));
        let here = &bench.here;
        here.rt.sleep(5 * SECOND).await;
        assert!(!here.view(|view| view.leads(GROUP)));
        let found = finding(&bench, "lost_state").expect("no leader repairs it");
        assert_eq!(found.command.as_deref(), Some("corelog cluster recover"));
    });
}

#[test]
fn a_move_that_meets_corrupt_records_of_the_only_voter_is_named() {
    check(3, |bench| async move {
        bench.create_lone("t");
        bench.hear([Fresh::Records(vec![grows()])]);
        bench.here.rt.sleep(2 * SECOND).await;
        assert_eq!(finding(&bench, "reassignment_stuck"), None);
        let group = GROUP;
        let range = Offset(0)..Offset(1);
        bench
            .here
            .run(|shard, fx| log_events(shard, vec![Event::Unreadable { group, range }], fx));
        let found = finding(&bench, "reassignment_stuck").expect("no learner gets past it");
        assert_eq!(found.command.as_deref(), CANCEL);
    });
}
